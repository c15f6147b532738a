package queue

import "github.com/leveretmq/leveret/internal/quota"

// No client can delete a stored or tracked offset, and some take a new name at each start. At a limit, the offsets that
// retention has passed therefore give way: they no longer name a message.

const (
	// offsetOverhead is about the memory of an offset's record and its map entries, without the name.
	offsetOverhead = 288
	// minStreamOffsets are exempt from the node's total, so that other streams cannot lock out a stream's consumers.
	minStreamOffsets = 32
)

// offsetUsage is what the offsets of a stream count in quota.StreamOffsets.
type offsetUsage struct {
	bytes, reported int64
	sweptAt         uint64 // the stream's start at the last search for passed offsets
}

// countOffset accounts for an offset that is added (1) or removed (-1).
func (t *stateTable) countOffset(name string, n int) {
	t.offsets += n
	t.offsetUsage.bytes += int64(n * (offsetOverhead + len(name)))
}

// reportOffsets updates the ledger. s may be nil.
func (s *streamState) reportOffsets(q *Queue) {
	if s == nil {
		return
	}
	u, bytes := &s.table.offsetUsage, s.table.offsetUsage.bytes
	if q.closed || q.deposed {
		bytes = 0
	}
	q.opt.Memory.Quotas.Add(quota.StreamOffsets, q.opt.VHost, bytes-u.reported)
	u.reported = bytes
}

// admitOffset reports whether the stream may keep an offset. It can remove others, so it must run in a pass.
func (s *streamState) admitOffset(q *Queue, key stateKey) bool {
	t := &s.table
	fits := func() bool {
		s.reportOffsets(q)
		return t.hasRoomFor(key) && (t.offsets < minStreamOffsets ||
			q.opt.Memory.Quotas.Admits(quota.StreamOffsets, q.opt.VHost, int64(offsetOverhead+len(key.name))))
	}
	if t.byKey[key] != nil || fits() {
		return true
	}
	if start := s.store.Status().Start; start > t.offsetUsage.sweptAt {
		t.offsetUsage.sweptAt = start
		t.removeOffsetsBefore(start)
	}
	return fits()
}

func (t *stateTable) removeOffsetsBefore(start uint64) {
	before := t.offsets
	for key, r := range t.byKey {
		// A stored offset is that of the last processed message, and a tracked one that of the next.
		if key.kind == stateOffset && r.value < start-1 || key.kind == stateTag && r.value < start {
			t.remove(r)
			t.countOffset(key.name, -1)
		}
	}
	if t.offsets < before {
		t.set(stateKey{kind: stateMarker}, 0) // one of them may have the highest index
	}
}
