package quorum

import (
	"cmp"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// An entry commits as soon as the leader and the fastest followers form a majority. The leader
// therefore sends a round immediately only to those followers, which Paxos calls a thrifty quorum.
// The MsgApps for the other followers wait in the transport for at most 5 ms. Those followers then
// store several rounds with one wakeup, one fsync and one response.
//
// Every follower still gets every message, in order, so Raft is unaffected. If a preferred follower
// stalls, another one commits the entry at most 5 ms later and takes its place. The first round after
// each beat goes to all followers immediately, so that a faster one is noticed, and so that a node
// with little traffic delays nothing.

// chooseLazyFollowers sets the followers that get the next round late. A stream has none, because
// its followers serve readers. r.mu must be held.
func (r *replica) chooseLazyFollowers() {
	r.lazyFollowers = r.lazyFollowers[:0]
	needed := len(r.conf.GetVoters()) / 2
	if r.stream != nil || len(r.conf.GetVoters()) < 3 || r.n.sendNextRoundToAll.Swap(false) {
		return
	}
	r.raw.WithProgress(func(id uint64, kind raft.ProgressType, p tracker.Progress) {
		if id != r.self && kind == raft.ProgressTypePeer && p.State == tracker.StateReplicate {
			r.lazyFollowers = append(r.lazyFollowers, id)
		}
	})
	r.n.mu.Lock()
	defer r.n.mu.Unlock()
	lastQuorumAck := func(id uint64) uint64 {
		if p := r.n.peers[r.nodeOf[id]]; p != nil {
			return p.lastQuorumAck
		}
		return 0
	}
	slices.SortFunc(r.lazyFollowers, func(a, b uint64) int { return cmp.Compare(lastQuorumAck(a), lastQuorumAck(b)) })
	r.lazyFollowers = r.lazyFollowers[:max(len(r.lazyFollowers)-needed, 0)]
}

// recordQuorumAck prefers the sender's node if m acknowledges entries that are not committed yet. It
// must be called before Raft gets m. r.mu must be held.
func (r *replica) recordQuorumAck(node uint64, m *pb.Message) {
	if m.GetType() != pb.MsgAppResp || m.GetReject() || m.GetIndex() <= r.hard.commit {
		return
	}
	r.n.mu.Lock()
	defer r.n.mu.Unlock()
	if p := r.n.peers[node]; p != nil {
		r.n.quorumAcks++
		p.lastQuorumAck = r.n.quorumAcks
	}
}

// isLazy reports whether m may wait in the transport. r.mu must be held.
func (r *replica) isLazy(m *pb.Message) bool {
	return m.GetType() == pb.MsgApp && slices.Contains(r.lazyFollowers, m.GetTo())
}
