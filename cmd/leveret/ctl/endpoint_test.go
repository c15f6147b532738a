package ctl

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/hostnet"
)

func TestEndpointPrecedence(t *testing.T) {
	const all = "URI=https://env/ USERNAME=eu PASSWORD=ep TLS_CA_CERT_FILE=eca TLS_CERT_FILE=ec TLS_KEY_FILE=ek"
	for _, c := range []struct {
		flags Endpoint
		env   string
		want  string // URI, user, password, CA, certificate and key, or the error
	}{
		{Endpoint{}, "", ",,,,,"},
		{Endpoint{}, "USERNAME=eu TLS_CA_CERT_FILE=eca", ",,,,,"},
		{Endpoint{DataDir: "d"}, all, ",,,,,"},
		{Endpoint{}, all, "https://env,eu,ep,eca,ec,ek"},
		{Endpoint{URI: "http://h"}, "", "http://h,guest,guest,,,"},
		{Endpoint{URI: "http://u:@h/prefix"}, "PASSWORD=ep", "http://h/prefix,u,,,,"},
		{Endpoint{URI: "https://u@h", CertFile: "c"}, all, "https://h,u,ep,eca,c,"},
		{Endpoint{URI: "https://u:p@h", Username: "fu", Password: "fp", CAFile: "ca"}, all, "https://h,fu,fp,ca,ec,ek"},
		{Endpoint{}, "URI=u:secret@h", "LEVERET_CLI_URI must have the form http://user:password@host:15672"},
		{Endpoint{URI: "http://u:secret@h:x"}, "", "--uri must have the form http://user:password@host:15672"},
		{Endpoint{Password: "secret"}, "", "--username and --password need --uri; the control socket has no login"},
		{Endpoint{URI: "http://h", CAFile: "ca"}, "",
			"--tls-ca-cert-file, --tls-cert-file and --tls-key-file need an https URL in --uri"},
	} {
		var environ []string
		for entry := range strings.FieldsSeq(c.env) {
			environ = append(environ, "LEVERET_CLI_"+entry)
		}
		e := c.flags
		err := e.Resolve(environ, false)
		got := strings.Join([]string{e.URI, e.Username, e.Password, e.CAFile, e.CertFile, e.KeyFile}, ",")
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%+v with %q: got %q, want %q", c.flags, c.env, got, c.want)
		}
	}
	var e Endpoint
	if err := e.Resolve([]string{"LEVERET_CLI_URI=http://env"}, true); err != nil || e.URI != "" {
		t.Errorf("the environment overrides --node: %+v, %v", e, err)
	}
}

func TestRedirectedChangeFails(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			http.Redirect(w, r, "/elsewhere", http.StatusMovedPermanently)
		}
	}))
	defer s.Close()
	if _, exit := execute(t, "", "", "queues", "pause", "q", "--uri", s.URL); exit == nil ||
		!strings.Contains(exit.Text, "301") {
		t.Errorf("got %v, want an error that names the redirect", exit)
	}
}

// TestLocalhost checks that localhost reaches both IPv4 and IPv6 loopback without the resolver.
func TestLocalhost(t *testing.T) {
	for _, addr := range []string{"127.0.0.1:0", "[::1]:0"} {
		t.Run(addr, func(t *testing.T) {
			l, err := net.Listen("tcp", addr)
			if err != nil && addr == "[::1]:0" {
				t.Skipf("this machine has no IPv6: %v", err)
			} else if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			_, port, _ := net.SplitHostPort(l.Addr().String())
			c, err := dialTCP(t.Context(), hostnet.Of(t.Context()), "localhost:"+port)
			if err != nil {
				t.Fatal(err)
			}
			c.Close()
		})
	}
}
