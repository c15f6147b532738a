package metalog

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

const (
	// minFailedElection is a little less than the shortest election timeout. Early elections follow each other sooner.
	minFailedElection = 2 * time.Second
	// A leader counts as slow if it needs minSlowApply for an entry, and minSpeedup times as long as the others.
	minSlowApply = time.Second
	minSpeedup   = 4
)

// noteElection extends the election timeout if the hard state of m ends an election that has timed out, because a voter
// may need longer than the timeout to store its vote. Only a term in which this node has voted counts, and so none of
// those that a forced start skips. The time without a leader would not tell them apart.
func (g *Group) noteElection(m *pb.Message) {
	if m.Term == nil || g.leader != 0 {
		return
	}
	if m.GetTerm() > g.hardState.GetTerm() {
		if !g.votedAt.IsZero() && time.Since(g.votedAt) >= minFailedElection {
			g.slowdown = min(g.slowdown+1, maxSlowdown)
		}
		g.votedAt = time.Time{}
	}
	if m.GetVote() != 0 && g.votedAt.IsZero() {
		g.votedAt = time.Now()
	}
}

// diskProbe follows one of the leader's entries until the leader has applied it, which waits for its own fsync.
type diskProbe struct {
	index                   uint64
	appendedAt, committedAt time.Time
}

// maybeLeaveSlowDisk transfers leadership if the other voters commit much faster than this leader stores. The leader
// must apply each grant of the write lock before it can propose the next, so its disk would limit all nodes.
func (g *Group) maybeLeaveSlowDisk() {
	if g.leader != g.opt.ID {
		return
	}
	p, now := &g.ownDisk, time.Now()
	if p.index <= g.applied {
		last, _ := g.log.LastIndex()
		*p = diskProbe{index: last, appendedAt: now}
	}
	if p.index <= g.applied || p.index > g.hardState.GetCommit() {
		return
	}
	if p.committedAt.IsZero() {
		p.committedAt = now
	}
	own, others := now.Sub(p.appendedAt), p.committedAt.Sub(p.appendedAt)
	if own >= minSlowApply && own >= minSpeedup*others || own-others >= maxContendedHold {
		p.appendedAt, p.committedAt = now, now // the transfer may fail
		g.transferLeadership()
	}
}
