package server

import (
	"bytes"
	"crypto/md5"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/archivetest"
	"github.com/leveretmq/leveret/message"
)

// These tests cover the ways in which an archive could lose messages although its store works.

// clone returns a stopped node with a snapshot of n's disk.
func (n *archivedNode) clone() *archivedNode {
	c := &node{t: n.t, fs: n.fs.Crash(rand.New(rand.NewPCG(1, 0))), meta: n.meta.Clone(), archive: n.archive,
		incarnation: n.incarnation}
	n.t.Cleanup(func() {
		if c.open {
			_ = c.stop()
		}
	})
	return &archivedNode{node: c, store: n.store, published: n.published}
}

func (n *archivedNode) expectObjects(what string, want map[string][]byte) {
	n.t.Helper()
	now := n.store.Objects("")
	for key, data := range want {
		n.expect(what+": "+key, bytes.Equal(now[key], data))
	}
}

func (n *archivedNode) resume() {
	resumed, err := n.b.ResumeArchive(n.t.Context())
	n.must(err)
	n.expect("the archive was read-only", resumed)
}

func TestOutdatedCopyLeavesTheArchiveAlone(t *testing.T) {
	for _, originalRestarts := range []bool{false, true} {
		runArchivedNode(t, func(n *archivedNode) {
			n.write(52)
			c := n.clone()
			if originalRestarts {
				n.restartNode()
			}
			n.write(50)
			n.wait(2 * time.Hour)
			before := n.store.Objects("")

			c.start()
			c.b.Archive().Start()
			c.write(50)
			c.expect("the copy is read-only", c.status().ReadOnly)
			c.expectReadable(102)
			c.must(c.b.DeleteVHost(n.t.Context(), "/"))
			n.wait(2 * time.Hour)
			n.expect("the store is unchanged", maps.EqualFunc(before, n.store.Objects(""), bytes.Equal))
			n.expect("the original continues", !n.status().ReadOnly)
			n.expectReadable(102)
		})
	}
}

// Neither of two copies that start together is outdated, so they notice each other only after uploads.
func TestConcurrentCopiesKeepEachOthersObjects(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.write(52)
		c := n.clone()
		c.start()
		n.wait(time.Minute) // if its first listing saw the next upload, the copy would count as outdated
		n.write(50)
		c.write(70)
		before := n.store.Objects("")
		n.wait(2 * time.Hour)
		n.expect("both are read-only", n.status().ReadOnly && c.status().ReadOnly)
		n.expectObjects("nothing is deleted or replaced", before)
		n.expectReadable(102)
		c.expectReadable(122)

		c.must(c.stop())
		exported := n.store.Objects("vhost=")
		n.resume()
		n.write(50)
		n.wait(3 * time.Hour)
		s := n.status()
		n.expect("the copy's objects are deleted", !s.ReadOnly && len(n.store.Objects("streams/")) == s.Objects)
		n.expectObjects("no exported file is replaced", exported)
		n.restartNode()
		n.expectReadable(152)

		c.start() // it must not run again, but does
		n.wait(time.Minute)
		c.resume()
		c.write(50)
		n.wait(2 * time.Hour)
		n.expect("a resumed archive notices the next copy", n.status().ReadOnly)
	})
}

func TestLostObjectsAreUploadedAgain(t *testing.T) {
	for name, lose := range map[string]func(n *archivedNode, key string, data []byte){
		"deleted": func(n *archivedNode, key string, _ []byte) { n.must(n.store.Delete(n.t.Context(), key)) },
		"truncated": func(n *archivedNode, key string, data []byte) {
			n.must(n.store.Put(n.t.Context(), key, data[:len(data)-1], md5.Sum(data[:len(data)-1])))
		},
	} {
		t.Run(name, func(t *testing.T) {
			runArchivedNode(t, func(n *archivedNode) {
				n.setPolicy(`{"archive":"cold"}`)
				n.write(100)
				objects := n.store.Objects("streams/")
				for i, key := range slices.Sorted(maps.Keys(objects)) {
					if i%3 == 0 {
						lose(n, key, objects[key])
					}
				}
				n.wait(27 * time.Hour)
				s := n.status()
				n.expect("local retention has continued, and left no orphan", s.LocalStart >= 90 && !s.ReadOnly &&
					len(s.Failures) == 0 && len(n.store.Objects("streams/")) == s.Objects)
				n.restartNode()
				n.expectReadable(100)
			})
		})
	}
}

func TestPartlyLocalObjectIsLost(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.setPolicy(`{"max-age":"1Y"}`)
		n.write(1000)
		n.setPolicy(`{"archive":"cold","local-max-length-bytes":5000000}`)
		n.wait(time.Minute)
		objects, archivedOnly := n.store.Objects("streams/"), n.status().LocalStart
		n.expect("one object has local and other messages", len(objects) == 1 && archivedOnly > 0)
		for key := range objects {
			n.must(n.store.Delete(n.t.Context(), key))
		}
		n.setPolicy(`{"archive":"cold","local-max-length-bytes":100000}`)
		n.wait(2 * time.Hour)
		n.expect("the local part is archived again", n.status().LocalStart >= 990)
		n.restartNode()
		for key, data := range objects { // an operator restores the object
			n.must(n.store.Put(n.t.Context(), key, data, md5.Sum(data)))
		}
		n.wait(2 * time.Hour)
		n.expectReadable(1000)
	})
}

func TestOutageStopsLocalRetention(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.setPolicy(`{"archive":"cold"}`)
		n.write(100)
		n.store.SetFault(archivetest.Down)
		n.wait(27 * time.Hour)
		n.expect("all messages are local", n.status().LocalStart == 0)
		n.store.SetFault(archivetest.None)
		n.wait(time.Minute)
		n.expect("local retention continues", n.status().LocalStart >= 90)
	})
}

func TestClientsCannotChooseAStore(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.declare(n.session(), "other", message.Field{Name: "x-queue-type", Value: "stream"},
			message.Field{Name: "x-archive", Value: "cold"}, message.Field{Name: "x-export", Value: "cold"})
		n.write(1)
		n.expect("only the stream with a policy is archived", len(n.b.Archive().Streams()) == 1)
	})
}
