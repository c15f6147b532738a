package ctl

import (
	"net"
	"os"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/streamtest"
	"github.com/leveretmq/leveret/test/harness"
)

// TestStreamPluginOnTwoNodesOfOneHost starts two nodes with the same stream port, as a configuration from
// a release that ignored the plugin does. It then hands the port over without a restart.
func TestStreamPluginOnTwoNodesOfOneHost(t *testing.T) {
	port := testkit.ReservePort(t)
	settings := []string{"enabled_plugins = rabbitmq_stream_management", "stream.listeners.tcp.1 = 127.0.0.1:" + port}
	first, second := startNode(t, settings...), startNode(t, settings...)
	if log := second.node.Output(); !strings.Contains(log, "[error]") || !strings.Contains(log, "give each node its own port") {
		t.Errorf("the second node does not report the port:\n%s", log)
	}
	out, err := harness.Command(t, "doctor", "--data-dir", second.node.Dir()).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "stream clients cannot connect") {
		t.Errorf("doctor: %v\n%s", err, out)
	}
	listener := "port: " + port + ", protocol: stream, purpose: stream"
	second.expect(t, []toolCase{
		{"rabbitmq-diagnostics -q check_protocol_listener stream", "", "Error:", 69},
		{"rabbitmq-plugins -q disable rabbitmq_stream", "been disabled:\n  rabbitmq_stream_management\n", "Warning:", 0},
	})
	if r := second.run(t, "rabbitmq-plugins", "-q", "enable", "rabbitmq_stream"); r.Exit == 0 ||
		!strings.Contains(r.Stderr, "change the address with stream.listeners.tcp") {
		t.Errorf("enabling the plugin on a port that is in use: %+v", r)
	}
	first.expect(t, []toolCase{
		{"rabbitmq-plugins -q is_enabled rabbitmq_stream", "is enabled", "", 0},
		{"rabbitmq-diagnostics -q listeners", listener, "", 0},
		{"rabbitmq-diagnostics -q check_port_listener " + port, "is running", "", 0},
		{"rabbitmq-plugins -q disable rabbitmq_stream_management", "been disabled", "Warning:", 0},
		{"rabbitmq-diagnostics -q check_port_listener " + port, "", "No listener for port", 69},
	})
	second.expect(t, []toolCase{
		{"rabbitmq-plugins -q disable rabbitmq_stream", "been disabled", "Warning:", 0},
		{"rabbitmq-plugins -q enable rabbitmq_stream", "been enabled:\n  rabbitmq_stream\n", "", 0},
		{"rabbitmqctl -q status", listener, "", 0},
	})
	nc, err := net.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if err := (&streamtest.Client{Conn: nc}).Open("guest", "guest", "/"); err != nil {
		t.Error(err)
	}
}

func TestEnableStreamPluginOffline(t *testing.T) {
	file := t.TempDir() + "/enabled_plugins"
	for _, c := range []struct{ command, want string }{
		{"enable --offline rabbitmq_stream rabbitmq_stream_management", "[rabbitmq_stream,rabbitmq_stream_management].\n"},
		{"disable --offline rabbitmq_stream", "[].\n"},
	} {
		cmd := harness.Command(t, append([]string{"plugins"}, strings.Fields(c.command)...)...)
		cmd.Dir, cmd.Env = t.TempDir(), []string{"RABBITMQ_ENABLED_PLUGINS_FILE=" + file, harness.CoverageEnv()}
		output, err := cmd.CombinedOutput()
		if got, _ := os.ReadFile(file); err != nil || string(got) != c.want || strings.Contains(string(output), "Warning") {
			t.Errorf("%s: %v: %s\nthe file has %q, want %q", c.command, err, output, got, c.want)
		}
	}
}
