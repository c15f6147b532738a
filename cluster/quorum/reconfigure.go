package quorum

import (
	"maps"
	"math"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// A replica leaves its queue in three steps:
//
//  1. The definition marks it as Leaving. It still runs and votes, even after its node restarts.
//  2. The leader commits its removal from the Raft configuration and reports it in Removals.
//  3. The definition drops it. The replica asks the leader for confirmation and deletes its data.
//
// A stored or restored definition can also lack a replica that its group still counts. A replica
// therefore keeps running when the definition does not list it, until a leader confirms that the
// group has removed it.

// reconfigureAll advances the groups whose Raft configuration differs from their definition. The
// driver calls it on every beat, so a membership change does not wait for a tick.
func (n *Node) reconfigureAll() {
	n.mu.Lock()
	all := maps.Clone(n.reconfiguring)
	n.mu.Unlock()
	for id, beats := range all {
		n.mu.Lock()
		q, r := n.queues[id], n.replicas[id]
		n.reconfiguring[id]++
		n.mu.Unlock()
		onTick := beats%beatsPerTick == 0
		if beats >= maxFastAttempts && !onTick { // the change is waiting for a node or a long catch-up
			continue
		}
		if q == nil || r == nil || r.advanceMembership(q, onTick) {
			n.mu.Lock()
			if n.reconfiguring[id] > 0 { // otherwise the definition has changed again in the meantime
				delete(n.reconfiguring, id)
			}
			n.mu.Unlock()
		}
	}
}

// Reconfiguring returns the queues whose local replica has other members than its definition.
func (n *Node) Reconfiguring() (all []Queue) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for id := range n.reconfiguring {
		if q := n.queues[id]; q != nil && n.replicas[id] != nil {
			all = append(all, *q)
		}
	}
	return all
}

// advanceMembership takes the next step toward the members in q, and reports whether nothing is
// left to do. r.mu must not be held.
func (r *replica) advanceMembership(q *Queue, onTick bool) (done bool) {
	listed := q.lists(r.self)
	if r.isStopped() {
		if !listed { // a stopped replica cannot ask, and the group cannot use its vote
			r.n.handleRemoved(r.id, r.self)
		}
		return listed
	}
	r.withRaft(func() {
		if done = r.matchesDefinition(); done {
			return
		}
		r.unquiesce() // the leader retries a snapshot only after a heartbeat
		if !listed && onTick {
			r.askWhetherRemoved(q)
		}
		r.reconcileMembers()
		if len(r.removedReplicas()) > 0 {
			select {
			case r.n.removals <- struct{}{}:
			default:
			}
		}
	})
	return done
}

// matchesDefinition reports whether the voters are exactly the wanted replicas, and no replica is a
// learner or leaving. r.mu must be held.
func (r *replica) matchesDefinition() bool {
	voters := r.conf.GetVoters()
	return len(r.leaving)+len(r.conf.GetLearners()) == 0 && len(voters) == len(r.wanted) &&
		slices.Contains(voters, r.self) &&
		!slices.ContainsFunc(r.wanted, func(id uint64) bool { return !slices.Contains(voters, id) })
}

// askWhetherRemoved sends the listed replicas a message that Raft ignores, because no leader has
// term 1. A leader responds with KindRemoved if the sender is not a member. Every other receiver
// learns the sender's node, which the definition no longer names. r.mu must be held.
func (r *replica) askWhetherRemoved(q *Queue) {
	for _, other := range q.Replicas {
		if other.Node != r.n.opts.NodeID {
			r.n.sendRaftMessage(r, &pb.Message{Type: pb.MsgAppResp.Enum(), From: &r.self,
				To: &other.ID, Term: new(uint64(1))})
		}
	}
}

// removedReplicas returns the leaving replicas that are out of the Raft configuration. Only a
// leader with no pending membership change can tell. r.mu must be held.
func (r *replica) removedReplicas() []uint64 {
	if !r.isLeader || r.pendingConfIndex > r.applied || !r.membersDurable() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.leaving), r.isMember)
}

// Removals returns, by queue ID, the IDs of the leaving replicas whose removal is committed in a
// group that this node leads. The caller drops them from the definitions.
func (n *Node) Removals() map[uint64][]uint64 {
	n.mu.Lock()
	ids := slices.Collect(maps.Keys(n.reconfiguring))
	n.mu.Unlock()
	all := map[uint64][]uint64{}
	for _, id := range ids {
		if r := n.replica(id); r != nil {
			r.withRaft(func() {
				if removed := r.removedReplicas(); len(removed) > 0 {
					all[id] = removed
				}
			})
		}
	}
	return all
}

// RemovalsReady returns a channel that receives a value when Removals has something to return.
func (n *Node) RemovalsReady() <-chan struct{} { return n.removals }

// lists reports whether the definition has a replica, whether it is leaving or not.
func (q *Queue) lists(id uint64) bool {
	return slices.ContainsFunc(q.Replicas, func(r Replica) bool { return r.ID == id })
}

// ownReplica returns the replica of a queue that this node must run. rec is the queue's recovery
// during startup, and otherwise nil.
func (n *Node) ownReplica(q *Queue, rec *recovery) (own Replica, ok bool) {
	if i := slices.IndexFunc(q.Replicas, func(r Replica) bool { return r.Node == n.opts.NodeID }); i >= 0 {
		return q.Replicas[i], true
	}
	if rec != nil && rec.trailerPos != 0 { // the group may still count this replica as a voter
		return Replica{Node: n.opts.NodeID, ID: rec.trailer.replica}, true
	}
	return Replica{}, false
}

// deferToLastVoter makes a removed replica grant a vote request from the only remaining voter,
// regardless of their logs. That voter may have crashed before it recorded the commit of the
// removal, and so may still need this vote. It may also have sent this replica an entry that it had
// not fsynced itself. Raft would then refuse the vote, and a removed replica never campaigns, so
// the group would have no leader. Granting the vote is safe, because no entry is committed without
// the only voter. r.mu must be held.
func (r *replica) deferToLastVoter(m *pb.Message) {
	if kind := m.GetType(); kind != pb.MsgPreVote && kind != pb.MsgVote {
		return
	}
	if voters := r.conf.GetVoters(); len(voters) == 1 && voters[0] == m.GetFrom() && !r.isMember(r.self) {
		m.LogTerm = new(uint64(math.MaxUint64))
	}
}
