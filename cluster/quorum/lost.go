package quorum

import (
	"errors"
	"maps"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
	"go.etcd.io/raft/v3"
)

// A replica that has lost data must not take part in Raft again, because it may have forgotten a
// vote or an entry that it acknowledged. Its node has it replaced by a replica with a new ID, which
// starts empty and gets a snapshot from the leader.

// errLost is the stopErr of a replica whose node has lost data.
var errLost = errors.New("the replica's node has lost data")

// LostReplicas returns the IDs of this node's replicas that should be replaced, by queue ID. It
// omits queues that have no leader on another node, because the local data may be all that is left
// of them.
func (n *Node) LostReplicas() map[uint64]uint64 {
	lost := map[uint64]uint64{}
	n.mu.Lock()
	damaged := slices.DeleteFunc(slices.Collect(maps.Keys(n.damaged)), func(r *replica) bool {
		return n.replicas[r.id] != r
	})
	n.mu.Unlock()
	for _, r := range damaged {
		r.mu.Lock()
		replace := (r.stopErr != nil && !errors.Is(r.stopErr, errDeleted) ||
			r.corruptErr != nil && !r.isNeeded()) && slices.Contains(r.wanted, r.self)
		r.mu.Unlock()
		if leader, hasLeader := n.Leader(r.id); replace && hasLeader && leader != n.opts.NodeID {
			lost[r.id] = r.self
		}
	}
	return lost
}

// noteDamaged makes LostReplicas check a replica that has stopped or is corrupt. r.mu must be held.
func (n *Node) noteDamaged(r *replica) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.damaged[r] = struct{}{}
}

// MarkResynchronized reports that this node has current definitions again after a data loss. Until
// then it could not know whether a queue has gained replicas. A replica that is still the only one
// of its queue now continues with its remaining data, because no other node can have more.
func (n *Node) MarkResynchronized() {
	n.mu.Lock()
	needsOrphans := len(n.orphaned) > 0
	n.mu.Unlock()
	if !needsOrphans {
		n.log.Unfreeze()
	}
	for _, r := range n.allReplicas() {
		n.mu.Lock()
		q := n.queues[r.id]
		n.mu.Unlock()
		if q == nil || len(q.Replicas) != 1 || q.Replicas[0].ID != r.self {
			continue
		}
		r.mu.Lock()
		if r.stopErr == errLost {
			r.stopErr = nil
		}
		r.restored.pending = true
		r.setTicking(true)
		r.mu.Unlock()
		n.startReplica(q)
	}
}

// awaitsRestart reports whether a queue must have no replica on this node until the node restarts. That
// applies if the node had lost the queue's definition, and has the only replica: its records are then
// orphans, which only a replay recovers, and an empty replica would write a second history over them.
// A trailer, which has index 0, is written only after the definition is stored, so a crash orphans none.
func (n *Node) awaitsRestart(q *Queue) bool {
	found := len(q.Replicas) == 1 && n.log.IsOrphan(q.ID, 0)
	n.mu.Lock()
	known := n.orphaned[q.ID] // the definition may have gained replicas since
	if found {
		n.orphaned[q.ID] = true
	}
	n.mu.Unlock()
	if found && !known {
		n.opts.Logger.Error("queue is unavailable, because its definition was missing at startup; "+
			"restart this node to recover its messages; until then the message store frees no disk space",
			"vhost", q.VHost, "queue", q.Name)
	}
	return found || known
}

// isNeeded reports whether a voter is unreachable, so that the group might have no quorum without
// this replica. r.mu must be held.
func (r *replica) isNeeded() bool {
	return slices.ContainsFunc(r.conf.GetVoters(), func(id uint64) bool { return !r.n.isReachable(r.nodeOf[id]) })
}

// markCorrupt records that a message of this replica is unreadable. The other replicas have the
// message, so this one transfers leadership and is reported by LostReplicas. Until it can be
// replaced it keeps voting, and the queue may have to continue without the message.
func (r *replica) markCorrupt(err error) {
	r.withRaft(func() {
		if r.stream != nil {
			r.stream.markCorrupt(err)
		} else if r.corruptErr == nil {
			r.corruptErr = err
			r.n.noteDamaged(r)
			r.n.opts.Logger.Error("queue replica has a corrupt message; the replica will be replaced when all other replicas are reachable", "queue", r.id, "err", err)
		}
		r.stepDownIfCorrupt()
	})
}

// maxCorruptStepDowns limits how often a corrupt replica gives up leadership. If the transferee is
// corrupt too, it transfers leadership back, and without a limit the queue would never be
// available.
const maxCorruptStepDowns = 3

// stepDownIfCorrupt transfers leadership away from a corrupt replica. r.mu must be held.
func (r *replica) stepDownIfCorrupt() {
	if r.corruptErr != nil && r.corruptStepDowns < maxCorruptStepDowns &&
		r.raw.BasicStatus().RaftState == raft.StateLeader {
		r.transferLeadership()
	}
}

// checkReadError returns err, and schedules markCorrupt if err reports corruption. The caller may
// hold any lock.
func (r *replica) checkReadError(err error) error {
	if stream.IsCorrupt(err) {
		r.n.tasks.add(func() { r.markCorrupt(err) })
	}
	return err
}
