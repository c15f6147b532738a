package server_test

import (
	"bytes"
	"crypto/x509"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

func TestUnknownRevocationMode(t *testing.T) {
	o := server.Options{Listeners: []server.Listener{{TLS: true}}, TLS: server.TLS{Revocation: "yes"}}
	o.TLS.CertFile, o.TLS.KeyFile = servertest.NewAuthority(t, "ca").Issue("server", x509.Certificate{})
	if err := server.Check(t.Context(), o); err == nil || !strings.Contains(err.Error(), `Revocation is "yes"`) {
		t.Error(err)
	}
}

// lineChannel passes each write to a channel.
type lineChannel chan []byte

func (c lineChannel) Write(b []byte) (int, error) {
	c <- bytes.Clone(b)
	return len(b), nil
}

// TestAccessLog checks that a line names only an authenticated user, omits the query, and quotes
// the client's text.
func TestAccessLog(t *testing.T) {
	lines := make(lineChannel, 1)
	s := start(t, server.Options{HTTP: "127.0.0.1:0", Web: server.Web{API: mgmt.Settings{AccessLog: lines}}})
	for password, want := range map[string]string{"guest": `guest \[.*\] "GET /api/whoami HTTP/1.1" 200`,
		"wrong": `- \[.*\] "GET /api/whoami HTTP/1.1" 401`} {
		r, _ := http.NewRequest("GET", "http://guest:"+password+"@"+s.HTTPAddr()+"/api/whoami?token=x", nil)
		r.Header.Set("User-Agent", `a" "b`)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if line := <-lines; !regexp.MustCompile(`^127.0.0.1 - ` + want + ` [1-9]\d+ "" "a\\" \\"b"\n$`).Match(line) {
			t.Errorf("got %s", line)
		}
	}
}

// TestConfigProblemsInCluster checks that a node reports the configuration problems of its peers.
func TestConfigProblemsInCluster(t *testing.T) {
	t.Parallel()
	first, address := clusterNodeOptions(t, "a")
	second, _ := clusterNodeOptions(t, "b")
	first.Web.ConfigProblems = []mgmt.ConfigProblem{{Origin: "file:1", Text: "key is ignored", Fix: "remove it"}}
	start(t, first)
	if err := server.JoinCluster(t.Context(), second, address); err != nil {
		t.Fatal(err)
	}
	b := start(t, second)
	type finding struct{ Code, Text, Fix string }
	await(t, "the second node reports the problem of the first", func() bool {
		return slices.Contains(getJSON[[]finding](t, b, "/api/leveret/attention?all=true"),
			finding{"configuration_error", "node a@127.0.0.1: file:1: key is ignored", "remove it; then restart the node"})
	})
}
