package quorum

import (
	"errors"
	"slices"
	"strings"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// This file protects the first election after force_boot.
//
// When all nodes are restored from backups of different ages, a majority of a group can lack
// entries that its newest replica has committed. If that majority elected a leader, the newest
// replica would acknowledge the leader's entries without storing them, because Raft never compares
// a committed prefix. Two rules prevent this:
//
//   - After force_boot a replica needs the pre-votes of all voters, so the newest log wins
//     (awaitsVoters).
//   - A replica whose committed entries a leader contradicts stops and is replaced (contradicts).
//
// The second rule does not detect every case, so the first has no time limit while a voter's node
// is down: the operator must start that node or forget it.

const (
	// unanimityTicks (one minute) is the wait for a voter whose node is reachable but whose replica
	// never responds.
	unanimityTicks = 120
	// reportTicks (10 s) is the wait before a warning names the nodes that are down.
	reportTicks = 20
)

// unanimity is the state of the first rule, from a forced start until the replica has caught up
// with a leader.
type unanimity struct {
	ticks   int      // ticks left until a majority suffices again; 0 means that the rule is off
	paused  int      // ticks for which the countdown has waited for a node that is down
	term    uint64   // the term of granted; the leader of a later term changes the logs
	granted []uint64 // voters that granted a pre-vote, so their logs are not newer
	endPos  uint64   // once this position is durable, the replica keeps the leader's log across a restart
}

// restoreStage is a node's state from MarkRestored until FinishRestore.
type restoreStage struct {
	marked bool // the first rule applies to new replicas too, because their queues may be newer than this node's backup
	held   bool // no replica starts
	// discardedPos is that of the last tombstone of FinishRestore. Until it is durable, a crash brings a copy back.
	discardedPos uint64
}

// MarkRestored tells the node that its data may come from a backup. With hold, its replicas wait for FinishRestore. It
// must be called between RestoreReplicas and Start.
func (n *Node) MarkRestored(hold bool) {
	n.mu.Lock()
	n.restore = restoreStage{marked: true, held: hold}
	n.mu.Unlock()
	for _, r := range n.allReplicas() {
		r.mu.Lock()
		r.restored.unanimity = unanimity{ticks: unanimityTicks}
		r.mu.Unlock()
	}
}

// HaveHadLeaders reports whether no replica needs MarkRestored after a restart.
func (n *Node) HaveHadLeaders() bool {
	n.mu.Lock()
	discarded := n.restore.discardedPos < n.log.Durable()
	n.mu.Unlock()
	return discarded && !slices.ContainsFunc(n.allReplicas(), func(r *replica) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		u := &r.restored.unanimity
		return r.stopErr == nil && (r.restored.pending || u.ticks > 0 || u.endPos != 0 && u.endPos >= n.log.Durable())
	})
}

// tickUnanimity counts down the unanimity rule while the group has no leader, and turns the rule
// off once the replica has caught up with a leader. r.mu must be held.
func (r *replica) tickUnanimity() {
	u := &r.restored.unanimity
	if u.ticks == 0 {
		return
	}
	st := r.raw.BasicStatus()
	if st.Lead == raft.None {
		down := r.downVoters()
		if len(down) == 0 {
			u.ticks, u.paused = u.ticks-1, 0
		} else if u.paused++; u.paused == reportTicks {
			r.n.reportAwaited(r.id, down)
		}
		return
	}
	// The leader may fail before this replica has its log. An applied entry of the leader's term
	// proves that the log has arrived.
	if term, err := r.storage.Term(r.applied); err == nil && term == st.GetTerm() {
		*u = unanimity{endPos: r.last.pos}
	}
}

// mayBeNewer reports whether another voter can still contribute its log to an election. r.mu must
// be held.
func (r *replica) mayBeNewer(id uint64) bool { return r.mayReturn(id) && !slices.Contains(r.lost, id) }

// downVoters returns the unreachable nodes whose voters may have a newer log. r.mu must be held.
func (r *replica) downVoters() (nodes []uint64) {
	for _, id := range r.conf.GetVoters() {
		if node, known := r.nodeOf[id]; known && r.mayBeNewer(id) && !r.n.isReachable(node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// reportAwaited logs the nodes that a restored queue waits for.
func (n *Node) reportAwaited(id uint64, nodes []uint64) {
	n.mu.Lock()
	q := n.queues[id]
	n.mu.Unlock()
	if q == nil || n.opts.NodeName == nil {
		return
	}
	var names []string
	for _, node := range nodes {
		names = append(names, n.opts.NodeName(node))
	}
	n.opts.Logger.Warn("queue is down after force_boot, because nodes that may have newer messages are unreachable; start them, or if they are permanently lost, run forget_cluster_node, which gives up those messages and deletes the queues that exist only on those nodes",
		"vhost", q.VHost, "queue", q.Name, "nodes", strings.Join(names, ","))
}

// awaitsVoters reports whether m is a granted pre-vote that must be withheld from Raft, because a
// voter that has not granted one may have a newer log. r.mu must be held.
func (r *replica) awaitsVoters(m *pb.Message) bool {
	u := &r.restored.unanimity
	if u.ticks == 0 || m.GetType() != pb.MsgPreVoteResp || m.GetReject() {
		return false
	}
	if u.term != r.hard.term {
		u.term, u.granted = r.hard.term, nil
	}
	if !slices.Contains(u.granted, m.GetFrom()) {
		u.granted = append(u.granted, m.GetFrom())
	}
	return slices.ContainsFunc(r.conf.GetVoters(), func(id uint64) bool {
		return r.mayBeNewer(id) && !slices.Contains(u.granted, id)
	})
}

var errDiverged = errors.New("the leader lacks entries that this replica has committed, because the other replicas were restored from older data")

// contradicts reports whether a MsgApp proves that the sender's log differs from this replica's
// committed entries. Terms never decrease along a log, so an entry at or before the commit index
// cannot have a higher term than the last committed entry. r.mu must be held.
func (r *replica) contradicts(m *pb.Message) bool {
	commit := r.hard.commit
	if m.GetType() != pb.MsgApp || m.GetIndex() > commit || m.GetTerm() < r.hard.term {
		return false
	}
	term, err := r.storage.Term(commit)
	if err != nil {
		return false
	}
	return m.GetLogTerm() > term || slices.ContainsFunc(m.GetEntries(), func(e *pb.Entry) bool {
		return e.GetIndex() <= commit && e.GetTerm() > term
	})
}
