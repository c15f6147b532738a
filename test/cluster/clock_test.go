package cluster

import (
	"encoding/binary"
	"errors"
	"path/filepath"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestClockBehindAfterRestore runs a node once with its clock ahead, and then restores it from an
// older backup with the correct clock. Every message that the node confirms afterwards must be in
// the quorum queue. The test simulates the wrong clock by storing the incarnation that this clock
// would produce.
func TestClockBehindAfterRestore(t *testing.T) {
	testcluster.RunCase(t, "control", func(t *testing.T) { restoreAfterClockSkew(t, 0) })
	testcluster.RunCase(t, "clock was one hour ahead", func(t *testing.T) { restoreAfterClockSkew(t, time.Hour) })
}

func restoreAfterClockSkew(t *testing.T, skew time.Duration) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	nodes[0].open().Declare("q", true, quorumType)
	nodes[0].open().Publish("q", amqp.Persistent, "first")

	n := nodes[2]
	n.Stop()
	backup := n.snapshotDataDir()
	store, err := persistence.OpenMeta(filepath.Join(n.Dir(), "meta.db"))
	if err == nil {
		incarnation := binary.BigEndian.AppendUint64(nil, uint64(time.Now().Add(skew).UnixMilli())<<20)
		err = errors.Join(store.Commit([]persistence.Change{{Key: []byte{0, 'i'}, Value: incarnation}}), store.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	n.Start()
	n.open().Publish("q", amqp.Persistent, "second")
	time.Sleep(2 * time.Second)
	n.Stop()
	n.restoreDataDir(backup)
	for _, other := range nodes[:2] { // so that they forget the node's incarnation
		other.Restart()
	}
	n.Start()
	time.Sleep(5 * time.Second)

	n.open().Publish("q", amqp.Persistent, "a", "b", "c")
	if got := client.Bodies(nodes[0].open().Drain("q")); got != "first second a b c" {
		t.Errorf("the queue has %q", got)
	}
}
