package cluster

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/balance"
	"github.com/leveretmq/leveret/internal/clocks"
)

// This file implements RabbitMQ's continuous membership reconciliation. Without it, reconcile.go
// already keeps each queue at its configured size and replaces the replicas on forgotten nodes. With
// it, quorum queues also grow to a target size for the whole cluster, and grow back after an
// operator has removed replicas.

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

// membershipSchedule decides when reconciliation runs. The triggers are RabbitMQ's: a node comes up
// or goes down, a quorum queue is declared, or a policy changes a target size. Removing a replica is
// not a trigger, so an operator has until the next run to stop a node after shrink.
type membershipSchedule struct {
	opt     Reconciliation
	due     time.Time
	running []uint64       // sorted node IDs, at the last check
	targets map[uint64]int // by queue ID, at the last check
}

// isDue notes the triggers since the last call, and reports whether a run is due. A further trigger
// does not postpone a run, so a steady stream of declarations cannot prevent it.
func (s *membershipSchedule) isDue(now time.Time, running []uint64, targets map[uint64]int) bool {
	triggered := !slices.Equal(running, s.running)
	for id, target := range targets {
		before, known := s.targets[id]
		triggered = triggered || !known || before != target
	}
	s.running, s.targets = running, targets
	if soon := now.Add(s.opt.TriggerInterval); triggered && (s.due.IsZero() || soon.Before(s.due)) {
		s.due = soon
	}
	return !now.Before(s.due)
}

// finishRun schedules the next run. unfinished reports that the run changed or postponed something.
func (s *membershipSchedule) finishRun(now time.Time, unfinished bool) {
	if s.due = now.Add(s.opt.Interval); unfinished {
		s.due = now.Add(min(s.opt.Interval, s.opt.TriggerInterval))
	}
}

// ReconcileMembership grows the quorum queues that this node leads to their target size, until ctx is
// cancelled. It may be called after Join has returned.
func (n *Node) ReconcileMembership(ctx context.Context, o Reconciliation) {
	o.Interval, o.TriggerInterval = cmp.Or(o.Interval, time.Hour), cmp.Or(o.TriggerInterval, 10*time.Second)
	schedule := membershipSchedule{opt: o}
	var scans scanGate
	for {
		if now := time.Now(); scans.isDue(n.view()) || !now.Before(schedule.due) {
			layouts, targets := n.broker.Replicas.QueueLayouts(), map[uint64]int{}
			for _, l := range layouts {
				if l.Quorum && !l.Hidden {
					targets[l.ID] = max(l.TargetSize, o.TargetGroupSize)
				}
			}
			running := slices.Sorted(slices.Values(n.placementView().Up))
			if schedule.isDue(now, running, targets) {
				unfinished := n.growQueues(ctx, layouts, targets)
				schedule.finishRun(time.Now(), unfinished)
			}
			scans.suspend()
		}
		if !clocks.Sleep(replicaLoopInterval, ctx.Done()) {
			return
		}
	}
}

// growQueues is one run of ReconcileMembership. It reports whether a queue is below its target size
// and could grow, because its leader may change before that happens.
func (n *Node) growQueues(ctx context.Context, layouts []broker.QueueLayout, targets map[uint64]int) (unfinished bool) {
	running := slices.Sorted(slices.Values(n.placementView().Up))
	available := slices.DeleteFunc(slices.Clone(running), n.InMaintenance)
	v := balance.View{Up: available, Load: n.broker.Placer.ReplicaLoad()}
	for _, l := range layouts {
		size := grownSize(l.Nodes, targets[l.ID], running, available)
		if size == len(l.Nodes) {
			continue
		}
		unfinished = true
		q, leads := n.broker.LedQueue(l.ID)
		if !leads || n.InMaintenance(n.NodeID()) {
			continue
		}
		nodes := balance.Wanted(v, broker.Placement{Replicas: size, Zones: l.Zones}, balance.Replicas{Staying: l.Nodes})
		changed := false
		change, cancel := context.WithTimeout(ctx, metadataTimeout)
		err := n.broker.Replicas.PlaceReplicas(change, l.ID, func(def *meta.Queue, p broker.Placement) []uint64 {
			if now := broker.LayoutOf(def, p); now.Reconfiguring || !slices.Equal(now.Nodes, l.Nodes) {
				return nil
			}
			changed = true
			return nodes
		})
		cancel()
		if err != nil {
			n.opt.Logger.Info("membership reconciliation cannot add replicas to a queue; will retry",
				"vhost", q.VHost, "queue", q.Name, "err", err)
			return true
		}
		if changed {
			n.opt.Logger.Info("membership reconciliation added replicas to a queue", "vhost", q.VHost,
				"queue", q.Name, "replicas", size, "target_group_size", targets[l.ID])
			for _, node := range nodes[len(l.Nodes):] {
				v.Load[node]++
			}
		}
	}
	return unfinished
}

// grownSize returns the size to which a queue with replicas on members can grow on the available nodes. As in RabbitMQ,
// all members must be running, and the last available node is not used to make an odd size even, because that would
// tolerate no further failure.
func grownSize(members []uint64, target int, running, available []uint64) int {
	isDown := func(node uint64) bool { return !slices.Contains(running, node) }
	if len(members) >= target || slices.ContainsFunc(members, isDown) {
		return len(members)
	}
	free := slices.DeleteFunc(slices.Clone(available), func(node uint64) bool { return slices.Contains(members, node) })
	size := min(target, len(members)+len(free))
	if len(free) > 0 && size == len(members)+len(free) && size%2 == 0 {
		size--
	}
	return size
}
