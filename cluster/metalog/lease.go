package metalog

import (
	"math"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// A node that is partitioned does not learn of changes, and the others stop waiting for it. The read
// lease makes it notice first. Each status carries the sender's clock, and echoes the last clock that it
// has received. An echo renews the lease from the echoed time, once this node has applied as much as
// the peer had. Delayed frames therefore renew nothing, and no two clocks are compared.

// leaseDuration is shorter than appliedWaitTimeout. Together with the interval of the status frames, it is
// also shorter than the silence after which the transport reports a node as unreachable.
const leaseDuration = 1700 * time.Millisecond

// peerLease is what one peer contributes to this node's lease. Times are those of Group.clock.
type peerLease struct {
	until time.Duration
	// nextUntil replaces until when this node has applied nextIndex. It is 0 if no renewal waits.
	nextUntil time.Duration
	nextIndex uint64
}

// clock returns a positive monotonic time.
func (g *Group) clock() time.Duration { return time.Since(g.openedAt) + 1 }

// HasLease reports whether this node has every change for which WaitApplied has returned on the majority
// side of a network partition. It takes no lock.
func (g *Group) HasLease() bool { return g.clock() < time.Duration(g.leaseUntil.Load()) }

// HasAllChanges is HasLease, but needs no lease on one of two voters, without which nothing commits. It takes no lock.
func (g *Group) HasAllChanges() bool { return g.indispensable.Load() || g.HasLease() }

// isIndispensable reports whether every majority includes this node, and the node has applied every change that may be
// committed. The result must be published before the node acknowledges an entry or announces a commit.
func (g *Group) isIndispensable() bool {
	if g.leader == g.opt.ID {
		g.ledTerm = g.hardState.GetTerm()
	}
	if g.err != nil || len(g.conf.GetVoters()) > 2 || !g.isVoter() {
		return false
	}
	// The other voter may have committed entries of the log's tail without telling this node.
	applied := max(g.applied, g.opt.Applied)
	last, err := g.log.LastIndex()
	if err != nil || last <= applied {
		return err == nil
	}
	tail, err := g.log.Entries(applied+1, last+1, math.MaxUint64)
	if err != nil {
		return false
	}
	if tail[len(tail)-1].GetTerm() == g.ledTerm { // a later leader would have added an entry before it committed any
		return g.hardState.GetCommit() <= applied
	}
	return !slices.ContainsFunc(tail, isChange)
}

// isChange reports whether an entry may change the definitions or the voters.
func isChange(raw *pb.Entry) bool {
	if raw.GetType() != pb.EntryNormal {
		return true
	}
	e, err := decodeEntry(raw.GetData())
	return len(raw.GetData()) > 0 && (err != nil || e.kind != entryGrant)
}

// noteEcho starts a renewal with the status that p has just sent.
func (g *Group) noteEcho(p *peer) {
	// A waiting renewal keeps its index, or a node that is always slightly behind would complete none.
	if l := &p.lease; p.echo > 0 && p.echo <= g.clock() &&
		(l.nextUntil == 0 || p.applied <= max(l.nextIndex, g.applied)) {
		l.nextUntil, l.nextIndex = p.echo+leaseDuration, p.applied
	}
}

// updateLease publishes the time until which a majority of the voters supports the lease.
func (g *Group) updateLease() {
	g.indispensable.Store(g.isIndispensable())
	ends := make([]time.Duration, 0, 8)
	for _, id := range g.conf.GetVoters() {
		end := time.Duration(0)
		if p := g.peers[id]; id == g.opt.ID {
			end = math.MaxInt64
		} else if p != nil {
			if l := &p.lease; l.nextUntil > 0 && l.nextIndex <= g.applied {
				l.until, l.nextUntil = max(l.until, l.nextUntil), 0
			}
			end = p.lease.until
		}
		ends = append(ends, end)
	}
	if slices.Sort(ends); len(ends) > 0 {
		g.leaseUntil.Store(int64(ends[(len(ends)-1)/2]))
	}
}
