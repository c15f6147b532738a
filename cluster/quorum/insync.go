package quorum

import (
	"context"
	"slices"

	"github.com/leveretmq/leveret/cluster/internal/raftutil"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// VoterStatus is a leader's view of the Raft configuration of its queue.
type VoterStatus struct {
	Term   uint64   `json:"Term"`
	Voters []uint64 `json:"Voters"` // the node of each voter
	InSync []uint64 `json:"InSync"` // the nodes of the voters that are reachable and in sync
}

// VoterStatuses returns the voters of the queues that this node leads, by queue ID.
//
// A voter is in sync if it has stored all entries that were committed when the call began. Under
// load every follower trails a little, so the call waits for the reachable ones until ctx is done.
// A fixed number of entries would not work as a measure, because an entry can have any size.
func (n *Node) VoterStatuses(ctx context.Context) map[uint64]VoterStatus {
	all, committed := map[uint64]VoterStatus{}, map[uint64]uint64{}
	pending := n.allReplicas()
	for {
		pending = slices.DeleteFunc(pending, func(r *replica) bool {
			done := true
			delete(all, r.id)
			r.withRaft(func() {
				if !r.isLeader {
					return
				}
				if _, ok := committed[r.id]; !ok {
					committed[r.id] = r.applied
				}
				all[r.id], done = r.voterStatus(committed[r.id])
			})
			return done
		})
		if len(pending) == 0 || ctx.Err() != nil || !n.pause() {
			return all
		}
	}
}

// voterStatus returns the voters, and reports whether all reachable ones have stored the entries up
// to index. r.mu must be held.
func (r *replica) voterStatus(index uint64) (v VoterStatus, done bool) {
	v.Term, done = r.hard.term, true
	r.raw.WithProgress(func(id uint64, kind raft.ProgressType, p tracker.Progress) {
		if kind != raft.ProgressTypePeer {
			return
		}
		node, known := r.nodeOf[id]
		if !known {
			node = unknownNode
		}
		v.Voters = append(v.Voters, node)
		switch {
		case !r.n.isReachable(node) || slices.Contains(r.lost, id):
		case id == r.self || p.RecentActive && p.State == tracker.StateReplicate && p.Match >= index:
			v.InSync = append(v.InSync, node)
		default:
			r.unquiesce() // only the response to a heartbeat can tell
			done = false
		}
	})
	return v, done
}

// unknownNode stands for the node of a voter that the definition does not list and that has sent
// nothing yet.
const unknownNode = 1<<32 - 1

// NotRedundant lists the queues that should tolerate the loss of a replica, but have too few voters according to this
// node's replica.
func (n *Node) NotRedundant() (all []Queue) {
	for _, r := range n.allReplicas() {
		r.mu.Lock()
		voters := r.conf.GetVoters() // empty until a new replica has caught up
		usable := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool {
			return r.leavesFirst(id) || id == r.self && r.stopErr != nil
		})
		lacksVoters := len(voters) > 0 && !raftutil.IsRedundant(voters, usable)
		r.mu.Unlock()
		n.mu.Lock()
		if q := n.queues[r.id]; lacksVoters && q != nil && q.TargetReplicas >= raftutil.MinRedundant {
			all = append(all, *q)
		}
		n.mu.Unlock()
	}
	return all
}
