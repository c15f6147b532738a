package server

import (
	"maps"
	"testing"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/testkit/archivetest"
)

// These tests change the stores that a node has, or that its policy names.

// configureStores restarts the node with other stores.
func (n *archivedNode) configureStores(stores map[string]archive.ObjectStore) {
	n.archive.Stores = stores
	n.restartNode()
}

// useOldStore archives messages in the store "old", and then names "cold" in the policy.
func (n *archivedNode) useOldStore(old *archivetest.Store) {
	n.setPolicy(`{"archive":"old","local-max-length-bytes":100000}`)
	n.configureStores(map[string]archive.ObjectStore{"cold": n.store, "old": old})
	n.write(50)
	n.setPolicy(`{"archive":"cold","local-max-length-bytes":100000,"max-age":"3h"}`)
	n.write(50)
}

func TestFailingStoreDoesNotStopDeletionsInAnother(t *testing.T) {
	for _, neverWorked := range []bool{false, true} {
		runArchivedNode(t, func(n *archivedNode) {
			old := archivetest.New()
			if neverWorked {
				old.SetFault(archivetest.Down)
			}
			n.useOldStore(old)
			old.SetFault(archivetest.Down)
			n.store.SetFault(archivetest.LoseAnswer)
			n.write(50)
			n.store.SetFault(archivetest.None)
			n.wait(5 * time.Hour)
			s := n.status()
			n.expect("expired and unreferenced objects are deleted", s.Start > 100 &&
				len(n.store.Objects("streams/")) == s.Objects)
			n.expect("the status names the failing store", len(s.Failures) == 1 && s.Failures[0].Store == "old")
			old.SetFault(archivetest.None)
			n.wait(time.Minute)
			s = n.status()
			n.expect("the old store is swept once it works", len(old.Objects("streams/")) == 0 && len(s.Failures) == 0 &&
				!s.ReadOnly)
		})
	}
}

func TestTwoNamesForOneBucket(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.useOldStore(n.store)
		n.wait(2 * time.Hour)
		n.restartNode()
		n.expectReadable(100)
		n.wait(3 * time.Hour)
		s := n.status()
		n.expect("only expired objects are deleted", !s.ReadOnly && s.Start > 0 &&
			len(n.store.Objects("streams/")) == s.Objects)
	})
}

func TestCopyIsNoticedDespiteAFailingStore(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		old := archivetest.New()
		old.SetFault(archivetest.Down)
		n.useOldStore(old)
		_, err := n.b.Archives.Suspend(n.t.Context())
		n.must(err)
		n.resume()
		n.wait(time.Hour)
		c := n.clone()
		n.write(50)
		before := n.store.Objects("")
		c.start()
		c.write(1)
		c.expect("the copy is read-only", c.status().ReadOnly)
		n.expectObjects("nothing is deleted", before)
	})
}

func TestTombstoneOfARemovedStoreEnds(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.useOldStore(archivetest.New())
		n.wait(5 * time.Hour)
		n.configureStores(map[string]archive.ObjectStore{"cold": n.store})
		n.store.SetFault(archivetest.Down)
		n.must(n.b.VHosts.Delete(n.t.Context(), "/"))
		n.wait(48 * time.Hour)
		n.expect("the tombstone waits for a configured store", n.b.Archives.Node().Stats().DeletedStreams == 1)
		n.store.SetFault(archivetest.None)
		n.restartNode()
		n.wait(23 * time.Hour)
		n.expect("the tombstone waits for the configuration", n.b.Archives.Node().Stats().DeletedStreams == 1 &&
			len(n.store.Objects("")) == 0)
		n.wait(2 * time.Hour)
		n.expect("the tombstone is dropped", n.b.Archives.Node().Stats().DeletedStreams == 0)
	})
}

func TestNodeWithoutTheStoreKeepsTheArchive(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.setPolicy(`{"archive":"cold"}`)
		n.write(100)
		before, stores := n.status(), maps.Clone(n.archive.Stores)
		objects := n.store.Objects("")
		n.configureStores(nil)
		n.wait(27 * time.Hour)
		s := n.status()
		n.expect("the objects stay listed, and the messages local", s.Objects == before.Objects && s.LocalStart == 0)
		n.expect("the status says why", len(s.Failures) == 1 && s.Failures[0].Cause == archive.NotConfigured)
		n.configureStores(stores)
		n.wait(2 * time.Hour)
		n.expect("local retention continues", n.status().LocalStart >= 90)
		n.expectObjects("no object is uploaded again", objects)
		n.expectReadable(100)
	})
}

//tier:slow
func TestResumeTakesOverAfterAnOutage(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.write(52)
		c := n.clone()
		n.write(50)
		n.must(n.stop())
		c.start()
		c.write(1)
		c.store.SetFault(archivetest.Down)
		c.resume()
		n.wait(2 * time.Hour)
		c.store.SetFault(archivetest.None)
		n.wait(2 * time.Hour)
		s := c.status()
		c.expect("the original's objects are deleted", !s.ReadOnly && len(c.store.Objects("streams/")) == s.Objects)
		c.expectReadable(53)
	})
}
