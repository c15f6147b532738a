package broker

import (
	"context"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
)

// Survey is what the running nodes report about their Raft groups.
type Survey struct {
	Queues map[uint64]VoterStatus // by queue id; omits queues that have no leader, or one in Legacy
	Legacy []uint64               // running nodes of protocol 1, which cannot report
	// MetadataCritical is true if the metadata Raft group would lack an in-sync majority without
	// this node.
	MetadataCritical bool
}

// VoterStatus is a leader's view of the Raft configuration of its queue.
type VoterStatus struct {
	Term   uint64   `json:"Term"`
	Voters []uint64 `json:"Voters"` // the node of each voter
	InSync []uint64 `json:"InSync"` // the nodes of the voters that are reachable and in sync
}

// QuorumCritical returns the queues that would lose their quorum if this node stopped, and whether
// the metadata Raft group would. It omits queues that are meant to be on this node only. It asks
// the leaders, which takes a few seconds at most.
func (b *Broker) QuorumCritical(ctx context.Context) (queues []QueueRef, metadata bool) {
	if b.opt.Cluster == nil {
		return nil, false
	}
	s, self := b.opt.Cluster.Survey(ctx), b.opt.Cluster.NodeID()
	queues = b.filterReplicated(func(q *queueRef) bool {
		v := b.Replicas.voterStatus(q.def, &s)
		if !slices.Contains(v.Voters, self) || len(v.Voters) == 1 && len(q.def.Replicas) == 1 &&
			!b.Placer.wantsMirrors(q) {
			return false
		}
		others := slices.DeleteFunc(slices.Clone(v.InSync), func(node uint64) bool { return node == self })
		return len(others) <= len(v.Voters)/2
	})
	b.mu.RLock()
	defer b.mu.RUnlock()
	for _, v := range b.vhosts {
		for _, q := range v.queues {
			if q.def.Unreplicated() && q.def.Home == self && b.Placer.wantsMirrors(q) {
				queues = append(queues, QueueRef{b, q})
			}
		}
	}
	return queues, s.MetadataCritical
}

// wantsMirrors reports whether a policy gives a classic queue more than one replica. mu must be
// held.
func (pl *Placer) wantsMirrors(q *queueRef) bool {
	p := pl.placement(q.def, q.applied)
	return p.Exact && p.Replicas > 1
}

// voterStatus returns the leader's report on a queue. Without a report, this node's replica
// supplies the voters, and none counts as in sync unless the leader is too old to report.
func (rp *Replicas) voterStatus(q *meta.Queue, s *Survey) VoterStatus {
	v, ok := s.Queues[q.ID]
	if ok {
		return v
	}
	v.Voters = rp.opt.Cluster.Voters(q.ID)
	if leader, led := rp.opt.Cluster.Leader(q); led && slices.Contains(s.Legacy, leader) {
		v.InSync = slices.DeleteFunc(slices.Clone(v.Voters), func(node uint64) bool {
			return rp.opt.Cluster.IsHomeDown(&meta.Queue{Home: node})
		})
	}
	return v
}
