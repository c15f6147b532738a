package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestMessageCrossesTLSCluster publishes with leveret admin over HTTPS, and consumes over AMQPS on another node.
//
//tier:race
func TestMessageCrossesTLSCluster(t *testing.T) { testcluster.Run(t, testMessageCrossesTLSCluster) }

func testMessageCrossesTLSCluster(t *testing.T) {
	ca, nodes := servertest.NewAuthority(t, "ca"), prepareCluster(t, 2, "")
	for _, n := range nodes {
		cert, key := ca.Issue(n.NodeIP(),
			x509.Certificate{IPAddresses: []net.IP{net.ParseIP(n.ClientIP()), net.ParseIP(n.NodeIP())}})
		n.appendConfig("listeners.ssl.default = 0.0.0.0:5671\nmanagement.ssl.ip = 0.0.0.0\nmanagement.ssl.port = 15671\n")
		for _, prefix := range []string{"cluster.tls", "ssl_options", "management.ssl"} {
			n.appendConfig(fmt.Sprintf("%[1]s.certfile = %[2]s\n%[1]s.keyfile = %[3]s\n%[1]s.cacertfile = %[4]s\n",
				prefix, cert, key, ca.File))
		}
	}
	launchCluster(t, nodes)
	admin := func(trusted *servertest.Authority, words string) (string, error) {
		return nodes[1].CLI(append([]string{"admin", "--host", nodes[0].ClientIP(), "--port", "15671", "--ssl",
			"--ssl-ca-cert-file", trusted.File}, strings.Fields(words)...)...)
	}
	output, err := admin(servertest.NewAuthority(t, "other"), "list queues")
	if err == nil || !strings.Contains(output, "unknown authority") {
		t.Errorf("with another CA: got %v: %s", err, output)
	}
	for _, words := range []string{"declare queue name=q durable=true", "publish routing_key=q payload=hello"} {
		if output, err := admin(ca, words); err != nil {
			t.Fatalf("%s: %v: %s", words, err, output)
		}
	}
	ch := client.Open(t, "amqps://guest:guest@"+nodes[1].ClientIP()+":5671/?cacertfile="+ca.File)
	if got := client.Bodies(client.Take(t, ch.Deliveries("q", true), 1)); got != "hello" {
		t.Errorf("got %q, want hello", got)
	}

	socket, err := testkit.Dial(nodes[0].NodeIP() + ":25672")
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	// In TLS 1.3, a client completes its handshake before the server refuses it for the missing certificate.
	secure := tls.Client(socket, &tls.Config{RootCAs: ca.Pool(), ServerName: nodes[0].NodeIP()})
	if err := secure.Handshake(); err != nil {
		t.Error("the inter-node port does not use TLS:", err)
	}
}

// TestSecretChangesWithoutOutage follows the manual's three rolling restarts.
func TestSecretChangesWithoutOutage(t *testing.T) { testcluster.Run(t, testSecretChangesWithoutOutage) }

func testSecretChangesWithoutOutage(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	file := filepath.Join(t.TempDir(), "next")
	if err := os.WriteFile(file, []byte("next\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for step, c := range []struct{ secret, accepted, works string }{
		{"secret", "cluster.accepted_secret_file = " + file, "secret next"},
		{"next", "cluster.accepted_secret = secret", "secret next"},
		{"next", "", "next"},
	} {
		for i, n := range nodes {
			n.Stop()
			n.Configure(clusterConfig(nodes[0].Number, i, 3, c.secret) + fixedLeaders + c.accepted + "\n")
			n.Start()
			queue := fmt.Sprint("q", step, i)
			n.declareFilled(queue, quorumType, 5)
			consumeRange(nodes[(i+1)%3], queue, 5)
		}
		for _, secret := range []string{"secret", "next"} {
			output, err := nodes[0].CLI("ctl", "-n", nodes[1].name(1), "--erlang-cookie", secret, "list_queues")
			if (err == nil) != strings.Contains(c.works, secret) {
				t.Errorf("after step %d, a tool with the secret %q got %v: %s", step+1, secret, err, output)
			}
		}
	}
}
