package quorum

import (
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// The only replica of a queue continues with the data of a restored disk (MarkResynchronized). The
// backup may predate the queue's move to this node. The replica is then empty or a learner, or its
// configuration includes replicas that no longer exist, and it would wait for them forever.

// restoredTimeoutTicks is how long such a replica waits for a leader before it makes itself the
// only voter. While the cluster has nodes of protocol 1, a replica that the definition no longer
// lists may still be the leader, with newer data.
const restoredTimeoutTicks = 2 * electionTicks

// restoration is the state of a restored replica until its group has a leader.
type restoration struct {
	pending    bool // it is the only replica; see MarkResynchronized
	leaderless int  // ticks without a reachable leader on another node
	unanimity  unanimity
}

// tickRestored makes a restored only replica the sole voter, without consensus, after
// restoredTimeoutTicks without a leader. It is called on each tick. r.mu must be held.
func (r *replica) tickRestored() {
	if !r.restored.pending {
		return
	}
	alone := &pb.ConfState{Voters: []uint64{r.self}}
	if len(r.leaving) > 0 || !slices.Equal(r.wanted, alone.Voters) || r.lead != nil && sameMembers(r.conf, alone) {
		r.restored = restoration{}
		return
	}
	st := r.raw.BasicStatus()
	if st.Lead != raft.None && st.Lead != r.self && r.n.isReachable(r.nodeOf[st.Lead]) {
		r.restored.leaderless = 0
		return
	}
	if r.restored.leaderless++; r.restored.leaderless < restoredTimeoutTicks || sameMembers(r.conf, alone) {
		return
	}
	r.logRestored()
	if r.applied == 0 {
		r.bootstrap(alone)
		return // Raft campaigns when the snapshot is durable and the election timeout has passed
	}
	r.changeMember(pb.ConfChangeAddNode, r.self)
	for _, id := range slices.Concat(r.conf.GetVoters(), r.conf.GetLearners()) {
		if id != r.self {
			r.changeMember(pb.ConfChangeRemoveNode, id)
		}
	}
	r.writeState()
}

// logRestored tells the operator which queue lacks messages. r.mu must be held.
func (r *replica) logRestored() {
	r.n.mu.Lock()
	q := r.n.queues[r.id]
	r.n.mu.Unlock()
	if q != nil {
		r.n.opts.Logger.Warn("this node's data predates the move of a queue or a change of its replicas; the queue "+
			"continues with only the messages on this node, and a backup of a former node may have the others",
			"vhost", q.VHost, "queue", q.Name, "messages", r.state.liveMessages())
	}
}

// bootstrap gives a replica that never received a snapshot one of its own, with the messages that
// it had copied so far. Replicas that are added later learn the members only from a snapshot, so
// the log must not begin at index 1. r.mu must be held.
func (r *replica) bootstrap(conf *pb.ConfState) {
	sm := snapshotManifest{index: originIndex, term: 1, ranges: r.state.ranges(), watermarks: r.state.watermarks}
	for _, s := range sm.ranges {
		sm.advance(&op{kind: opStore, x: s.to})
	}
	snapshot := snapshotAt(sm.index, sm.term, conf)
	snapshot.Data = sm.append(nil)
	// Step cannot fail for this message.
	_ = r.raw.Step(&pb.Message{Type: pb.MsgSnap.Enum(), From: &r.self, To: &r.self,
		Term: new(r.hard.term + 1), Snapshot: snapshot})
	r.processReady()
}
