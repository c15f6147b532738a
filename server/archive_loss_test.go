package server

import (
	"bytes"
	"crypto/md5"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit/archivetest"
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

// resume ends the read-only mode, and deletes the unknown objects.
func (n *archivedNode) resume() {
	resumed, err := n.b.Archives.Resume(n.t.Context(), true)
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
			c.b.Archives.Node().Start()
			c.write(50)
			c.expect("the copy is read-only", c.status().ReadOnly)
			c.expectReadable(102)
			c.must(c.b.VHosts.Delete(n.t.Context(), "/"))
			n.wait(2 * time.Hour)
			n.expect("the store is unchanged", maps.EqualFunc(before, n.store.Objects(""), bytes.Equal))
			n.expect("the original continues", !n.status().ReadOnly)
			n.expectReadable(102)
		})
	}
}

// The original uploads nothing after the snapshot, so only its owner marker reveals it.
func TestCloneOfAnIdleNodeDeletesNothing(t *testing.T) {
	for name, remove := range map[string]func(c *archivedNode){
		"deletion":  func(c *archivedNode) { c.must(c.b.VHosts.Delete(c.t.Context(), "/")) },
		"retention": func(c *archivedNode) { c.setPolicy(`{"archive":"cold","max-length-bytes":1}`) },
	} {
		t.Run(name, func(t *testing.T) {
			runArchivedNode(t, func(n *archivedNode) {
				n.write(52)
				n.wait(2 * time.Hour)
				c, before := n.clone(), n.store.Objects("")
				c.start()
				c.b.Archives.Node().Start()
				remove(c)
				n.wait(2 * time.Hour)
				n.expectObjects("nothing is deleted", before)
				n.expect("only the clone is read-only", c.b.Archives.Node().Stats().ReadOnly && !n.status().ReadOnly)
				n.expectReadable(52)

				n.must(n.stop())
				c.resume()
				c.wait(time.Hour)
				c.expect("the clone takes over from a stopped original", !c.b.Archives.Node().Stats().ReadOnly &&
					c.b.Archives.Node().Stats().Stores[0].DeletedObjects > 0)
			})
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

//tier:slow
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
		n.expect("only the stream with a policy is archived", len(n.b.Archives.Node().Streams()) == 1)
	})
}

func TestRetentionWaitsForTheExport(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.setPolicy(`{"export":"cold","max-length-bytes":1}`)
		n.write(20)
		n.store.SetFault(archivetest.Down) // for a minute
		n.write(20)
		n.store.SetFault(archivetest.None)
		n.wait(time.Hour)
		n.expectExportedOnce()
		n.expect("retention follows the export", n.status().Start == 35 && n.status().ExportMissed == 0)
	})
}

//tier:slow
func TestEveryExportGapIsCounted(t *testing.T) {
	for _, fault := range []archivetest.Fault{archivetest.Down, archivetest.LoseAnswer} {
		for _, limit := range []string{"1", "260000"} { // the second leaves a part of the planned file
			runArchivedNode(t, func(n *archivedNode) {
				n.setPolicy(`{"max-length-bytes":210000}`)
				n.write(30)
				n.store.SetFault(fault)
				n.setPolicy(`{"export":"cold","archive-overflow":"drop-head","max-length-bytes":` + limit + `}`)
				n.wait(time.Second)
				before := n.status().Start // what was removed before the export began is no gap
				n.write(11)
				n.wait(11 * time.Minute)
				s := n.status()
				n.expect("retention has stopped waiting", before == 10 && s.Start > before)
				n.expect("the gap shows during the outage", limit != "1" || fault != archivetest.Down ||
					s.ExportGap != nil && n.b.Archives.Node().Stats().ExportMissed == s.ExportMissed)
				n.restartNode()
				n.store.SetFault(archivetest.None)
				n.wait(25 * time.Hour)
				n.expectExportedExcept(before + n.status().ExportMissed)
				n.expect("the report ends", n.status().ExportGap == nil)
			})
		}
	}
}

//tier:slow
func TestFullStreamWaitsForItsStore(t *testing.T) {
	const rejects = `"archive-overflow":"reject-publish",`
	for _, policy := range []string{`{"export":"cold",`, `{"export":"cold",` + rejects, `{"archive":"cold",` + rejects} {
		runArchivedNode(t, func(n *archivedNode) {
			n.setPolicy(policy + `"max-age":"1s"}`)
			n.store.SetFault(archivetest.Down)
			n.write(20)
			n.wait(time.Hour)
			n.expect("an age limit refuses nothing", !n.status().Full)
			n.setPolicy(policy + `"max-length-bytes":1}`)
			n.restartNode()
			n.wait(time.Hour)
			n.write(20)
			n.expectReadable(20)
			n.store.SetFault(archivetest.None)
			n.wait(time.Minute)
			n.write(20)
			s := n.status()
			n.expect("publishes and retention continue", !s.Full && s.Start == 35 && s.ExportMissed == 0)
		})
	}
}

func TestExpiredMessagesDoNotWaitForTheArchive(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.setPolicy(`{"archive":"cold","max-length-bytes":1}`)
		n.store.SetFault(archivetest.Down)
		n.write(20)
		n.wait(time.Hour)
		n.expect("retention continues", !n.status().Full && n.status().Start == 15)
	})
}

func TestRemovedPolicyKeepsTheArchive(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.write(30)
		for range 2 { // each removal gets the whole pause
			n.setPolicy(`{"max-length-bytes":1}`)
			n.wait(23 * time.Hour)
			n.expect("the status announces the deletion", time.Until(n.status().RetentionResumes).Round(time.Minute) ==
				time.Hour)
			n.setPolicy(archivePolicy)
			n.expectReadable(30)
			n.wait(time.Minute)
		}
		n.setPolicy(`{"archive":"cold","max-length-bytes":1}`)
		n.wait(time.Second)
		n.expectReadable(5)
	})
}

// outdatedCopy archives 32 messages, takes a snapshot, and archives 20 more. It then replaces the node by that
// snapshot, whose archive is read-only, and returns the objects that only the original knows.
func (n *archivedNode) outdatedCopy() (c *archivedNode, unknown map[string][]byte) {
	for range 4 {
		n.write(8)
	}
	c, known := n.clone(), n.store.Objects("")
	n.write(20)
	n.must(n.stop())
	unknown = n.store.Objects("streams/")
	maps.DeleteFunc(unknown, func(key string, _ []byte) bool { return known[key] != nil })
	c.start()
	c.b.Archives.Node().Start()
	c.wait(time.Minute)
	c.expect("the copy is read-only", c.status().ReadOnly && len(unknown) > 0)
	return c, unknown
}

//tier:slow
func TestResumeKeepsUnknownObjects(t *testing.T) {
	for _, fault := range []archivetest.Fault{archivetest.None, archivetest.Down} {
		runArchivedNode(t, func(n *archivedNode) {
			c, unknown := n.outdatedCopy()
			c.store.SetFault(fault)
			_, err := c.b.Archives.Resume(n.t.Context(), false)
			c.must(err)
			c.write(20)
			c.wait(10 * time.Minute)
			c.store.SetFault(archivetest.None)
			c.restartNode()
			c.wait(2 * time.Hour)
			c.expectReadable(52)
			c.expect("the archive continues", !c.status().ReadOnly && c.status().ArchivedEnd == 52)

			c.store.SetFault(fault)
			c.setPolicy(`{"archive":"cold","max-age":"1s"}`)
			c.wait(time.Minute)
			c.store.SetFault(archivetest.None)
			c.wait(time.Minute)
			c.must(c.b.VHosts.Delete(n.t.Context(), "/"))
			c.wait(time.Hour)
			c.expect("only the unknown objects stay", maps.EqualFunc(unknown, c.store.Objects("streams/"), bytes.Equal))
		})
	}
}

func TestDeletionBeforeResumeKeepsUnknownObjects(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		c, unknown := n.outdatedCopy()
		c.must(c.b.VHosts.Delete(n.t.Context(), "/"))
		_, err := c.b.Archives.Resume(n.t.Context(), false)
		c.must(err)
		c.wait(time.Hour)
		c.expectObjects("the unknown objects stay", unknown)
	})
}

func TestResumeWithoutACopyKeepsThePrefix(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.write(30)
		_, err := n.b.Archives.Suspend(n.t.Context())
		n.must(err)
		_, err = n.b.Archives.Resume(n.t.Context(), false)
		n.must(err)
		n.wait(time.Second)
		n.must(n.b.VHosts.Delete(n.t.Context(), "/"))
		n.wait(time.Minute)
		n.expect("all objects are deleted", len(n.store.Objects("streams/")) == 0)
	})
}

func TestRestoredStreamSkipsDeletedObjects(t *testing.T) {
	for _, mode := range []string{"read-only", "keep", "delete"} {
		runArchivedNode(t, func(n *archivedNode) {
			n.setPolicy(`{"archive":"cold","local-max-length-bytes":1,"max-length-bytes":350000}`)
			c, _ := n.outdatedCopy()
			if mode != "read-only" {
				_, err := c.b.Archives.Resume(n.t.Context(), mode == "delete")
				c.must(err)
			}
			k := c.startReader(c.session(), "s", "")
			c.wait(time.Minute)
			_, seen, _ := k.state()
			c.expect(mode+": the reader gets what still exists", seen == 12 && len(c.status().Failures) == 0)
		})
	}
}

func TestWrongBucketSkipsNothing(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		c, _ := n.outdatedCopy()
		c.configureStores(map[string]archive.ObjectStore{"cold": archivetest.New()})
		_, err := c.b.Archives.Resume(n.t.Context(), false)
		c.must(err)
		c.wait(time.Minute)
		c.configureStores(map[string]archive.ObjectStore{"cold": c.store})
		c.expectReadable(32)
	})
}

// An operator copies the bucket for a restored node, and starts the node before the copy is complete.
func TestHalfCopiedBucketLosesNothing(t *testing.T) {
	for limit, left := range map[string]int{"9000000": 32, "350000": 12} { // retention reaches only the second
		for _, deleteUnknown := range []bool{false, true} {
			runArchivedNode(t, func(n *archivedNode) {
				n.setPolicy(`{"archive":"cold","local-max-length-bytes":1,"max-length-bytes":` + limit + `}`)
				c, _ := n.outdatedCopy()
				all := c.store.Objects("streams/")
				oldest := slices.Sorted(maps.Keys(all))[0]
				c.must(c.store.Delete(n.t.Context(), oldest))
				k := c.startReader(c.session(), "s", "")
				c.wait(5 * time.Minute)
				_, err := c.b.Archives.Resume(n.t.Context(), deleteUnknown)
				c.must(err)
				c.wait(5 * time.Minute)
				c.expect("the missing object is reported", len(c.status().Failures) == 1)
				c.must(c.store.Put(n.t.Context(), oldest, all[oldest], md5.Sum(all[oldest])))
				c.wait(time.Minute)
				_, seen, _ := k.state()
				c.expect("the reader gets all that retention has left", seen == left)
			})
		}
	}
}

// The original's retention has passed offsets that the restored stream uses again.
func TestDeletionMarkerCoversNoLaterObject(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.setPolicy(`{"archive":"cold","local-max-length-bytes":1}`)
		n.write(12)
		c := n.clone()
		n.write(50)
		n.setPolicy(`{"archive":"cold","max-length-bytes":1}`)
		n.wait(2 * time.Hour)
		n.must(n.stop())
		c.start()
		c.b.Archives.Node().Start()
		c.wait(time.Minute)
		c.resume()
		c.wait(time.Minute)
		c.expectReadable(2)
		c.write(20)
		c.must(c.store.Delete(n.t.Context(), slices.Sorted(maps.Keys(c.store.Objects("streams/")))[0]))
		c.startReader(c.session(), "s", "")
		c.wait(5 * time.Minute)
		c.expect("the reader waits", c.status().Start == 10 && len(c.status().Failures) == 1)
	})
}

func TestRemovedExportKeepsItsBacklog(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		for range 2 { // each removal gets the whole pause
			n.setPolicy(`{"export":"cold"}`)
			n.write(12)
			n.setPolicy(`{"max-length-bytes":1}`)
			n.write(18)
			n.wait(23 * time.Hour)
			n.restartNode()
			n.wait(time.Minute)
			n.expectReadable(20)
			n.expect("the status announces the deletion", !n.status().RetentionResumes.IsZero())
		}
		n.expectExportedExcept(20)
		n.limitByOperator("110000")
		n.expectReadable(10)
		n.wait(time.Hour)
		n.expectReadable(5)
	})
}

func (n *archivedNode) limitByOperator(bytes string) {
	_, err := n.b.Policies.Put(n.t.Context(), meta.Policy{Pattern: "^s$", ApplyTo: "queues",
		PolicyName: meta.PolicyName{VHost: "/", Name: "p", Operator: true},
		Definition: []byte(`{"max-length-bytes":` + bytes + `}`)})
	n.must(err)
	n.wait(time.Minute)
}

func TestResumeRepeatsNoExportedFile(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		n.setPolicy(`{"export":"cold"}`)
		n.store.SetFault(archivetest.LoseAnswer)
		n.write(20)
		_, err := n.b.Archives.Suspend(n.t.Context())
		n.must(err)
		n.store.SetFault(archivetest.None)
		_, err = n.b.Archives.Resume(n.t.Context(), false)
		n.must(err)
		n.wait(2 * time.Hour)
		n.expectExportedOnce()
	})
}

func TestOperatorLimitDoesNotPause(t *testing.T) {
	runArchivedNode(t, func(n *archivedNode) {
		for range 6 {
			n.write(5)
		}
		n.setPolicy(`{"max-length-bytes":1}`)
		n.wait(time.Minute)
		n.limitByOperator("210000")
		n.expectReadable(20)
		n.write(30)
		n.expect("the disk does not fill", n.ready(n.session(), "s") <= 20)
	})
}
