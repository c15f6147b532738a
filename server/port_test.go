package server_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"
	"weak"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/server"
)

// newPort returns options for a standalone node whose Port fails the test at a join.
func newPort(t *testing.T, secret string) server.Options {
	t.Helper()
	dir := testkit.SocketDir(t)
	o := server.Options{DataDir: dir, NodeName: "a@127.0.0.1", ControlSocket: filepath.Join(dir, "s")}
	refuse := func(node string) error {
		t.Errorf("%s was taken for a joining node", node)
		return nil
	}
	port := cluster.NewPort(cluster.PortOptions{ControlSocket: o.ControlSocket, OnJoin: refuse,
		Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(port.Close)
	o.Cluster = server.Cluster{Port: port, DefaultListen: testkit.ReserveAddresses(t, 1)[0], Secret: []byte(secret)}
	return o
}

func TestNoSecretOpensNoPort(t *testing.T) {
	o := newPort(t, "")
	start(t, o)
	if c, err := net.Dial("tcp", o.Cluster.DefaultListen); err == nil {
		c.Close()
		t.Error("the inter-node port is open")
	}
}

// TestControlThroughTLSPort checks that a tool needs both the secret and a certificate, and that it
// cannot join through its connection.
func TestControlThroughTLSPort(t *testing.T) {
	o := newPort(t, "secret")
	o.Cluster.TLS = clusterTLS(t)
	start(t, o)
	target := cluster.Target{Name: o.NodeName, Addresses: []string{o.Cluster.DefaultListen}}
	if _, err := cluster.DialCLI(t.Context(), target, o.Cluster.Secret, nil); err == nil {
		t.Error("connected without TLS")
	}
	if _, err := cluster.DialCLI(t.Context(), target, []byte("wrong"), o.Cluster.TLS); err == nil {
		t.Error("connected with a wrong secret")
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return cluster.DialCLI(ctx, target, o.Cluster.Secret, o.Cluster.TLS)
		}}}
	for request, want := range map[[2]string]int{{"GET", "/api/users"}: 200, {"POST", "/join"}: 404} {
		apitest.Client{URL: "http://node", HTTP: &client}.Expect(t, want, request[0], request[1], "")
	}
}

// TestPromotionSurvivesRestart starts a promoted node as a new process would, without
// Cluster.Promoted.
func TestPromotionSurvivesRestart(t *testing.T) {
	o := newPort(t, "secret")
	standalone := start(t, o)
	if standalone.Clustered() {
		t.Fatal("a secret alone started a cluster")
	}
	if err := standalone.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !start(t, o).Clustered() {
		t.Error("the node is standalone")
	}
}

// clusterTLS returns a configuration whose certificate is valid for both ends on 127.0.0.1.
func clusterTLS(t *testing.T) *tls.Config {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	self := &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, self, self, public, private)
	if err == nil {
		self, err = x509.ParseCertificate(der)
	}
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(self)
	cert := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{cert}}
}

// TestPortDoesNotKeepAStoppedNodeInMemory checks that stop_app frees the buffers and queues of a node.
func TestPortDoesNotKeepAStoppedNodeInMemory(t *testing.T) {
	for _, kind := range []string{"standalone", "cluster"} {
		t.Run(kind, func(t *testing.T) {
			o := newPort(t, "secret")
			o.Logger = slog.New(slog.DiscardHandler)
			if kind == "cluster" {
				o.Cluster.Listen = o.Cluster.DefaultListen
				o.Cluster.Seeds = []string{o.Cluster.Listen}
			}
			s, err := server.Start(t.Context(), o)
			if err != nil {
				t.Fatal(err)
			}
			if s.Clustered() != (kind == "cluster") {
				t.Errorf("Clustered returns %v", s.Clustered())
			}
			if err := s.Shutdown(t.Context()); err != nil {
				t.Fatal(err)
			}
			stopped := weak.Make(s)
			testkit.Eventually(t, "the stopped node is freed", func() bool {
				runtime.GC()
				return stopped.Value() == nil
			})
		})
	}
}

// TestClosingPortForwardsTheLastResponse covers a remote shutdown, whose response is still in the
// control socket when the process closes the port. A tool that stays connected must not delay the exit.
func TestClosingPortForwardsTheLastResponse(t *testing.T) {
	o := newPort(t, "secret")
	control, err := net.Listen("unix", o.ControlSocket)
	if err != nil {
		t.Fatal(err)
	}
	defer control.Close()
	o.ControlSocket = ""
	s := start(t, o)
	connect := func() (tool, node net.Conn) {
		target := cluster.Target{Addresses: []string{o.Cluster.DefaultListen}}
		if tool, err = cluster.DialCLI(t.Context(), target, o.Cluster.Secret, nil); err == nil {
			node, err = control.Accept()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = tool.Close(), node.Close() })
		return tool, node
	}
	connect() // stays idle
	tool, node := connect()
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}

	// The response is larger than the socket's buffer, so a part of it follows the start of Close.
	response := make([]byte, 1<<20)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(o.Cluster.Port.Close)
	tasks.Go(func() {
		node.Write(response)
		node.Close()
	})
	if got, err := io.ReadAll(tool); len(got) != len(response) {
		t.Errorf("the tool received %d of %d bytes: %v", len(got), len(response), err)
	}
}
