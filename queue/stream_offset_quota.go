package queue

import (
	"time"

	"github.com/leveretmq/leveret/internal/quota"
)

// No client can delete a stored or tracked offset, and some take a new name at each start. At a limit, the offsets that
// retention has passed therefore give way: they no longer name a message.

const (
	// offsetOverhead is about the memory of an offset's record and its map entries, without the name.
	offsetOverhead = 288
	// minStreamOffsets are exempt from the node's total, so that other streams cannot lock out a stream's consumers.
	minStreamOffsets = 32
	// offsetWarningInterval is the least time between two warnings of a kind about a stream.
	offsetWarningInterval = time.Hour
)

// offsetUsage is what the offsets of a stream count in quota.StreamOffsets.
type offsetUsage struct {
	bytes, reported int64
	sweptAt         uint64 // the stream's start at the last search for passed offsets
	// The times of the last warnings, in Unix seconds.
	droppedAt, refusedAt int64
}

// countOffset accounts for an offset that is added (1) or removed (-1).
func (t *stateTable) countOffset(name string, n int) {
	t.offsets += n
	t.offsetUsage.bytes += int64(n * (offsetOverhead + len(name)))
}

// reportOffsets updates the ledger.
func (s *streamState) reportOffsets(q *Queue) {
	if u := &s.table.offsetUsage; q.closed || q.deposed {
		u.report(q, 0)
	} else {
		u.report(q, u.bytes)
	}
}

func (u *offsetUsage) report(q *Queue, bytes int64) {
	q.opt.Memory.Quotas.Add(quota.StreamOffsets, q.opt.VHost, bytes-u.reported)
	u.reported = bytes
}

// dropTable frees the state records of a stream that is deleted or converted.
func (s *streamState) dropTable(q *Queue) {
	s.table.offsetUsage.report(q, 0)
	s.table = stateTable{}
}

// warnOfOffsets logs what clients cannot learn, because StoreOffset has no response.
func warnOfOffsets(q *Queue, last *int64, event string) {
	log, now := q.opt.Retention.Logger, q.opt.Clock.Now()
	if log != nil && now.Sub(time.Unix(*last, 0)).Abs() >= offsetWarningInterval {
		*last = now.Unix()
		log.Warn(event+", because the stream has too many offsets, or its vhost has used up its share of the node's "+
			"memory for them; reuse consumer names and tags, or raise the memory watermark",
			"vhost", q.opt.VHost, "stream", q.opt.Name, "offsets", q.stream.table.offsets)
	}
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
		if t.removeOffsetsBefore(start) {
			warnOfOffsets(q, &t.offsetUsage.droppedAt, "dropped the consumer offsets that retention has passed")
		}
	}
	if fits() {
		return true
	}
	warnOfOffsets(q, &t.offsetUsage.refusedAt, "offset of a new consumer not stored")
	return false
}

func (t *stateTable) removeOffsetsBefore(start uint64) (removed bool) {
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
	return t.offsets < before
}
