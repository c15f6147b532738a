package quorum

import "github.com/leveretmq/leveret/internal/iolock"

// OnDurable is called by the message store after the fsync that persist requested. It must not
// block. It sends the responses itself if that is quick, and otherwise wakes the driver.
func (r *replica) OnDurable(pos uint64) {
	if r.stream != nil || !r.n.inline.respond(r, pos) { // applying the entries of a stream can write files
		r.n.wake(r)
	}
}

// maxInlineEntries limits the unapplied entries of a replica that responds inline, because that delays the next fsync.
const maxInlineEntries = 32

// inlineResponder processes a replica on the goroutine that has completed its fsync, if the fsync probably serves no
// other replica. Several replicas are better off in a pass of the driver.
type inlineResponder struct {
	mu                iolock.Mutex // guards the fields below; held while a replica is processed
	pos               uint64       // the durable position after the latest fsync
	first             uint64       // the queue ID of its first notification
	shared, wasShared bool         // that fsync, and the one before it, served several replicas
	closed            bool
}

// respond processes r unless it is busy, and reports whether nothing is left for the driver.
func (in *inlineResponder) respond(r *replica, pos uint64) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.pos != pos {
		in.pos, in.first, in.shared, in.wasShared = pos, r.id, false, in.shared
	}
	if in.shared = in.shared || r.id != in.first; in.closed || !r.mu.TryLock() {
		return false
	}
	defer r.mu.Unlock()
	switch {
	case len(r.responses) == 0:
	case r.lead != nil && r.awaitsFollowers():
	case in.shared || in.wasShared || r.last.index-r.applied > maxInlineEntries:
		return false
	case r.lead != nil: // its confirms and deliveries may wait for the queue's mutex
		r.n.clientWork.add(func() {
			p := passPool.Get().(*pass)
			p.step(r, func() {})
			p.finish(true)
		})
	default:
		p := passPool.Get().(*pass)
		p.stepLocked(r, func() {})
		p.finish(false)
		return len(r.callbacks) == 0
	}
	return true
}

// awaitsFollowers reports whether a leader can commit nothing before the next response, whose handler will also notice
// the leader's own fsync. r.mu must be held.
func (r *replica) awaitsFollowers() bool {
	return len(r.conf.GetVoters()) > 1 && r.roundEnd > r.applied && max(r.acknowledged, r.hard.commit) <= r.applied
}

// close waits for respond, and makes later calls do nothing.
func (in *inlineResponder) close() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closed = true
}
