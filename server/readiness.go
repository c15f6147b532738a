package server

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// notReadyReason returns why a load balancer should not send clients to this node, or "" if the
// node is ready.
func (s *Server) notReadyReason() string {
	switch stall := s.diskStall(); {
	case stall >= maxDiskStall, stall > 0 && s.clusterNode != nil && s.clusterNode.HasFasterDisk(stall):
		return fmt.Sprintf("the disk of this node is stalled: a sync takes %v", stall.Round(100*time.Millisecond))
	case s.clusterNode == nil && s.opt.Cluster.Port != nil:
		return s.opt.Cluster.Port.LostMembership()
	case s.clusterNode == nil:
		return ""
	case !s.clusterNode.HasMajority():
		return "this node cannot reach a majority of the cluster's nodes"
	case s.maintenance.paused.Load():
		return "this node is paused by cluster_partition_handling"
	case s.clusterNode.DelaysReadiness(): // the check needs no login, so it names no queue
		return "this node has just started, and the cluster does not tolerate the loss of a node yet"
	}
	return ""
}

// maxDiskStall is the fsync time from which a node is not ready even if no other node has a faster
// disk. Below it, a cluster whose disks are all slow keeps its clients.
const maxDiskStall = 5 * time.Second

// diskStall returns the recent sync time of a stalled disk, or 0. A full disk does not count: it raises
// an alarm, and consumers must be able to connect to free space.
func (s *Server) diskStall() time.Duration {
	if s.log == nil || s.log.Full() {
		return 0
	}
	if disk := s.log.Latency(); disk.Stalled {
		return disk.Longest
	}
	return 0
}

const (
	majorityCheckInterval = 250 * time.Millisecond
	// pauseAfterChecks is how many checks in a row must find no majority before the node pauses. The
	// delay of 3 s keeps clients connected through a short network glitch.
	pauseAfterChecks = 12
)

// pauseInMinority implements Cluster.PauseMinority and Cluster.PauseIfAllDown until the node stops.
// The HTTP listeners stay open, so that health checks and CLI tools can still report the cause.
func (s *Server) pauseInMinority() {
	ticker := time.NewTicker(majorityCheckInterval)
	defer ticker.Stop()
	for failed := 0; ; {
		select {
		case <-s.stopped:
			return
		case <-ticker.C:
		}
		if unreachable := s.pauseCause(); unreachable == "" {
			failed = 0
			s.unpause(s.ctx)
		} else if failed++; failed >= pauseAfterChecks {
			s.pause(unreachable)
		}
	}
}

// pauseCause returns what the node cannot reach if it must pause, and otherwise "".
func (s *Server) pauseCause() string {
	if s.opt.Cluster.PauseMinority && !s.clusterNode.HasMajority() {
		return "a majority of the cluster"
	}
	listed, cause := s.opt.Cluster.PauseIfAllDown, ""
	if slices.Contains(listed, s.opt.NodeName) {
		return ""
	}
	for _, p := range s.clusterNode.Peers() {
		if slices.Contains(listed, p.Name) {
			if p.Up {
				return ""
			}
			cause = "a node listed in pause_if_all_down"
		}
	}
	return cause
}

func (s *Server) pause(unreachable string) {
	if !s.maintenance.paused.Swap(true) {
		s.opt.Logger.Warn("Cluster minority status detected: closing AMQP listeners and connections until " + unreachable + " is reachable")
		s.maintenance.suspend(suspendedInMinority)
	}
	// This repeats at every check, because a connection may have been accepted just before the pause.
	s.frontends.CloseConnections("Node is paused: it cannot reach " + unreachable)
}

// unpause reopens the listeners of a paused node. If that fails, the next check tries again.
func (s *Server) unpause(ctx context.Context) {
	if !s.maintenance.paused.Load() {
		return
	}
	if err := s.maintenance.resume(ctx, suspendedInMinority); err != nil {
		s.opt.Logger.Error("cannot reopen a listener after a pause; free its port", "err", err)
		return
	}
	s.maintenance.paused.Store(false)
	s.opt.Logger.Info("the cluster is reachable again; accepting AMQP connections")
}
