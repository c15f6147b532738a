package quorum

import "sync"

// OnDurable is called by the message store after the fsync that persist requested. It must not
// block. It sends the responses itself if that is quick, and otherwise wakes the driver.
func (r *replica) OnDurable(pos uint64) {
	if r.stream != nil || !r.n.inline.respond(r, pos) { // applying the entries of a stream can write files
		r.n.wake(r)
	}
}

// maxInlineResponses is how many replicas may delay the next fsync with their responses to one fsync.
const maxInlineResponses = 4

// inlineResponder processes replicas on the goroutine that has completed their fsync.
type inlineResponder struct {
	mu     sync.Mutex // guards the fields below; held while a replica is processed
	pos    uint64     // the durable position after the latest fsync
	count  int        // replicas that this fsync has notified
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
	r.withRaftLocked(func() {})
	return len(r.callbacks) == 0 // a commit callback may wait for the queue's mutex
}

// close waits for respond, and makes later calls do nothing.
func (in *inlineResponder) close() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closed = true
}
