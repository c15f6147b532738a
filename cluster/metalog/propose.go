package metalog

import (
	"bytes"
	"time"

	"github.com/leveretmq/leveret/cluster/internal/framing"
)

// maxPendingProposals is the number of proposals in flight at which lock requests start to wait. It
// also limits the requests that one grant serves while another node waits for the lock. Even a busy node
// must commit this number of changes within maxContendedHold, or the next grant aborts them.
const maxPendingProposals = 512

// resendInterval is how long a proposal may stay uncommitted before it is sent again.
const resendInterval = 500 * time.Millisecond

// maxLeaseWait is how long a new holder without a lease keeps a contended lock. Later proposals might not commit
// within maxContendedHold. With no wait at all, two such nodes would pass the lock back and forth at full speed.
const maxLeaseWait = maxContendedHold / 8

// proposalState holds this node's lock requests and its proposals in flight.
type proposalState struct {
	releasedIndex uint64        // this node does not act under grants up to this log index
	lockRequests  []lockRequest // calls of WithWriteLock that are waiting, oldest first
	// owedRequests counts the lockRequests that were already waiting at the current grant. They are
	// served even if another node has requested the lock.
	owedRequests   int
	backlogMovedAt time.Time // when a proposal last committed while more than one grant's worth were waiting
	pending        []proposal
	lastProgress   time.Time // when pending was last sent, or one of its proposals committed
	pausedUntil    time.Time // see Pause
}

type lockRequest struct {
	requestedAt time.Time
	f           func(error)
}

type proposal struct {
	seq        uint64
	entry      []byte
	proposedAt time.Time
	done       func(index uint64, err error)
}

// WithWriteLock calls f when this node holds the write lock and has applied all earlier changes.
// Calls are served in order. f must propose its changes before it returns. If no majority is
// reachable, f gets ErrNoMajority after at most 10 s. It waits longer only behind a backlog of this
// node's changes that keep committing. It also gets an error if the group is closed or has failed.
func (g *Group) WithWriteLock(f func(err error)) {
	at := time.Now()
	if !g.enqueue(func() { g.lockRequests = append(g.lockRequests, lockRequest{at, f}) }) {
		f(ErrClosed)
	}
}

// Propose proposes changes. It may be called only from within a callback of WithWriteLock. done
// gets the index at which the changes were committed, ErrAborted or ErrOutcomeUnknown.
func (g *Group) Propose(changes []byte, done func(index uint64, err error)) {
	e := entry{kind: entryChanges, x: g.grantIndex, y: g.lockState.lastSeq + uint64(len(g.pending)) + 1, data: changes}
	now := time.Now()
	if len(g.pending) == 0 {
		g.lastProgress = now
	}
	g.pending = append(g.pending, proposal{e.y, e.encode(), now, done})
	g.submit(g.pending[len(g.pending)-1:])
}

// Pause takes the write lock and keeps it without a change, until Resume or for maxContendedHold. It calls f with an
// index that covers all earlier changes. The lock can be revoked, so only LastChange proves that none has followed.
func (g *Group) Pause(f func(index uint64, err error)) {
	g.WithWriteLock(func(err error) {
		if err == nil {
			g.pausedUntil = time.Now().Add(maxContendedHold)
		}
		if err != nil || len(g.pending) == 0 {
			f(g.applied, err)
			return
		}
		last := &g.pending[len(g.pending)-1]
		done := last.done
		last.done = func(index uint64, err error) {
			done(index, err)
			f(index, err)
		}
	})
}

func (g *Group) isPaused() bool { return time.Now().Before(g.pausedUntil) }

// Resume ends Pause.
func (g *Group) Resume() { g.enqueue(func() { g.pausedUntil = time.Time{} }) }

// LastChange calls f with the index of the last change or snapshot that this node has applied since Open, unless the
// group is closed.
func (g *Group) LastChange(f func(index uint64)) { g.enqueue(func() { f(g.lastChangeIndex) }) }

// holdsLock reports whether this node holds the write lock and has not released it.
func (g *Group) holdsLock() bool {
	return g.holder == g.opt.ID && g.grantIndex > g.releasedIndex && g.err == nil
}

// serveLockRequests runs the waiting lock requests, and releases the lock if another node has
// requested it. It releases the lock only after all pending proposals have committed, because the
// next grant would abort them.
//
// Without a lease, the majority may have granted the lock to another node. A request that changes nothing in
// this node's stale definitions would then succeed, because it has no proposal that could be aborted.
func (g *Group) serveLockRequests() {
	if g.isPaused() {
		return
	}
	if g.owedRequests > 0 && !g.HasLease() && time.Since(g.grantedAt) >= maxLeaseWait {
		g.owedRequests = 0
	}
	for g.holdsLock() && len(g.lockRequests) > 0 && len(g.pending) < maxPendingProposals && g.HasLease() &&
		(g.owedRequests > 0 || !g.isLockContended()) {
		f := popFront(&g.lockRequests).f
		g.owedRequests--
		f(nil)
		if g.isPaused() {
			return
		}
	}
	if g.holdsLock() && len(g.pending) == 0 && (g.owedRequests <= 0 || len(g.lockRequests) == 0) &&
		g.isLockContended() {
		g.releasedIndex = g.grantIndex
	}
}

// submit sends proposals to the leader. They may be lost.
func (g *Group) submit(ps []proposal) {
	for _, p := range ps {
		if g.leader == g.opt.ID {
			g.propose(p.entry)
		} else if l := g.peers[g.leader]; l != nil && l.sender != nil {
			_ = framing.SendUrgent(l.sender, KindProposal, func(dst []byte) []byte { return append(dst, p.entry...) })
		}
	}
}

// resendPending submits all pending proposals again.
func (g *Group) resendPending() {
	if len(g.pending) > 0 && g.leader != 0 {
		g.lastProgress = time.Now()
		g.submit(g.pending)
	}
}

// completeProposal reports a committed change to its proposer. It returns false if the change is
// not a pending proposal of this node, in which case the caller must apply it.
func (g *Group) completeProposal(index uint64, e entry) bool {
	if !g.holdsLock() || len(g.pending) == 0 || g.pending[0].seq != e.y {
		return false
	}
	p := g.pending[0]
	// A node that was forced to start with an older log can receive a grant under which it has already acted.
	if own, _ := decodeEntry(p.entry); !bytes.Equal(own.data, e.data) {
		g.releasedIndex = g.grantIndex
		g.failPending(ErrOutcomeUnknown)
		return false
	}
	popFront(&g.pending)
	g.lastProgress = time.Now()
	if len(g.pending)+len(g.lockRequests) >= maxPendingProposals {
		g.backlogMovedAt = g.lastProgress
	}
	p.done(index, nil)
	return true
}

// onGrant is called when a new grant takes effect. It aborts the proposals that are still pending
// under the previous grant.
func (g *Group) onGrant() {
	g.failPending(ErrAborted)
	g.owedRequests, g.grantedAt = min(len(g.lockRequests), maxPendingProposals), time.Now()
	if p := g.peers[g.holder]; p != nil {
		p.requestedAt = g.grantedAt // the holder's next request queues after all others
	}
}

// failPending fails all pending proposals. After ErrOutcomeUnknown they may still commit and arrive
// through Apply.
func (g *Group) failPending(err error) {
	own := g.pending
	g.pending = nil
	for _, p := range own {
		p.done(0, err)
	}
}

// checkTimeouts resends stalled proposals, and fails the operations that have waited too long.
// After proposals have timed out the node needs a new grant, because it does not know which of them
// the log contains.
func (g *Group) checkTimeouts() {
	now := time.Now()
	waited := min(now.Sub(g.leaderChangedAt), now.Sub(g.connectedAt)) // a new connection may complete a majority
	leaderless := g.leader == 0 && waited >= leaderlessTimeout
	if len(g.pending) > 0 && (leaderless || now.Sub(g.pending[0].proposedAt) >= requestTimeout) {
		g.releasedIndex = max(g.releasedIndex, g.grantIndex)
		g.failPending(ErrOutcomeUnknown)
	}
	if len(g.pending) > 0 && now.Sub(g.lastProgress) >= resendInterval {
		g.resendPending()
	}
	noMajority := g.leader == 0 && waited >= requestTimeout
	g.failLockRequests(ErrNoMajority, func(w lockRequest) bool {
		return noMajority || min(now.Sub(w.requestedAt), now.Sub(g.backlogMovedAt)) >= requestTimeout
	})
	if g.pendingConf != nil && now.Sub(g.pendingConf.requestedAt) >= requestTimeout {
		g.finishConfChange(ErrNoMajority)
	}
}

// failLockRequests fails the oldest lock requests, up to the first one that does not match.
func (g *Group) failLockRequests(err error, match func(lockRequest) bool) {
	for len(g.lockRequests) > 0 && match(g.lockRequests[0]) {
		f := popFront(&g.lockRequests).f
		g.owedRequests--
		f(err)
	}
}

// popFront removes the first element of a FIFO queue, and from its array too: a callback can refer to a deleted queue.
func popFront[T any](s *[]T) (first T) {
	first, (*s)[0] = (*s)[0], first
	*s = (*s)[1:]
	return first
}
