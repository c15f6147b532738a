package quorum

import (
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// An idle Raft group is quiesced: the driver does not tick its replicas, so it sends no heartbeats
// and has no election timeout. The session between two nodes is the liveness signal for all their
// groups instead. Ticks matter only for liveness, so quiescence cannot affect Raft's safety.
//
// A follower needs no heartbeat while its node's leaderTracker is connected to its leader and that
// leader's node is reachable. Both conditions end with an event: the leader sends KindLeaderGone
// reliably, and the transport reports a failed node. A leader needs to send none while all its
// reachable followers have its whole log, and its last heartbeat has told them the commit index. A follower that
// misses that heartbeat times out, and its pre-vote makes the leader send heartbeats again. If a
// majority misses it, the group may elect another leader.
//
// Invariant: whatever can end one of these conditions calls withRaft or Node.wake. Both put the
// replica back on the driver's list, and its next tick decides from its state whether it stays.

// quiescence is the state that decides whether a replica gets Raft ticks. replica.mu guards it.
type quiescence struct {
	pendingTicks  int    // ticks not yet given to Raft because r.mu was busy; used only by the driver
	ticking       bool   // the replica is in driverWork.ticking
	quietTicks    int    // ticks of a leader since the last activity
	seenIndex     uint64 // the last log index at that time
	heartbeatsDue int    // ticks on which all followers get a heartbeat; see unquiesce
	wasInSync     bool   // a leader was ready to quiesce at its previous tick
}

const (
	// heartbeatsAfterWakeup is how many heartbeats a leader sends when a follower may have missed it.
	heartbeatsAfterWakeup = 2
	// A leader with a follower that does not respond cannot quiesce. It sends only every tenth
	// heartbeat after 20 s without activity.
	slowAfterTicks  = 40
	slowTickDivisor = 10
)

// maxAnnouncementsPerTick limits the announcements of members that one tick starts. After a node has
// restarted, thousands at once would delay the rounds that clients wait for.
const maxAnnouncementsPerTick = 1000

// With thousands of active groups, heartbeats would be much of a node's work. Healthy leaders then omit
// one tick for each replicasPerOmittedTick replicas, but at most maxOmittedTicks in a row, so that
// heartbeats still arrive within the election timeout.
const (
	replicasPerOmittedTick = 1000
	maxOmittedTicks        = 2
)

// tickBudget is what the replicas share during one tick.
type tickBudget struct {
	omit          bool // healthy leaders omit this tick
	announcements int  // what remains of maxAnnouncementsPerTick
}

// tickReplicas ticks the replicas that are not quiesced. Only the driver calls it.
func (n *Node) tickReplicas() {
	n.mu.Lock()
	ticking := slices.Collect(maps.Keys(n.ticking))
	budget := tickBudget{announcements: maxAnnouncementsPerTick,
		omit: n.omittedTicks < min(len(ticking)/replicasPerOmittedTick, maxOmittedTicks)}
	if n.omittedTicks++; !budget.omit {
		n.omittedTicks = 0
	}
	n.mu.Unlock()
	for _, r := range ticking {
		r.tick(&budget)
	}
}

// setTicking adds the replica to the driver's list or removes it. r.mu must be held.
func (r *replica) setTicking(ticking bool) {
	if r.ticking == ticking {
		return
	}
	r.ticking = ticking
	r.n.mu.Lock()
	defer r.n.mu.Unlock()
	if ticking {
		r.n.ticking[r] = struct{}{}
	} else {
		delete(r.n.ticking, r)
	}
}

// decideTick decides what the current tick does. idle reports that the replica needs no Raft ticks
// until its state changes, and skip that it does not need this one. r.mu must be held.
func (r *replica) decideTick(omit bool) (skip, idle bool) {
	st := r.raw.BasicStatus()
	if st.RaftState != raft.StateLeader {
		r.quietTicks, r.heartbeatsDue, r.wasInSync = 0, 0, false
		idle = st.Lead != raft.None && r.applied == r.last.index && r.isConnectedTo(r.nodeOf[st.Lead])
		return idle, idle
	}
	replicating, inSync := r.followerProgress()
	needsTick := r.heartbeatsDue > 0 || st.LeadTransferee != 0 || !r.reachesMajority()
	busy := needsTick || replicating || r.applied != r.last.index
	changed := r.last.index != r.seenIndex
	if r.quietTicks++; busy || changed {
		r.quietTicks, r.seenIndex = 0, r.last.index
	}
	r.heartbeatsDue = max(r.heartbeatsDue-1, 0)
	// The claims of all nodes prove that their trackers are connected.
	inSync = inSync && !busy && r.lead != nil && r.lead.hasAllClaims.Load()
	idle, r.wasInSync = inSync && r.wasInSync && !changed, inSync
	if inSync { // the first such tick sends the last heartbeat, which carries the commit index
		return idle, idle
	}
	return omit && !needsTick || r.quietTicks > slowAfterTicks && r.quietTicks%slowTickDivisor != 0, false
}

// isConnectedTo reports whether node is reachable and has announced that it leads the queue.
func (r *replica) isConnectedTo(node uint64) bool {
	leader, connected := r.n.Leader(r.id)
	return connected && leader == node && r.n.isReachable(node)
}

// followerProgress reports whether a responsive follower lacks entries, and whether all reachable
// followers have the whole log. r.mu must be held.
func (r *replica) followerProgress() (replicating, inSync bool) {
	inSync = true
	r.raw.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if node := r.nodeOf[id]; id != r.self && r.n.isReachable(node) {
			replicating = replicating || p.RecentActive && p.Match < r.last.index
			inSync = inSync && p.RecentActive && p.State == tracker.StateReplicate && p.Match == r.last.index
		}
	})
	return replicating, inSync
}

// hasPeriodicWork reports whether a check in replica.tick waits for a later tick. r.mu must be held.
func (r *replica) hasPeriodicWork() bool {
	return r.applied != r.last.index || len(r.responses) > 0 || r.mustAnnounce() ||
		r.retained.bytes > idleRetainedBytes ||
		r.restored.pending || r.restored.unanimity.ticks > 0 || r.corruptErr != nil ||
		r.lead != nil && r.lead.requiredMetadataIndex > r.lead.loggedMetadataIndex.Load()
}

// unquiesce makes a leader send heartbeats again. r.mu must be held.
func (r *replica) unquiesce() {
	r.quietTicks, r.heartbeatsDue = 0, heartbeatsAfterWakeup
	r.setTicking(true)
}

// reachesMajority reports whether a majority of the voters is on reachable nodes. r.mu must be held.
func (r *replica) reachesMajority() bool {
	reachable := 0
	for _, id := range r.conf.GetVoters() {
		if id == r.self || r.n.isReachable(r.nodeOf[id]) {
			reachable++
		}
	}
	return 2*reachable > len(r.conf.GetVoters())
}

// WakeReplicas makes all replicas check their state immediately. It must be called when
// Options.MetadataStale has become false, and when Options.IsForgotten has changed.
func (n *Node) WakeReplicas() {
	for _, r := range n.allReplicas() {
		n.wake(r)
	}
}
