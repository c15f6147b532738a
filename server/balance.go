package server

import (
	"math"

	"github.com/leveretmq/leveret/cluster"
)

// startBalancing starts the background work that spreads leaders and replicas. It does nothing on a
// standalone node. startMonitor must have been called.
func (s *Server) startBalancing() {
	if s.clusterNode == nil {
		return
	}
	o, ctx := s.opt.Cluster.Balancing, s.ctx
	s.wg.Go(func() { // exits at shutdown
		s.clusterNode.Rebalance(ctx, cluster.RebalanceOptions{Balancing: o, DiskHeadroom: s.diskHeadroom,
			DiskStalled: func() bool { return s.diskStall() > 0 }})
	})
	if r := o.Reconciliation; r.Enabled {
		s.wg.Go(func() { // exits at shutdown
			s.clusterNode.ReconcileMembership(ctx, r)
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
