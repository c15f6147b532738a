package cluster

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/persistence"
)

// ForceFile is a file in the data directory that holds an operator's instruction for the next start.
// An empty file tells the node to start with the data that it has, even if that is stale.
const ForceFile = "cluster/force"

// Other contents of ForceFile.
const (
	// ForceAlone declares that all other nodes are permanently lost. Only an operator can decide
	// that, because no majority is left.
	ForceAlone = "alone"
	// ForceReset declares that the operator has emptied the node on purpose. Without seeds the node
	// bootstraps a new cluster, even if its former cluster still dials it.
	ForceReset = "reset"
)

// LeftFile replaces a ForceFile that has taken the node out of its cluster. A standalone node gets it instead of
// ForceAlone. See LeftOnPurpose.
const LeftFile = "cluster/left"

func leavesCluster(force string) bool { return force == ForceAlone || force == ForceReset }

// forceBoot is what readForce returns for an empty ForceFile.
const forceBoot = "boot"

// readForce returns the instruction in ForceFile, or "" if there is no such file.
func readForce(fsys persistence.FS) (string, error) {
	f, err := fsys.OpenFile(ForceFile, false)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	content := make([]byte, max(len(ForceAlone), len(ForceReset)))
	n, err := f.ReadAt(content, 0)
	if err != nil && err != io.EOF {
		return "", errors.Join(err, f.Close())
	}
	if instruction := string(content[:n]); instruction == ForceAlone || instruction == ForceReset {
		return instruction, f.Close()
	}
	return forceBoot, f.Close()
}

// applyForceBoot applies force_boot, if the operator has run it, and clears the stored marks for
// data loss and removal. alone reports whether the command had --alone.
func (n *Node) applyForceBoot() (forced, alone bool, err error) {
	if alone = n.force == ForceAlone; !alone && n.force != forceBoot {
		return false, false, nil
	}
	if alone {
		n.abandonPeers()
	}
	n.opt.Logger.Warn("force_boot: this node starts with the data on its disk", "alone", alone)
	return true, alone, n.opt.Store.Commit([]persistence.Change{{Key: dataLostKey()}, {Key: forgottenKey()}})
}

// removeForce removes ForceFile once its instruction is carried out. Until then a crash leaves the
// file for the next start. The removal is fsynced, so that the instruction never applies to later
// members.
func (n *Node) removeForce() error {
	var err error
	switch {
	case n.force == "":
		return nil
	case leavesCluster(n.force):
		err = n.opt.FS.Rename(ForceFile, LeftFile)
	default:
		err = n.opt.FS.Remove(ForceFile)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return n.opt.FS.SyncDir(path.Dir(ForceFile))
}

// A forced start ends in two steps, so that a node can be killed at any moment. ForceFile stays until the node has a
// metadata log and a new disk generation, without which its next start would detect a data loss. An empty file, the
// mark, stays until each of its replicas has had a leader.
const (
	forcedMark      = "cluster/forced"
	allRestoredMark = "cluster/forced-all" // all nodes come from backups; see restored_queues.go
)

// readMark returns the name of the mark, or "".
func readMark(fsys persistence.FS) (string, error) {
	for _, name := range []string{forcedMark, allRestoredMark} {
		if f, err := fsys.OpenFile(name, false); err == nil {
			return name, f.Close()
		} else if !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	return "", nil
}

// setMark durably replaces the mark. "" removes it.
func (n *Node) setMark(name string) (err error) {
	switch {
	case name == n.mark:
		return nil
	case name == "":
		err = n.opt.FS.Remove(n.mark)
	case n.mark != "":
		err = n.opt.FS.Rename(n.mark, name)
	default:
		var f persistence.File
		if f, err = n.opt.FS.OpenFile(name, true); err == nil {
			err = f.Close()
		}
	}
	if err != nil {
		return err
	}
	n.mark = name
	return n.opt.FS.SyncDir(path.Dir(forcedMark))
}

// completeForcedStart removes ForceFile and the mark when their time has come. It starts once the node has current
// definitions, and ends at Close at the latest.
func (n *Node) completeForcedStart() {
	t := time.NewTicker(100 * time.Millisecond)
	defer t.Stop()
	await := func(done func() bool) bool {
		for !done() {
			if !n.awaitTick(t) {
				return false
			}
		}
		return true
	}
	n.restored.own.Store(nil)
	if !await(func() bool {
		synced, _ := n.replicas.DiskGeneration()
		return synced >= n.disk.startGeneration.Load()
	}) {
		return
	}
	var err error
	if n.force == forceBoot {
		err = n.removeForce()
	}
	var stored atomic.Bool // without the mark, only the definitions keep a lost replica from starting
	n.afterStored(func() { stored.Store(true) })
	if !await(stored.Load) || !await(n.replicas.HaveHadLeaders) {
		return
	}
	if err = errors.Join(err, n.setMark("")); err != nil {
		n.opt.Logger.Warn("cannot record that force_boot is complete, so it also applies to the next start", "err", err)
	}
	// A member that connects has chosen its recoveryStep. If it is restored once more, it must resynchronize.
	if await(func() bool { return !slices.ContainsFunc(n.Peers(), func(p PeerInfo) bool { return !p.Up }) }) {
		state := *n.recovery.Load()
		state.Forced = false
		n.recovery.Store(&state)
	}
}

// abandonPeers marks all other nodes as forgotten in memory, so that their connections are refused
// if they are in fact running. forgetAbandoned later removes them from the metadata.
func (n *Node) abandonPeers() {
	n.mu.Lock()
	others := n.peersByName
	n.peersByName = map[string]*peer{}
	for name, p := range others {
		n.abandoned = append(n.abandoned, name)
		n.forgottenIDs[p.id] = true
	}
	n.mu.Unlock()
	for _, p := range others {
		if conn := p.conn.Load(); conn != nil {
			conn.Drop()
		}
	}
}

// hasAbandonedPeers reports whether force_boot --alone has members left to remove.
func (n *Node) hasAbandonedPeers() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.abandoned) > 0
}

// forgetAbandoned completes force_boot --alone. It retries until it succeeds or the node stops.
func (n *Node) forgetAbandoned() {
	for n.hasAbandonedPeers() {
		err := n.forgetAbandonedOnce()
		if err == nil {
			return
		}
		n.opt.Logger.Warn("cannot remove the lost nodes from the cluster yet; retrying", "err", err)
		if !clocks.Sleep(retryInterval, n.stop) {
			return
		}
	}
}

func (n *Node) forgetAbandonedOnce() error {
	// Reading without the lock is safe, because only this goroutine still writes the list.
	for _, name := range slices.Sorted(slices.Values(n.abandoned)) {
		if err := n.removeMember(context.Background(), name); err != nil && !errors.Is(err, broker.ErrNoNode) {
			return err
		}
	}
	if err := n.removeForce(); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.abandoned = nil
	return nil
}
