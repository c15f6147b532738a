package queue

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/stream"
)

// This file has the hooks that the log of a replicated queue needs, because that log relocates the
// queue's records itself, and has entries of its own.

// WithLock calls f with the queue's mutex held.
func (q *Queue) WithLock(f func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f()
}

// CommitEmpty commits an append without records to the log of a replicated queue, and returns its position. It takes
// the queue's mutex, because that log attributes each delivery to the next append that is committed.
func (q *Queue) CommitEmpty(log Log) uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return log.Begin().Commit()
}

// EndLeadership tells a replicated queue that its leadership is over. Its producers and parked messages no longer count
// against the limits of the node. A stream ends its sessions, and refuses new ones.
func (q *Queue) EndLeadership() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.aux.uncountProducers()
	if q.deposed = true; q.stream != nil {
		q.stream.endSessions(stream.ErrUnavailable)
		q.stream.reportOffsets(q)
	}
	if q.spot != nil {
		q.Parked().updateSpot()
	}
}

// UpdatePosition records that the log record of message seq has moved from one position to another.
// The queue's mutex must be held, unless no other goroutine can reach the queue yet.
func (q *Queue) UpdatePosition(seq, from, to uint64) {
	if e := q.entryAt(from, seq); e != nil {
		e.loc = to
	}
}

// SplitPayload splits a payload into the parts that were passed to Append.Store.
func SplitPayload(payload []byte) (route, props, body []byte) {
	n := routeLen(payload)
	if len(payload) < n+4 {
		return nil, nil, nil
	}
	p := min(n+4+int(binary.LittleEndian.Uint32(payload[n:])), len(payload))
	return payload[:n:n], payload[n+4 : p : p], payload[p:]
}

// IsUncountedRequeue reports whether a ControlRequeue with argument y only records uncounted
// requeues. Recovery needs a message's latest record of this form as well as its latest other
// ControlRequeue.
func IsUncountedRequeue(y uint64) bool {
	return placement(y>>countBits&(1<<placementBits-1)) == placeBySeq && y>>valueShift > 1
}

// IsParked reports whether a ControlDeadLettered with the argument y parks its message.
func IsParked(y uint64) bool { return y>>parkReasonShift != 0 }

// IsClaimable reports whether a consumer may claim an unacknowledged message after a failover. y is the argument of
// the message's latest ControlDeadLettered, or 0.
func IsClaimable(y uint64) bool { return y == 0 || y == uint64(markReason) }
