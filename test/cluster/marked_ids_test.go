package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestUpgradeOfQueuesWithMarkedIDs covers a bug of an earlier build, which could move its id
// counter above 2^55 and then lost the logs of newer replicated queues at each startup. This
// version must read those logs, and its own queues must survive a restart too.
func TestUpgradeOfQueuesWithMarkedIDs(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 3, "")
	restart := func(binary string, stopped func(n *node)) {
		for _, n := range nodes {
			n.Kill()
		}
		for _, n := range nodes {
			stopped(n)
			n.UseBinary(binary)
			n.Launch()
		}
		for _, n := range nodes {
			n.Await()
		}
	}
	released := harness.Released(t, harness.Release2)
	for _, n := range nodes {
		n.UseBinary(released)
	}
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	restart(released, func(n *node) {
		store, err := persistence.OpenMeta(filepath.Join(n.Dir(), "meta.db"))
		if err != nil {
			t.Fatal(err)
		}
		counter := persistence.Change{Key: []byte{1}, Value: binary.AppendUvarint([]byte{4}, 1<<55|1<<20)}
		if err := errors.Join(store.Commit([]persistence.Change{counter}), store.Close()); err != nil {
			t.Fatal(err)
		}
	})
	nodes[0].declareFilled("old", quorumType, 50)
	nodes[1].declareFilled("classic", nil, 50)
	awaitInSync(t, nodes, "old")

	restart("", func(*node) {})
	publishRange(nodes[1], "old", 50, 100)
	// Only the node that confirmed the last messages is certain to have stored both definitions.
	expectText(t, nodes[1].Output(), "gave this queue an invalid id", "queue=old", "queue=classic")
	nodes[2].declareFilled("new", quorumType, 50)
	ch := nodes[2].open()
	for range 10 {
		if err := ch.Pull("old").Ack(false); err != nil {
			t.Fatal(err)
		}
	}
	ch.Close()
	publishRange(nodes[2], "old", 100, 101) // its confirm proves that the acknowledgements are committed

	restart("", func(*node) {})
	consumeRange(nodes[0], "new", 50)
	consumeRange(nodes[0], "classic", 50)
	left := nodes[0].open().Drain("old")
	for i, d := range left {
		if want := fmt.Sprint("m", i+10); string(d.Body) != want {
			t.Fatalf("message %d is %q, want %q", i, d.Body, want)
		}
	}
	if len(left) != 91 {
		t.Errorf("the queue has %d messages, want 91", len(left))
	}
}
