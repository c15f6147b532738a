package ctl

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// TestMQTTAndSTOMPPluginsOnTwoNodesOfOneHost starts two nodes with the same ports, as a configuration from a release
// that ignored the plugins does. It then hands the ports over without a restart.
func TestMQTTAndSTOMPPluginsOnTwoNodesOfOneHost(t *testing.T) {
	for protocol, title := range map[string]string{"mqtt": "MQTT", "stomp": "STOMP"} {
		addrs, plugin, webPlugin := testkit.ReserveAddresses(t, 2), "rabbitmq_"+protocol, "rabbitmq_web_"+protocol
		settings := []string{"enabled_plugins = " + webPlugin, protocol + ".listeners.tcp.1 = " + addrs[0],
			"web_" + protocol + ".tcp.listener = " + addrs[1]}
		first, second := startNode(t, settings...), startNode(t, settings...)
		for node, lines := range map[*toolRunner][]string{
			first: {"started " + title + " TCP listener on " + addrs[0],
				"rabbit_web_" + protocol + ": listening for HTTP connections on " + addrs[1]},
			second: {"> " + title + " clients cannot connect", "Web " + title + " clients cannot connect"},
		} {
			for _, line := range lines {
				if log := node.node.Output(); !strings.Contains(log, line) {
					t.Errorf("the log lacks %q:\n%s", line, log)
				}
			}
		}
		check := "rabbitmq-diagnostics -q check_protocol_listener "
		first.expect(t, []toolCase{
			{"rabbitmq-plugins -q list " + plugin + "$", "[e*] " + plugin, "", 0},
			{check + protocol, "is running", "", 0},
			{check + "http/web-" + protocol, "is running", "", 0},
			{"rabbitmq-plugins -q disable " + plugin, "been disabled:\n  " + webPlugin + "\n", "Warning:", 0},
			{check + protocol, "", "Error:", 69},
			{check + "http/web-" + protocol, "", "Error:", 69},
		})
		second.expect(t, []toolCase{
			{"rabbitmq-plugins -q disable " + webPlugin, "been disabled", "Warning:", 0},
			{"rabbitmq-plugins -q enable " + plugin, "been enabled:\n  " + plugin + "\n", "", 0},
			{check + protocol, "is running", "", 0},
			{check + "http/web-" + protocol, "", "Error:", 69},
			{"rabbitmq-plugins -q enable " + webPlugin, "been enabled", "", 0},
			{check + "http/web-" + protocol, "is running", "", 0},
		})
	}
}
