package server_test

import (
	"bytes"
	"crypto/x509"
	"errors"
	"regexp"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// TestUnknownRevocationMode checks that options with which an earlier release started stay valid.
func TestUnknownRevocationMode(t *testing.T) {
	o := server.Options{Listeners: []server.Listener{{TLS: true}}, TLS: server.TLS{Revocation: "yes"}}
	o.TLS.CertFile, o.TLS.KeyFile = servertest.NewAuthority(t, "ca").Issue("server", x509.Certificate{})
	if err := server.Check(t.Context(), o); err != nil {
		t.Error(err)
	}
}

// lineChannel passes each write to a channel.
type lineChannel chan []byte

func (c lineChannel) Write(b []byte) (int, error) {
	c <- bytes.Clone(b)
	return len(b), nil
}

// TestAccessLog checks that a line names only an authenticated user, omits passwords and queries,
// and quotes the client's text.
func TestAccessLog(t *testing.T) {
	lines := make(lineChannel, 1)
	s := start(t, server.Options{HTTP: "127.0.0.1:0", Web: server.Web{API: mgmt.Settings{AccessLog: lines}}})
	for _, c := range []struct{ password, path, want string }{
		{"guest", "whoami?token=x", `guest \[.*\] "GET /api/whoami HTTP/1.1" 200`},
		{"wrong", "whoami", `- \[.*\] "GET /api/whoami HTTP/1.1" 401`},
		{"guest", "auth/hash_password/x", `guest \[.*\] "GET /api/auth/hash_password/\.\.\. HTTP/1.1" 200`},
	} {
		api := apitest.Guest(s.HTTPAddr()).As("guest", c.password)
		api.With("Referer", "/page?code=x").With("User-Agent", `a" "b`).Send(t, "GET", c.path, "")
		want := regexp.MustCompile(`^127.0.0.1 - ` + c.want + ` [1-9]\d+ "/page" "a\\" \\"b"\n$`)
		if line := <-lines; !want.Match(line) {
			t.Errorf("got %s", line)
		}
	}
}

// TestConfigProblemsInCluster checks that a node reports the configuration problems of its peers.
func TestConfigProblemsInCluster(t *testing.T) { testkit.RunVirtual(t, testConfigProblemsInCluster) }

func testConfigProblemsInCluster(t *testing.T) {
	first, address := clusterNodeOptions(t, "a")
	second, _ := clusterNodeOptions(t, "b")
	first.Web.ConfigProblems = []mgmt.ConfigProblem{{Origin: "file:1", Text: "key is ignored", Fix: "remove it"}}
	start(t, first)
	if err := join(t, second, address); err != nil {
		t.Fatal(err)
	}
	b := start(t, second)
	type finding struct{ Code, Text, Fix string }
	await(t, "the second node reports the problem of the first", func() bool {
		return slices.Contains(getJSON[[]finding](t, b, "/api/leveret/attention?all=true"),
			finding{"configuration_error", "node a@127.0.0.1: file:1: key is ignored", "remove it; then restart the node"})
	})
}

// TestRefusedInterNodePort checks that neither a join nor stored membership opens the port.
func TestRefusedInterNodePort(t *testing.T) { testkit.RunVirtual(t, testRefusedInterNodePort) }

func testRefusedInterNodePort(t *testing.T) {
	first, address := clusterNodeOptions(t, "a")
	second, _ := clusterNodeOptions(t, "b")
	start(t, first)
	refused := second
	refused.Cluster.Refusal = errors.New("no certificates")
	if err := join(t, refused, address); !errors.Is(err, refused.Cluster.Refusal) {
		t.Fatalf("join: %v", err)
	}
	if err := join(t, second, address); err != nil {
		t.Fatal(err)
	}
	refused.Cluster.Listen = ""
	if _, err := server.Start(t.Context(), refused); !errors.Is(err, refused.Cluster.Refusal) {
		t.Fatalf("start: %v", err)
	}
}
