package cluster

import (
	"errors"
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/metalog"
)

// walPath is the file that holds the metadata Raft log.
const walPath = "cluster/changes"

// raftID returns a node's ID in the metadata Raft group. Raft IDs cannot be 0. The ID changes with
// the storage epoch, because a replica that has lost its log must not keep its ID.
func raftID(nodeID, epoch uint64) uint64 {
	if epoch != 0 { // an epoch is an incarnation: unique, and far above any node ID
		return epoch
	}
	return nodeID + 1
}

// ownRaftID returns this node's ID in the metadata Raft group.
func (n *Node) ownRaftID() uint64 { return raftID(n.self.nodeID, n.disk.storageEpoch.Load()) }

// openGroup starts this node's member of the metadata Raft group, with b as its state machine, and
// submits the lock requests that have waited for it.
func (n *Node) openGroup(b *broker.Broker) (err error) {
	index, err := loadAppliedIndex(n.opt.Store)
	if err != nil {
		return err
	}
	if n.disk.needsSnapshot() { // replace the local definitions with the leader's snapshot
		index = 0
	}
	if n.disk.dataLost {
		b.Recovery.NoteDataLoss()
	}
	n.mu.Lock()
	n.broker = b
	n.mu.Unlock()
	group, err := metalog.Open(metalog.Options{ID: n.ownRaftID(), Bootstrap: n.bootstraps || n.disk.startsLog,
		Storage: n.wal, StateMachine: (*stateMachine)(n), Applied: index, Logger: n.opt.Logger,
		LagsWithoutLease: n.opt.PauseMinority, Zones: raftZones(b.Nodes), SnapshotEntries: n.opt.SnapshotEntries,
		Forced: n.force == forceBoot && !n.disk.dataLost})
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.group = group
	n.startedGroup.Store(group)
	n.hasGroup.Store(true)
	for _, f := range n.earlyLockRequests {
		group.WithWriteLock(f)
	}
	n.earlyLockRequests = nil
	b.Alarms.OnLocalChange(n.broadcastAlarms)
	return nil
}

// WithWriteLock implements broker.MetadataLog.
func (n *Node) WithWriteLock(f func(error)) {
	n.mu.Lock()
	group := n.group
	if group == nil {
		n.earlyLockRequests = append(n.earlyLockRequests, f)
	}
	n.mu.Unlock()
	if group != nil {
		group.WithWriteLock(f)
	}
}

// failEarlyLockRequests fails the lock requests that are still waiting for openGroup.
func (n *Node) failEarlyLockRequests() {
	n.mu.Lock()
	early := n.earlyLockRequests
	n.earlyLockRequests = nil
	n.mu.Unlock()
	for _, f := range early {
		f(metalog.ErrClosed)
	}
}

// Propose implements broker.MetadataLog.
func (n *Node) Propose(cs []meta.Change, done func(uint64, error)) {
	n.group.Propose(meta.AppendChanges(nil, cs), func(index uint64, err error) {
		if err == nil {
			n.updatePeers(meta.NodesIn(cs))
		} else if errors.Is(err, metalog.ErrAborted) {
			err = broker.AbortedError{Err: err}
		}
		done(index, err)
	})
}

// WaitApplied implements broker.MetadataLog.
func (n *Node) WaitApplied(index uint64, f func()) { n.group.WaitApplied(index, f) }

// HasLease implements broker.MetadataLog. It takes no lock, because streams call it with their own.
func (n *Node) HasLease() bool {
	return n.hasGroup.Load() && n.group.HasLease()
}

// HasAllChanges implements broker.MetadataLog. It takes no lock.
func (n *Node) HasAllChanges() bool { return n.hasGroup.Load() && n.group.HasAllChanges() }

// RoutingPaused implements broker.RoutingPauser.
func (n *Node) RoutingPaused() bool { return n.opt.PauseMinority && !n.HasLease() }

// Role implements broker.MetadataLog.
func (n *Node) Role() (isLeader, isVoter bool) {
	s, own := n.group.Status(), n.ownRaftID()
	return s.Leader == own, slices.Contains(s.Voters, own)
}

// stateMachine adapts a Node to metalog.StateMachine.
type stateMachine Node

// Apply implements metalog.StateMachine.
func (s *stateMachine) Apply(index uint64, changes []byte) {
	n := (*Node)(s)
	cs, err := meta.ParseChanges(changes)
	if err == nil {
		n.updatePeers(meta.NodesIn(cs))
		err = n.broker.ApplyCommitted(index, cs)
	}
	n.logDivergence(err)
}

// Snapshot implements metalog.StateMachine.
func (s *stateMachine) Snapshot() []byte {
	n := (*Node)(s)
	cs, err := n.broker.Definitions()
	n.logDivergence(err)
	return meta.AppendChanges(nil, cs)
}

// Restore implements metalog.StateMachine.
func (s *stateMachine) Restore(index uint64, snapshot []byte) {
	n := (*Node)(s)
	cs, err := meta.ParseChanges(snapshot)
	if err == nil {
		nodes := meta.NodesIn(cs)
		n.updatePeers(slices.DeleteFunc(slices.Clone(nodes), func(def meta.Node) bool { return def.Forgotten }))
		err = n.broker.ApplySnapshot(index, cs)
		// Forgotten nodes are processed only after the queue definitions. Otherwise a replica whose
		// group has since moved to other nodes would consider itself the last survivor.
		n.updatePeers(nodes)
	}
	n.logDivergence(err)
	select {
	case n.snapshotApplied <- struct{}{}:
	default:
	}
}

// logDivergence logs err, if it is not nil, as a failure to keep the local metadata in sync.
func (n *Node) logDivergence(err error) {
	if err != nil {
		n.opt.Logger.Error("cannot apply or read the cluster's metadata; the definitions on this node may differ from those on the other nodes",
			"err", err)
	}
}

// SetLagging implements metalog.StateMachine.
func (s *stateMachine) SetLagging(lagging bool) {
	s.broker.Alarms.SetMetadataLagging(lagging)
	s.opt.Logger.Debug("metadata replication lag changed", "behind", lagging)
}

// Failed implements metalog.StateMachine.
func (s *stateMachine) Failed(err error) {
	if errors.Is(err, metalog.ErrStopped) {
		(*Node)(s).failWithDataLoss(err)
		return
	}
	s.opt.OnFailure(err)
}

// afterStored implements quorum.Options.AfterStored. The broker announces a queue while it applies
// the change, and passes the change to its store afterwards. The wait must therefore begin after
// the metadata Raft group has finished applying the change.
func (n *Node) afterStored(f func()) {
	n.mu.Lock()
	group, b := n.group, n.broker
	n.mu.Unlock()
	if group == nil { // so far all definitions have come from the store
		f()
		return
	}
	group.AfterApply(func() { b.AfterStored(f) })
}
