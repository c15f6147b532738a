package broker

import (
	"strings"
	"testing"
)

func TestMQTTNeedsUpgradedNodes(t *testing.T) {
	for name, use := range map[string]func(*node) error{
		"connection": func(n *node) error { return n.client("guest", "/").CheckMQTT() },
		"table":      func(n *node) error { return n.CreateTable(t.Context(), "/", RetainedTable) },
	} {
		cluster := &versionedCluster{protocol: mqttProtocol - 1}
		m := newMember(t, true, func(o *Options) { o.Cluster = cluster })
		const want = "MQTT needs all cluster nodes to run a version that supports it; upgrade and start old@host"
		if err := use(m.node); err == nil || !strings.Contains(err.Error(), want) || m.UsesMQTT() {
			t.Errorf("%s: got %v, want %q and no record of a use", name, err, want)
		}
		cluster.protocol = mqttProtocol
		if err := use(m.node); err != nil || !m.UsesMQTT() || !m.UsesNativeMessages() {
			t.Errorf("%s after the upgrade: got %v, want success and a record of the use", name, err)
		}
		cluster.protocol = 0 // a joining node has not connected yet, and is refused if it is too old
		m.must(m.client("guest", "/").CheckMQTT())
	}
}

// A standalone node must remember the use too, because other nodes can join it later.
func TestUseOfMQTTIsStoredAndHidden(t *testing.T) {
	n := newNode(t)
	visible := len(n.GlobalParameters())
	n.must(n.client("guest", "/").CheckMQTT())
	if n.restart(); !n.UsesMQTT() || len(n.GlobalParameters()) != visible {
		t.Errorf("used: %v, global parameters: %v", n.UsesMQTT(), n.GlobalParameters())
	}
}
