package server

import (
	"math"
	"time"

	"github.com/leveretmq/leveret/cluster"
)

// Balancing configures how a cluster spreads its queues across its nodes. With the zero value, the
// cluster rebalances queue leaders automatically. Use the same values on all nodes.
type Balancing struct {
	// DisableLeaderRebalancing turns automatic leader rebalancing off. If it is set on any node, it
	// applies to the whole cluster. It corresponds to queue_leader_rebalancing = false.
	DisableLeaderRebalancing bool
	// LeaderRebalancingDelay is how long all nodes must have been healthy before leaders move. 0
	// means 30 s, and the minimum is 2 s.
	LeaderRebalancingDelay time.Duration
	// TargetClusterSize is the expected number of nodes, as in
	// cluster_formation.target_cluster_size_hint. If a new cluster has queues in Options.Definitions,
	// Start waits until that many nodes are running, or none has started for 30 s. 0 means unknown.
	TargetClusterSize int
	// Reconciliation configures continuous membership reconciliation.
	Reconciliation Reconciliation
}

// Reconciliation holds the quorum_queue.continuous_membership_reconciliation settings, with which
// quorum queues grow to a target number of replicas, also after an operator has removed some.
type Reconciliation struct {
	Enabled bool
	// TargetGroupSize applies to all quorum queues, unless an argument or policy asks for more.
	TargetGroupSize int
	// Interval is the time between two runs. 0 means one hour.
	Interval time.Duration
	// TriggerInterval is the time until the next run after a node has started or stopped, a quorum
	// queue was declared, or a policy has changed a target size. 0 means 10 s.
	TriggerInterval time.Duration
}

// startBalancing starts the background work that spreads leaders and replicas. It does nothing on a
// standalone node. startMonitor must have been called.
func (s *Server) startBalancing() {
	if s.clusterNode == nil {
		return
	}
	o, ctx := s.opt.Cluster.Balancing, s.ctx
	s.wg.Go(func() { // exits at shutdown
		s.clusterNode.Rebalance(ctx, cluster.RebalanceOptions{Disabled: o.DisableLeaderRebalancing,
			Delay: o.LeaderRebalancingDelay, DiskHeadroom: s.diskHeadroom,
			DiskStalled: func() bool { return s.diskStall() > 0 }})
	})
	if r := o.Reconciliation; r.Enabled {
		s.wg.Go(func() { // exits at shutdown
			s.clusterNode.ReconcileMembership(ctx, cluster.MembershipOptions{TargetGroupSize: r.TargetGroupSize,
				Interval: r.Interval, TriggerInterval: r.TriggerInterval})
		})
	}
}

// diskHeadroom returns how many bytes the node can store before its disk alarm is raised. Like the
// alarm, it assumes that there is enough space if the free space is unknown.
func (s *Server) diskHeadroom() int64 {
	free, err := s.monitor.diskFree()
	if err != nil {
		return math.MaxInt64
	}
	return free - s.monitor.watermarks().DiskFree
}

// startReplication lets existing queues get their default replicas. It does nothing on a standalone node.
// startMonitor must have been called.
func (s *Server) startReplication() {
	if s.clusterNode != nil {
		s.clusterNode.ReplicateByDefault(s.room)
	}
}

// room returns what the node can take before it is halfway to an alarm. For the disk, only the node's own messages
// count as used, or a disk that other programs have half filled would never take a replica.
func (s *Server) room() cluster.Room {
	stored := s.log.Stats().Live + s.stores.Bytes()
	r := cluster.Room{Disk: (s.diskHeadroom() - stored) / 2, Memory: math.MaxInt64, Stalled: s.diskStall() > 0}
	if limit := s.monitor.watermarks().Memory; limit > 0 {
		r.Memory = limit/2 - s.monitor.memoryUsed()
	}
	return r
}
