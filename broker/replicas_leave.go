package broker

import (
	"context"
	"slices"

	"github.com/leveretmq/leveret/broker/feature"
	"github.com/leveretmq/leveret/broker/meta"
)

// A replica stays in the definition of its queue, marked as leaving, until its Raft group has
// committed its removal. Until then the group may need its vote or its messages.

// remainingReplicas returns the replicas that the queue will have once all pending removals are
// complete.
func remainingReplicas(rs []meta.Replica) []meta.Replica {
	return slices.DeleteFunc(slices.Clone(rs), func(r meta.Replica) bool { return r.Leaving && !r.Replace })
}

// cancelRemoval cancels the removal of a replica. A lost replica cannot return, so it is replaced
// instead.
func cancelRemoval(r meta.Replica) meta.Replica {
	r.Leaving = r.Leaving && r.Lost
	r.Replace = r.Leaving
	return r
}

// startRemoval starts the removal of rs[at], and returns the changed slice. Nodes of protocol 1
// cannot read the Leaving flag, so while the cluster has such a node, the replica is dropped from
// the definition immediately.
func (rp *Replicas) startRemoval(rs []meta.Replica, at int) []meta.Replica {
	if rp.features.Supports(feature.LeavingReplicas) {
		rs[at].Leaving, rs[at].Replace = true, false
		return rs
	}
	return slices.Delete(rs, at, at+1)
}

// replacementReplica returns the empty replica that replaces r on the same node. It has no id yet.
func replacementReplica(r meta.Replica) meta.Replica {
	return meta.Replica{Node: r.Node, Added: true, SetByOperator: r.SetByOperator}
}

// ReplaceReplicas replaces corrupt replicas with empty ones on the same nodes. lost maps queue ids
// to replica ids. The old replica stays listed until it is removed, because in a group of two, the
// other replica must know that it is lost in order to continue alone.
func (rp *Replicas) ReplaceReplicas(ctx context.Context, lost map[uint64]uint64) error {
	return rp.updates.administer(ctx, func() (cs []meta.Change, err error) {
		for queue, id := range lost {
			r := rp.replicas[queue]
			if r == nil || isAfterCancelledMove(r.ref.def.Replicas) { // the leader that the caller saw was given up
				continue
			}
			replicas := slices.Clone(r.ref.def.Replicas)
			for i := range replicas {
				switch one := &replicas[i]; {
				case one.ID != id || one.Leaving:
				case rp.features.Supports(feature.LeavingReplicas):
					one.Lost, one.Leaving, one.Replace = true, true, !one.Moving
				default:
					*one = replacementReplica(*one)
				}
			}
			cs = append(append(cs, rp.assignReplicaIDs(replicas)...), rp.set(r.ref, replicas)...)
		}
		return cs, nil
	})
}

// CompleteRemovals drops leaving replicas from the definitions after their groups have committed
// their removal. removed maps queue ids to replica ids.
func (rp *Replicas) CompleteRemovals(ctx context.Context, removed map[uint64][]uint64) error {
	return rp.updates.administer(ctx, func() (cs []meta.Change, err error) {
		for queue, ids := range removed {
			r := rp.replicas[queue]
			if r == nil {
				continue
			}
			var replicas []meta.Replica
			for _, one := range r.ref.def.Replicas {
				switch {
				case !one.Leaving || !slices.Contains(ids, one.ID):
					replicas = append(replicas, one)
				case one.Replace:
					replicas = append(replicas, replacementReplica(one))
				}
			}
			rp.logCompletedMove(r.ref.def, replicas)
			cs = append(append(cs, rp.assignReplicaIDs(replicas)...), rp.set(r.ref, replicas)...)
		}
		return cs, nil
	})
}

// PlaceReplicas moves the replicas of a queue to the nodes that plan returns; no nodes means no
// change. plan is called with the topology locked, so that it cannot undo a concurrent command. It
// must not call the broker.
func (rp *Replicas) PlaceReplicas(
	ctx context.Context, id uint64, plan func(*meta.Queue, Placement) (nodes []uint64),
) error {
	return rp.updates.administer(ctx, func() ([]meta.Change, error) {
		r := rp.replicas[id]
		if r == nil {
			return nil, queueNotOnNode()
		}
		if rp.isMoveInProgress(r.ref.def) {
			return nil, nil
		}
		nodes := plan(r.ref.def, rp.placer.placement(r.ref.def, r.ref.applied))
		if len(nodes) == 0 {
			return nil, nil
		}
		replicas := rp.moveReplicas(r.ref.def.Replicas, nodes)
		cs := rp.assignReplicaIDs(replicas)
		return append(cs, rp.set(r.ref, replicas)...), nil
	})
}

// moveReplicas returns the replica list that moves a queue from the replicas in before to the given
// nodes. mu must be held.
func (rp *Replicas) moveReplicas(before []meta.Replica, nodes []uint64) []meta.Replica {
	replicas := slices.Clone(before)
	for i, r := range slices.Backward(before) {
		switch node := rp.meta.Nodes[r.Node]; {
		case slices.Contains(nodes, r.Node):
			replicas[i] = cancelRemoval(r)
		case node == nil || node.Forgotten:
			replicas = slices.Delete(replicas, i, i+1)
		default:
			replicas = rp.startRemoval(replicas, i)
		}
	}
	for _, node := range nodes {
		if replicaIndex(replicas, node) < 0 {
			replicas = append(replicas, meta.Replica{Node: node, Added: true})
		}
	}
	// If a forgotten node has no substitute, the size that an operator chose no longer applies.
	// Otherwise the queue would keep the reduced size when more nodes join.
	setByOperator := isSetByOperator(before) && len(nodes) >= len(remainingReplicas(before))
	for i := range replicas {
		replicas[i].SetByOperator = setByOperator
		replicas[i].Moving, replicas[i].MoveTo = false, 0 // see isMoveInProgress
	}
	return replicas
}
