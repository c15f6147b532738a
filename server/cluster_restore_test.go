package server_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/internal/testkit"
)

// TestForcedNodeKeepsItsQueues restores a node from a backup and forces it to start while the other
// node still has the metadata Raft log. That log's snapshot is older than the restored node's
// queue, which must survive.
func TestForcedNodeKeepsItsQueues(t *testing.T) { testkit.RunVirtual(t, testForcedNodeKeepsItsQueues) }

func testForcedNodeKeepsItsQueues(t *testing.T) {
	first, second, a, b := startPair(t)
	declareWith(t, b, "classic", nil, 3)
	stop(t, b)
	stop(t, a)
	withoutLog := os.RemoveAll(filepath.Join(second.DataDir, "cluster")) // a backup does not contain it
	if err := errors.Join(withoutLog, datadir.ForceStart(second.DataDir)); err != nil {
		t.Fatal(err)
	}
	start(t, first)
	b = start(t, second)
	declareWith(t, b, "later", nil, 1) // the node has caught up when this returns
	if got := messagesIn(t, b, "classic"); got != 3 {
		t.Errorf("the restored queue has %d messages, want 3", got)
	}
}
