package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/clocks"
)

// A backup holds the definitions, but not the metadata Raft log. When all nodes are restored from
// backups, no node can be elected. After force_boot they compare their definitions: the node with
// the newest starts a new log, and the others join it as learners and install its snapshot. Every
// member must respond, so all of them choose the same node.
//
// If another node still has its log, a forced node follows that log from the index of its own
// definitions. It must not install that log's snapshot, which may be older: that would delete every
// queue declared since, with its messages, before the later entries declare the queue again.

// recoveryPath is the endpoint that returns a node's recoveryState.
const recoveryPath = "/recovery"

// recoveryState is what a node found on its disk at startup. Nodes exchange it as JSON.
type recoveryState struct {
	NodeID  uint64      `json:"Number"`
	Forced  bool        // the operator has run force_boot, and the recovery is not complete
	Intact  bool        // the node has a metadata Raft log that it may use
	Index   uint64      // the log index up to which its definitions are complete
	Members []meta.Node // sorted by node ID
	// ListsCopies is always true, for a MixedCluster: without it, a node of protocol 7 does not ask for the copies.
	ListsCopies bool
	// Voters has the node of each metadata voter at Index. It is nil if unknown.
	Voters []uint64
}

// handleRecovery responds with this node's recoveryState.
func (n *Node) handleRecovery(r *http.Request) (*recoveryState, error) {
	found := n.recovery.Load()
	if found == nil || r.URL.Query().Get("cluster") != n.clusterID() {
		return nil, notReady("the node is still starting, or has no data of this cluster")
	}
	state := *found
	n.mu.Lock()
	group := n.group
	n.mu.Unlock()
	select {
	case <-n.writable:
		state.Intact = true
	default:
	}
	if group != nil && group.Applied() >= state.Index {
		state.Index, state.Voters = group.Applied(), n.MetadataVoters()
	}
	return &state, nil
}

// agreeOnRecovery publishes this node's recoveryState. A node that was forced to start without a
// metadata Raft log waits here until it is clear where the log comes from. A forced node then gets its mark.
func (n *Node) agreeOnRecovery(ctx context.Context, forced bool, index uint64) error {
	own := &recoveryState{NodeID: n.self.nodeID, Forced: forced || n.mark != "" && !n.disk.dataLost, ListsCopies: true,
		Intact: n.disk.startsLog || !n.disk.dataLost && n.wal.Synced() > 0, Index: index, Members: n.members}
	n.recovery.Store(own)
	if !forced {
		return nil
	}
	mark := cmp.Or(n.mark, forcedMark)
	if n.force == ForceAlone {
		mark = forcedMark
	}
	if own.Intact || index == 0 {
		return n.setMark(mark)
	}
	var step recoveryStep
	err := n.awaitRestored(ctx, func() (err error) {
		states, errs := n.queryRecoveryStates(ctx)
		if step, err = own.plan(states); err != nil {
			return errors.Join(err, errs)
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case mark == allRestoredMark && step != startLog: // the new log may count on this node's copies
		step = joinLog
	case step == resynchronize:
		mark = ""
	case step != followLog:
		mark = allRestoredMark
	}
	n.disk.startsLog, n.disk.joinsLog, n.disk.dataLost = step == startLog, step == joinLog, step == resynchronize
	return n.setMark(mark)
}

// awaitRestored calls ask until it succeeds, and reports its errors as the reason why the node waits.
func (n *Node) awaitRestored(ctx context.Context, ask func() error) error {
	for last := ""; ; {
		err := ask()
		if err == nil {
			return nil
		}
		if text := err.Error(); text != last && ctx.Err() == nil {
			last = text
			n.opt.Logger.Warn("this node was restored from a backup; waiting for the other nodes", "reason", text)
			n.opt.OnWaiting("the other nodes, after a restore from a backup: " + text)
		}
		if !clocks.Sleep(retryInterval, ctx.Done()) {
			return fmt.Errorf("wait for the other restored nodes: %w", ctx.Err())
		}
	}
}

// queryRecoveryStates returns the states of the members that respond, by node ID, and the errors of
// those that do not.
func (n *Node) queryRecoveryStates(ctx context.Context) (states map[uint64]recoveryState, errs error) {
	states = map[uint64]recoveryState{}
	for _, p := range n.Peers() {
		queryCtx, cancel := context.WithTimeout(ctx, peerQueryTimeout)
		state, err := callMember[recoveryState](queryCtx, n.transport, p.Address, recoveryPath+n.self.query())
		cancel()
		switch {
		case err != nil:
			errs = errors.Join(errs, fmt.Errorf("%s: %w", p.Name, err))
		case state.NodeID == p.ID:
			states[p.ID] = state
		}
	}
	return states, errs
}

// recoveryStep is how a forced node without a metadata Raft log gets one.
type recoveryStep int

const (
	startLog      recoveryStep = iota // start a new log from the local definitions
	joinLog                           // join the log that another node starts; keep the queue replicas
	followLog                         // keep definitions and replicas; get later changes from an existing log
	resynchronize                     // rebuild the replicas from a majority that has lost nothing
)

// plan chooses the step from the states of the other members. If no step is safe yet, the error
// tells the operator what to do.
func (own *recoveryState) plan(others map[uint64]recoveryState) (recoveryStep, error) {
	intact, unforced, current := 0, 0, false
	for _, s := range others {
		if s.Intact {
			intact++
			current = current || s.Index >= own.Index
		}
		if s.Intact && !s.Forced {
			unforced++
		}
	}
	switch {
	case 2*unforced > len(own.Members) && !lacksVoters(others):
		return resynchronize, nil
	case current:
		return followLog, nil
	case intact > 0:
		return 0, errors.New("the running nodes have older definitions than this node; start the remaining nodes, or run force_boot --alone on this node and reset the others")
	}
	step := startLog
	for _, n := range own.Members {
		switch s, answered := others[n.ID]; {
		case n.ID == own.NodeID:
		case !answered || !s.Forced:
			return 0, fmt.Errorf("restore %s and start it; run force_boot on it first, unless you use restore_cluster; if it is permanently lost, force_boot --alone on this node deletes the queues that only the other nodes have", n.Name)
		case !slices.EqualFunc(s.Members, own.Members,
			func(x, y meta.Node) bool { return x.ID == y.ID && x.StorageEpoch == y.StorageEpoch }):
			return 0, fmt.Errorf("the cluster's members changed between the backups of %s and this node; run force_boot --alone on the node with the newest backup, and reset the others", n.Name)
		case s.Index > own.Index || s.Index == own.Index && s.NodeID < own.NodeID:
			step = joinLog
		}
	}
	return step, nil
}

// lacksVoters reports whether the intact nodes are known to have too few votes to commit a new storage epoch. They
// can still be most of the members, as when one zone has three of five nodes.
func lacksVoters(others map[uint64]recoveryState) bool {
	var newest recoveryState
	for _, s := range others {
		if len(s.Voters) > 0 && s.Index >= newest.Index {
			newest = s
		}
	}
	intact := slices.DeleteFunc(slices.Clone(newest.Voters),
		func(id uint64) bool { return !others[id].Intact || others[id].Forced })
	return len(newest.Voters) > 0 && 2*len(intact) <= len(newest.Voters)
}
