package cluster

import (
	"encoding/binary"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestRefusedWhileStarting starts a node that lost data while the other nodes are down, so it
// cannot ask them for the last timestamp of its disk. That timestamp is in the future, because the
// node's clock was once ahead. The other nodes refuse the node in the middle of its startup. It
// must restart instead of waiting for them forever.
func TestRefusedWhileStarting(t *testing.T) { testcluster.Run(t, testRefusedWhileStarting) }

func testRefusedWhileStarting(t *testing.T) {
	nodes := startCluster(t, 3)
	f := newFaultRun(t, nodes)
	nodes[0].open().Declare("work", true, quorumArguments(3))
	publishRange(nodes[0], "work", 0, 10)
	f.await("all nodes vote", f.checkNodes)
	for _, n := range nodes {
		n.Stop()
	}
	for _, n := range nodes[1:] {
		store, err := persistence.OpenMeta(filepath.Join(n.Dir(), "meta.db"))
		if err != nil {
			t.Fatal(err)
		}
		heard := binary.BigEndian.AppendUint64(nil, uint64(time.Now().Add(time.Hour).UnixMilli()))
		change := persistence.Change{
			Key: binary.BigEndian.AppendUint64([]byte{0, 'a'}, 0), Value: binary.BigEndian.AppendUint64(heard, 1),
		}
		if err := errors.Join(store.Commit([]persistence.Change{change}), store.Close()); err != nil {
			t.Fatal(err)
		}
	}
	nodes[0].removeData("cluster")
	nodes[0].Launch()
	eventually(t, "the node waits for a majority", func() bool {
		output, _ := nodes[0].ctl("status")
		return strings.Contains(output, "a majority of the other nodes")
	})
	f.startAll(nodes[1:]...)
	nodes[0].Await()
	awaitInSync(t, nodes, "work")
	consumeRange(nodes[0], "work", 10)
}
