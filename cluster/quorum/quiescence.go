package quorum

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// quiescence slows down the Raft clock of an idle group. Otherwise a thousand idle queues would
// keep a node busy with heartbeats. Failover does not suffer, because a failed node is detected
// through its connection and not by the election timeout.
type quiescence struct {
	pendingTicks int    // ticks not yet given to Raft because r.mu was busy; used only by the driver
	quietTicks   int    // ticks since the last activity
	seenIndex    uint64 // the last log index at that time
}

const (
	quiesceAfterTicks   = 20 // 10 s without activity
	quiescedTickDivisor = 10 // a quiesced replica passes every tenth tick to Raft
)

// skipTick reports whether the current tick should be withheld from Raft. A leader quiesces later
// than its followers, which would otherwise miss its heartbeats. r.mu must be held.
func (r *replica) skipTick() bool {
	if r.raw == nil {
		return true
	}
	st := r.raw.BasicStatus()
	if r.last.index != r.seenIndex || st.Lead == 0 || st.LeadTransferee != 0 || r.isLeader && r.isReplicating() {
		r.quietTicks, r.seenIndex = 0, r.last.index
		return false
	}
	r.quietTicks++
	return r.quietTicks%quiescedTickDivisor != 0 &&
		(r.quietTicks > 2*quiesceAfterTicks || r.quietTicks > quiesceAfterTicks && !r.isLeader)
}

// isReplicating reports whether a responsive follower lacks entries. That follower's clock speeds
// up when the entries arrive, however late, and it would then miss the heartbeats of a quiesced
// leader. r.mu must be held.
func (r *replica) isReplicating() (yes bool) {
	r.raw.WithProgress(func(_ uint64, _ raft.ProgressType, p tracker.Progress) {
		yes = yes || p.RecentActive && p.Match < r.last.index
	})
	return yes
}

// unquiesce returns the clock to full speed. It is called when a node asks for the leader, a query
// that reaches all replicas.
func (r *replica) unquiesce() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.quietTicks = 0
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
