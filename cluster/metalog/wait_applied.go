package metalog

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/codec"
)

// appliedWaitTimeout is how long WaitApplied waits for other nodes. It outlasts their leases.
const appliedWaitTimeout = 2 * time.Second

// appliedWaiter is a pending call of WaitApplied.
type appliedWaiter struct {
	index    uint64
	deadline time.Time
	f        func()
}

// WaitApplied calls f when this node and all reachable members have applied the log up to index, or
// after 2 s. Index 0 means the last change that this node has applied. A node that misses the
// deadline is marked as lagging, and is not waited for until it has caught up; see
// StateMachine.SetLagging.
func (g *Group) WaitApplied(index uint64, f func()) {
	until := time.Now().Add(appliedWaitTimeout)
	if !g.enqueue(func() {
		if index == 0 {
			index = g.lastChangeIndex
		}
		if index <= g.minApplied() {
			f()
			return
		}
		g.waiters = append(g.waiters, appliedWaiter{index, until, f})
	}) {
		f()
	}
}

// minApplied returns the lowest applied index among this node and the members that do not lag, and that
// this node or one of its peers reaches.
func (g *Group) minApplied() uint64 {
	index := g.applied
	for id, p := range g.peers {
		if id != g.opt.ID && p.sender != nil && !p.lagging && g.isMember(id) {
			index = min(index, p.applied)
			for r := codec.NewReader([]byte(p.reached)); r.More(); {
				other, applied := r.Uvarint(), r.Uvarint()
				// Without a status from the node itself, the peer knows better.
				known := g.peers[other]
				if (known == nil || known.applied == 0) && applied >= g.overdueIndex && g.isMember(other) {
					index = min(index, applied)
				}
			}
		}
	}
	return index
}

// reachedPeers encodes the ID and the applied index of the other peers that this node waits for. It supports their
// leases, so in a partial partition the receiver of its status must wait for them too.
func (g *Group) reachedPeers(receiver *peer) string {
	var b []byte
	for id, p := range g.peers {
		if p != receiver && p.sender != nil && !p.lagging {
			b = binary.AppendUvarint(binary.AppendUvarint(b, id), p.applied)
		}
	}
	return string(b)
}

// releaseWaiters calls the waiters whose index is applied everywhere or whose deadline has passed.
// It marks the peers that missed a deadline as lagging.
func (g *Group) releaseWaiters() {
	if len(g.waiters) == 0 {
		return
	}
	now := time.Now()
	for _, w := range g.waiters {
		if now.Before(w.deadline) {
			break // waiters are ordered by deadline
		}
		g.overdueIndex = max(g.overdueIndex, w.index)
		for id, p := range g.peers {
			p.lagging = p.lagging || id != g.opt.ID && p.applied < w.index
		}
	}
	applied := g.minApplied()
	var done []appliedWaiter
	g.waiters = slices.DeleteFunc(g.waiters, func(w appliedWaiter) bool {
		finished := w.index <= applied || !now.Before(w.deadline)
		if finished {
			done = append(done, w)
		}
		return finished
	})
	for _, w := range done {
		w.f()
	}
}

// AfterApply calls f on the group's goroutine, after the change that is being applied, if any, has
// been passed to the StateMachine in full. It may be called from any goroutine and does not block.
// f is never called after Close.
func (g *Group) AfterApply(f func()) { g.enqueue(f) }
