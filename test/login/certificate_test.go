package login_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"slices"
	"testing"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// The user name comes from the client certificate, and the HTTP service gets no password.
func TestClientCertificateWithHTTPBackend(t *testing.T) {
	web, a := newAuthService(t, allowAll), servertest.NewAuthority(t, "ca")
	o := server.Options{Listeners: []server.Listener{{Addr: "127.0.0.1:0", TLS: true}},
		Logins:   login.Options{Backends: onlyBackend("http"), HTTP: web.options()},
		Protocol: amqp.Options{Mechanisms: []string{"EXTERNAL"}, CertificateName: frontend.CertificateName{From: "common_name"}}}
	o.TLS = server.TLS{CAFile: a.File, VerifyPeer: true, RequirePeer: true, Depth: 1}
	o.TLS.CertFile, o.TLS.KeyFile = a.Issue("server", x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	s := startNode(t, o)
	cert, err := tls.LoadX509KeyPair(a.Issue("client", x509.Certificate{Subject: pkix.Name{CommonName: "sensor-7"}}))
	if err != nil {
		t.Fatal(err)
	}
	conn, err := client.DialConfig("amqps://"+s.Addr()+"/", client.Config{SASL: []client.Authentication{&client.ExternalAuth{}},
		TLSClientConfig: &tls.Config{RootCAs: a.Pool(), Certificates: []tls.Certificate{cert}}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ch, err := conn.Channel()
	if err == nil {
		err = publish(ch, "amq.fanout", "")
	}
	want := []string{"user_path username=sensor-7", "vhost_path username=sensor-7&vhost=%2F&ip=127.0.0.1&tags=",
		"resource_path username=sensor-7&vhost=%2F&resource=exchange&name=amq.fanout&permission=write&tags="}
	if asked := web.takeRequests(); err != nil || !slices.Equal(asked, want) {
		t.Errorf("%v, requests %q", err, asked)
	}
}
