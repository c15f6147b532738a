package quorum

import "github.com/leveretmq/leveret/internal/iolock"

// OnDurable is called by the message store after the fsync that persist requested. It must not
// block. It sends the responses itself if that is quick, and otherwise wakes the driver.
func (r *replica) OnDurable(pos uint64) {
	if r.stream != nil || !r.n.inline.respond(r, pos) { // applying the entries of a stream can write files
		r.n.wake(r)
	}
}

// Inline responses delay the next fsync. They are therefore limited to the first notifications of an
// fsync, and to replicas with few unapplied entries.
const (
	maxInlineResponses = 4
	maxInlineEntries   = 32
)

// inlineResponder processes replicas on the goroutine that has completed their fsync.
type inlineResponder struct {
	mu     iolock.Mutex // guards the fields below; held while a replica is processed
	pos    uint64       // the durable position after the latest fsync
	count  int          // notifications of that fsync so far
	closed bool
}

// respond processes r unless it is busy, and reports whether nothing is left for the driver.
func (in *inlineResponder) respond(r *replica, pos uint64) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.pos != pos {
		in.pos, in.count = pos, 0
	}
	if in.count++; in.closed || in.count > maxInlineResponses || !r.mu.TryLock() {
		return false
	}
	defer r.mu.Unlock()
	if r.stagedBytes > maxInlineWorkBytes || r.last.index-r.applied > maxInlineEntries ||
		r.lead != nil && r.lead.barrier.heldBytes() > maxInlineWorkBytes {
		return false
	}
	r.withRaftLocked(func() {})
	return len(r.callbacks) == 0 // a commit callback may wait for the queue's mutex
}

// close waits for respond, and makes later calls do nothing.
func (in *inlineResponder) close() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closed = true
}
