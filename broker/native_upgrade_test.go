package broker

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/message"
)

// versionedCluster is a Cluster with one other member, which speaks the given protocol version.
type versionedCluster struct {
	allLocalCluster
	protocol int
}

func (c *versionedCluster) OutdatedNodes(protocol int) []string {
	if c.protocol < protocol {
		return []string{"old@host"}
	}
	return nil
}

func TestNativeMessagesNeedUpgradedNodes(t *testing.T) {
	const policy = `{"group-by":"group-id"}`
	for name, use := range map[string]func(*node) error{
		"AMQP 1.0": func(n *node) error { return n.client("guest", "/").CheckNativeMessages() },
		"'x-id-by: group-id'": func(n *node) error {
			return n.client("guest", "/").declare(QueueDeclare{Queue: "q",
				Arguments: message.Table{{Name: "x-id-by", Value: "group-id"}}})
		},
		"'group-by: group-id'": func(n *node) error {
			_, err := n.PutPolicy(t.Context(), meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "p"},
				Pattern: "q", ApplyTo: "queues", Definition: json.RawMessage(policy)})
			return err
		},
		"group-by: group-id'": func(n *node) error {
			_, err := n.Import(t.Context(),
				json.RawMessage(`{"policies":[{"vhost":"/","name":"p","pattern":"q","definition":`+policy+`}]}`))
			return err
		},
		"'x-group-by: group-id'": func(n *node) error {
			_, err := n.Import(t.Context(),
				json.RawMessage(`{"queues":[{"vhost":"/","name":"q","arguments":{"x-group-by":"group-id"}}]}`))
			return err
		},
	} {
		cluster := &versionedCluster{protocol: nativeProtocol - 1}
		m := newMember(t, true, func(o *Options) { o.Cluster = cluster })
		want := name + " needs all cluster nodes to run a version that supports it; upgrade and start old@host"
		if err := use(m.node); err == nil || !strings.Contains(err.Error(), want) || m.UsesNativeMessages() {
			t.Errorf("got %v, want %q and no record of a use", err, want)
		}
		cluster.protocol = nativeProtocol
		if err := use(m.node); err != nil || !m.UsesNativeMessages() {
			t.Errorf("%s after the upgrade: got %v, want success and a record of the use", name, err)
		}
		cluster.protocol = 0 // a joining node has not connected yet, and is refused if it is too old
		m.must(m.client("guest", "/").CheckNativeMessages())
	}
}

// A standalone node must remember the use too, because other nodes can join it later.
func TestUseOfNativeMessagesIsStoredAndHidden(t *testing.T) {
	n := newNode(t)
	visible := len(n.GlobalParameters())
	n.must(n.client("guest", "/").CheckNativeMessages())
	if n.restart(); !n.UsesNativeMessages() || len(n.GlobalParameters()) != visible {
		t.Errorf("used: %v, global parameters: %v", n.UsesNativeMessages(), n.GlobalParameters())
	}
}
