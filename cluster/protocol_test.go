package cluster

import (
	"crypto/rand"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/transport"
)

// discardedMeta is a metadata store that keeps nothing.
type discardedMeta struct{}

func (discardedMeta) Load(func(key, value []byte) error) error { return nil }
func (discardedMeta) Commit([]meta.Change) error               { return nil }

// stoppedClock is a clock whose timers never fire.
type stoppedClock struct{}

func (stoppedClock) Now() time.Time { return time.Unix(1_700_000_000, 0) }
func (stoppedClock) AfterFunc(time.Duration, func()) (stop func() bool) {
	return func() bool { return true }
}

// A new node has no session with a member that is down, which says nothing about the member's version.
func TestMemberWithoutSessionSpeaksMinProtocol(t *testing.T) {
	n := &Node{peerTable: newPeerTable()}
	n.peersByName["n2@host"] = &peer{id: 2, name: "n2@host"}
	if got := n.OutdatedNodes(transport.MinProtocol); got != nil {
		t.Errorf("%v lack the lowest protocol version", got)
	}
	if got := n.OutdatedNodes(transport.MaxProtocol); len(got) != 1 {
		t.Errorf("%v delay the cluster version, want n2@host", got)
	}
}

func TestOlderNodeIsRefusedAfterUseOfAMQP10OrMQTT(t *testing.T) {
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	b, err := broker.Open(broker.Options{Meta: discardedMeta{}, Clock: stoppedClock{}, Rand: rand.Reader,
		Logger: slog.New(slog.DiscardHandler)})
	must(err)
	defer b.Close()
	n, older := &Node{broker: b}, &transport.Hello{Name: "old@host", Protocol: 4}
	must(n.checkProtocol(older))

	must(b.Features.Require(t.Context(), feature.NativeMessages))
	const want = "the cluster uses AMQP 1.0, which the version of old@host does not support"
	if err := n.checkProtocol(older); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}

	older.Protocol = 5
	must(n.checkProtocol(older))
	must(b.Features.Require(t.Context(), feature.MQTT))
	const wantMQTT = "the cluster uses MQTT, which the version of old@host does not support"
	if err := n.checkProtocol(older); err == nil || !strings.Contains(err.Error(), wantMQTT) {
		t.Errorf("got %v, want %q", err, wantMQTT)
	}

	older.Protocol = 6
	must(n.checkProtocol(older))
	must(b.Features.OpenGates(t.Context()))
	if n.checkProtocol(older) == nil {
		t.Error("a node of protocol 6 is admitted after the gate has opened")
	}
	must(n.checkProtocol(&transport.Hello{Name: "new@host", Protocol: transport.MaxProtocol}))
}
