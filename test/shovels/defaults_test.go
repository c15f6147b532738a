package shovels

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

func TestPredeclaredByDefault(t *testing.T) { testkit.RunVirtual(t, testPredeclaredByDefault) }

func testPredeclaredByDefault(t *testing.T) {
	n := start(t, func(o *server.Options) { o.Links.Predeclared = true })
	n.shovel("amqp://", "amqp://", `"src-queue":"a","dest-queue":"b"`)
	n.await("failed", "no queue 'b'")
	n.shovel("amqp://", "amqp://", `"src-queue":"a","dest-queue":"b","dest-predeclared":false`)
	n.await("failed", "no queue 'a'")
	n.declare("a", nil)
	n.await("running", "")
}

func TestTLSDefaults(t *testing.T) { testkit.RunVirtual(t, testTLSDefaults) }

func testTLSDefaults(t *testing.T) {
	ca, other := servertest.NewAuthority(t, "ca"), servertest.NewAuthority(t, "other")
	cert, key := ca.Issue("node", x509.Certificate{})
	peer := start(t, func(o *server.Options) {
		o.Listeners = []server.Listener{{Addr: "127.0.0.1:0"}, {Addr: "127.0.0.1:0", TLS: true}}
		o.TLS = server.TLS{CertFile: cert, KeyFile: key, CAFile: ca.File, VerifyPeer: true, RequirePeer: true,
			MinVersion: tls.VersionTLS13}
	})
	peer.addUser("app", "", ".*", ".*", ".*")
	const keys = `"src-queue":"a","dest-queue":"b"`
	uri := "amqps://app:app@" + peer.Addrs("amqp")[1]
	for _, c := range []struct {
		defaults             server.LinkTLS
		query, state, reason string
	}{
		{server.LinkTLS{CAFile: ca.File}, "", "running", ""},
		{server.LinkTLS{CAFile: ca.File, Refusal: "crl_check is ignored"}, "", "failed", "crl_check is ignored"},
		{server.LinkTLS{CAFile: ca.File}, "?cacertfile=" + other.File, "failed", "unknown authority"},
		{server.LinkTLS{CAFile: ca.File, ServerName: "wrong"}, "", "failed", "not wrong"},
		{server.LinkTLS{CAFile: ca.File, MaxVersion: tls.VersionTLS12}, "", "failed", "protocol version"},
		{server.LinkTLS{CAFile: other.File, SkipVerify: true}, "", "running", ""},
		{server.LinkTLS{CAFile: other.File, SkipVerify: true}, "?verify=verify_peer", "failed", "unknown authority"},
	} {
		c.defaults.CertFile, c.defaults.KeyFile = cert, key
		n := start(t, func(o *server.Options) { o.Links.TLS = c.defaults })
		n.shovel(uri+c.query, "amqp://", keys)
		n.await(c.state, c.reason)
		if c.state == "running" { // only an administrator's link presents the node's certificate
			n.addUser("pol", "policymaker", ".*", ".*", ".*")
			n.setAs("pol", "shovel", shovelBody(uri, "amqp://", keys))
			n.await("failed", "cannot connect")
		}
	}
	peer.eventually("a refused handshake", func() bool { return strings.Contains(peer.log.String(), "provide a certificate") })
}
