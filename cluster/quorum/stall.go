package quorum

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/leveretmq/leveret/cluster/internal/framing"
	"github.com/leveretmq/leveret/persistence"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
)

// A leader applies only entries that it has fsynced itself, but its heartbeats do not wait for the
// disk. So Raft never replaces a leader whose disk hangs, and the leader has to transfer its
// leadership.
//
// It does so only if the voters whose disks are several times faster form a majority. Each transfer
// is therefore an improvement, and leadership stays where it is when all disks are slow.
const (
	minSpeedup         = 4                      // how many times faster the other disks have to be
	minReportedLatency = 100 * time.Millisecond // a node with a lower latency reports nothing
	reportLifetime     = 3 * time.Second        // reports are repeated on each tick, and may be lost
)

// diskReport is the last fsync latency that a node reported. Node.mu guards it.
type diskReport struct {
	latency time.Duration // see persistence.Latency.Longest
	at      time.Time
}

// watchDisk reports a slow disk to the other nodes, and moves leaders away from a stalled one. The
// driver calls it on each tick.
func (n *Node) watchDisk() {
	disk := n.log.Latency()
	if disk.Longest >= minReportedLatency {
		n.reportDisk(disk.Longest)
	}
	if !disk.Stalled {
		return
	}
	moved := 0
	for _, r := range n.allReplicas() {
		r.withRaft(func() {
			if r.leaveStalledDisk(disk) {
				moved++
			}
		})
	}
	if moved > 0 {
		n.opts.Logger.Warn("disk stalled; transferring queue leaders to other nodes. Check the disk of this node",
			"sync_time", disk.Longest.Round(time.Millisecond), "queues", moved)
	}
}

// reportDisk sends KindDiskLatency to the other nodes.
func (n *Node) reportDisk(latency time.Duration) {
	for _, node := range n.connectedNodes() {
		if to := n.sender(node); node != n.opts.NodeID && to != nil {
			_ = framing.SendUrgent(to, KindDiskLatency, func(dst []byte) []byte { // repeated on the next tick
				return binary.AppendUvarint(dst, uint64(latency.Milliseconds()))
			})
		}
	}
}

// handleDiskReport records the fsync latency that another node has reported.
func (n *Node) handleDiskReport(node, milliseconds uint64) {
	latency := time.Duration(min(milliseconds, 1<<40)) * time.Millisecond
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.peers[node]; p != nil {
		p.disk = diskReport{latency, time.Now()}
	}
}

// diskLatency returns the latency that a node has reported within reportLifetime, or 0.
func (n *Node) diskLatency(node uint64) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.peers[node]; p != nil && time.Since(p.disk.at) < reportLifetime {
		return p.disk.latency
	}
	return 0
}

// MayBeStalled reports whether another node has reported a latency at which its disk can count as stalled.
func (n *Node) MayBeStalled(node uint64) bool { return n.diskLatency(node) >= persistence.SlowRound }

// HasFasterPeer reports whether a reachable node has a disk that is several times faster than
// latency.
func (n *Node) HasFasterPeer(latency time.Duration) bool {
	return slices.ContainsFunc(n.connectedNodes(), func(node uint64) bool {
		return node != n.opts.NodeID && n.isFaster(node, latency)
	})
}

func (n *Node) isFaster(node uint64, latency time.Duration) bool {
	return n.isReachable(node) && n.diskLatency(node) <= latency/minSpeedup
}

// leaveStalledDisk starts a leadership transfer if this replica leads and the voters with faster
// disks are a majority without it. It reports whether it started one. r.mu must be held.
func (r *replica) leaveStalledDisk(disk persistence.Latency) bool {
	if st := r.raw.BasicStatus(); st.RaftState != raft.StateLeader || st.LeadTransferee != 0 {
		return false
	}
	var best, bestMatch uint64
	healthy, bestInMaintenance := 0, true
	r.raw.WithProgress(func(id uint64, kind raft.ProgressType, p tracker.Progress) {
		node := r.nodeOf[id]
		if id == r.self || kind != raft.ProgressTypePeer || p.State != tracker.StateReplicate ||
			!r.n.isFaster(node, disk.Longest) {
			return
		}
		healthy++
		maintenance := r.n.inMaintenance(node)
		if slices.Contains(r.wanted, id) &&
			(best == 0 || bestInMaintenance && !maintenance ||
				bestInMaintenance == maintenance && p.Match > bestMatch) {
			best, bestMatch, bestInMaintenance = id, p.Match, maintenance
		}
	})
	if best == 0 || healthy <= len(r.conf.GetVoters())/2 {
		return false
	}
	r.transferTo(best) // staged entries are discarded, and clients resend their batches
	return true
}
