package config

import (
	"fmt"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/server"
)

func TestInterNodePort(t *testing.T) {
	const minimum, ip = "distribution.listener.port_range.min = ", "distribution.listener.interface = "
	for _, c := range []struct {
		text, variable, listen, seeds string
		warnings                      int
	}{
		{"", "A=b", "[::]:25672", "", 0},
		{"", "RABBITMQ_NODE_PORT=5673", "[::]:25673", "", 0},
		{"", "RABBITMQ_NODE_PORT=50000", "[::]:25672", "", 0},
		{"", "RABBITMQ_DIST_PORT=7", "[::]:7", "", 0},
		{"", "RABBITMQ_DIST_PORT=many", "[::]:25672", "", 1},
		{minimum + "8\n" + ip + "10.0.0.1", "RABBITMQ_DIST_PORT=7", "10.0.0.1:8", "", 0},
		{ip + "eth0", "A=b", "[::]:25672", "", 1},
		{twoNodes, "RABBITMQ_NODE_PORT=5673", "[::]:25672", "a:25672 b:25672", 0},
		{twoNodes, "RABBITMQ_DIST_PORT=7", "[::]:7", "a:7 b:7", 0},
		{"cluster.seeds.1 = a\ncluster.seeds.2 = b:9", "RABBITMQ_DIST_PORT=7", "[::]:7", "a:7 b:9", 0},
		{"cluster.listen = 25672\n" + twoNodes, "RABBITMQ_DIST_PORT=7", "[::]:25672", "a:25672 b:25672", 0},
	} {
		o, err := loadCluster(t, c.text, cookie, c.variable)
		if err != "" || o.Cluster.DefaultListen != c.listen || strings.Join(o.Cluster.Seeds, " ") != c.seeds ||
			len(o.Warnings)+len(o.Problems) != c.warnings {
			t.Errorf("%q, %s: %s %q, error %q, warnings %q", c.text, c.variable, o.Cluster.DefaultListen,
				o.Cluster.Seeds, err, o.Warnings)
		}
	}
}

func TestNodeAddresses(t *testing.T) {
	c := Options{Options: server.Options{Cluster: server.Cluster{DefaultListen: "[::]:7"}}}
	for node, want := range map[string]string{
		"rabbit@a": "a:25672 a:7", "a": "a:25672 a:7", "rabbit@a:9": "a:9", "rabbit@a:25672": "a:25672",
		"rabbit@::1": "[::1]:25672 [::1]:7", "rabbit@[::1]:9": "[::1]:9", "rabbit@": "", "a b": "",
	} {
		if got := strings.Join(c.NodeAddresses(node), " "); got != want {
			t.Errorf("%s: got %q, want %q", node, got, want)
		}
	}
}

func TestCookieFromErlangArguments(t *testing.T) {
	const argument = "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+P 100 -setcookie 'wafer'"
	for other, want := range map[string]string{"A=b": "wafer", cookie: "biscuit"} {
		if o, err := loadCluster(t, "", argument, other); err != "" || string(o.Cluster.Secret) != want {
			t.Errorf("%s: secret %q, error %q", other, o.Cluster.Secret, err)
		}
	}
}

// TestUnusableTLSKeepsPortClosed checks that a standalone node starts, but not with a plain port.
func TestUnusableTLSKeepsPortClosed(t *testing.T) {
	for text, variable := range map[string]string{
		"cluster.tls.keyfile = /none": "A=b", "": "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-proto_dist inet_tls",
	} {
		o, err := loadCluster(t, text, cookie, variable)
		if err != "" || !o.Peers.NoStandby || !strings.Contains(fmt.Sprint(o.Warnings, o.Problems), "stays closed") {
			t.Errorf("%q, %s: error %q, warnings %q", text, variable, err, o.Warnings)
		}
	}
}
