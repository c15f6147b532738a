package state

import (
	"bytes"
	"strings"

	"github.com/google/btree"

	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/queue"
)

// entry is the index entry of one row.
type entry struct {
	key      string
	seq      uint64 // of the row in the queue
	size     int64
	deadline int64      // see header.deadline; changed only by index.setDeadline
	will     *willState // nil for any other row
}

// limits bounds a table.
type limits struct {
	rows  int
	bytes int64
}

// compactionRows is the minimum number of rows added between two compactions.
const compactionRows = 1 << 15

// index is the queue.TableIndex of a table. The queue's mutex guards it.
type index struct {
	limits     limits
	byKey      *btree.BTreeG[*entry]
	byDeadline *btree.BTreeG[*entry] // the entries that have a deadline
	used       limits                // by the retained messages, or the wills of closed connections
	fences     map[string]fenced     // by topic
	// loading has the values of the session records until the table is loaded, and is nil afterwards.
	loading map[string][]byte
	added   int // rows since the last compaction
	refused uint64
	probe   entry  // saves an allocation in each lookup
	wake    func() // reports a new earliest deadline, or that compaction is due

	quotas           *quota.Ledger // nil once the leadership has ended
	vhost            string
	memory, reported int64 // of the entries in used; see report
}

// entryOverhead is about the memory of an entry in the trees and in the queue, without its key.
const entryOverhead = 96

// treeDegree is half the number of entries in a full node of a tree.
const treeDegree = 32

func newIndex(l limits, wake func()) *index {
	return &index{limits: l, wake: wake, fences: map[string]fenced{}, loading: map[string][]byte{},
		byKey: btree.NewG(treeDegree, func(a, b *entry) bool { return a.key < b.key }),
		byDeadline: btree.NewG(treeDegree, func(a, b *entry) bool {
			return a.deadline < b.deadline || a.deadline == b.deadline && a.key < b.key
		})}
}

// get returns the entry of a key, or nil.
func (x *index) get(key string) *entry {
	x.probe.key = key
	e, _ := x.byKey.Get(&x.probe)
	return e
}

// Admit implements queue.TableIndex. A row that does not make the table larger is always admitted.
func (x *index) Admit(c *queue.Content) bool {
	growth := int64(c.Size())
	if x.used.rows < x.limits.rows && x.used.bytes+growth <= x.limits.bytes &&
		x.quotas.Admits(quota.MQTTRetained, x.vhost, entryOverhead) {
		return true
	}
	h, _, ok := unwrap(*c)
	if !ok || h.kind == rowRecord || h.kind != rowRetained && h.deadline == 0 { // record.Set has its own limits
		return true
	}
	if e := x.get(string(h.key)); e != nil && (growth <= e.size || x.used.bytes+growth-e.size <= x.limits.bytes) {
		return true
	}
	x.refused++
	return false
}

// Add implements queue.TableIndex.
func (x *index) Add(seq uint64, c *queue.Content) (replaced uint64, keep bool) {
	h, _, ok := unwrap(*c)
	if !ok {
		return 0, false
	}
	if x.added++; x.needsCompaction() {
		x.wake()
	}
	key := string(h.key)
	if x.isFenced(key, &h, c) {
		return 0, false
	}
	if delete(x.loading, key); x.loading != nil && h.kind == rowRecord {
		x.loading[key] = bytes.Clone(c.Body)
	}
	e := x.get(key)
	if e != nil {
		replaced = e.seq
		if e.will != nil && e.will.stamp == h.stamp { // compaction has moved the will, which may be in flight
			e.seq = seq
			return replaced, true
		}
		if e.will != nil || h.kind == rowDeletion {
			x.remove(e)
			e = nil
		}
	}
	if h.kind == rowDeletion {
		return replaced, false
	}
	if e == nil {
		if e = (&entry{key: key}); h.kind == rowWill || h.kind == rowRetainedWill {
			e.will = &willState{stamp: h.stamp, held: h.deadline == 0}
		}
		x.byKey.ReplaceOrInsert(e)
	} else {
		x.count(e, -1)
	}
	e.seq, e.size = seq, int64(c.Size())
	x.count(e, 1)
	x.report()
	x.setDeadline(e, h.deadline)
	return replaced, true
}

// count adds an entry to x.used, or subtracts it if n is -1.
func (x *index) count(e *entry, n int) {
	if e.will != nil && !e.will.held || e.will == nil && !strings.Contains(e.key, keySeparator) {
		x.used = limits{x.used.rows + n, x.used.bytes + int64(n)*e.size}
		x.memory += int64(n * (entryOverhead + len(e.key)))
	}
}

// report updates the ledger. It is apart from count, so that replacing a row does not take the ledger's lock.
func (x *index) report() {
	x.quotas.Add(quota.MQTTRetained, x.vhost, x.memory-x.reported)
	x.reported = x.memory
}

// release returns the index's share when the leadership ends.
func (x *index) release() {
	x.quotas.Add(quota.MQTTRetained, x.vhost, -x.reported)
	x.quotas = nil
}

// fenced is the connection that has last retained a message on the topic of its own will.
type fenced struct {
	client uint64
	epoch  int64
}

// isFenced reports whether a row is a will that a later connection of its client has overtaken. If not, it notes the
// row's Fence.
func (x *index) isFenced(key string, h *header, c *queue.Content) bool {
	if h.kind != rowRetained && h.kind != rowDeletion || h.stamp == 0 {
		delete(x.fences, key)
		return false
	}
	client, _ := convert.MQTTOrigin(c.Native)
	now, last := fenced{client, max(h.stamp, -h.stamp)}, x.fences[key]
	if h.stamp < 0 && now.client == last.client && now.epoch < last.epoch {
		return true
	}
	if h.kind == rowRetained {
		x.fences[key] = now
	}
	return false
}

// needsCompaction reports whether enough rows were added to pay for a pass over the queue's index.
func (x *index) needsCompaction() bool { return x.added >= max(compactionRows, x.byKey.Len()/4) }

func (x *index) setDeadline(e *entry, deadline int64) {
	if e.deadline != 0 {
		x.byDeadline.Delete(e)
	}
	if e.deadline = deadline; deadline == 0 {
		return
	}
	if x.byDeadline.ReplaceOrInsert(e); x.earliest() == e {
		x.wake()
	}
}

// earliest returns the entry with the earliest deadline, or nil.
func (x *index) earliest() *entry {
	e, _ := x.byDeadline.Min()
	return e
}

// remove removes an entry. Its row is the caller's concern.
func (x *index) remove(e *entry) {
	x.setDeadline(e, 0)
	x.byKey.Delete(e)
	x.count(e, -1)
	x.report()
	delete(x.fences, e.key)
}
