package cluster

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster/metalog"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/persistence"
)

// Raft is safe only while a node remembers its votes and the entries that it has acknowledged. To
// detect a node that does not, every node reports its disk generation to its peers, which store it.
// A node that starts with a lower generation than it once reported has lost data: its directory was
// replaced by an older copy, or is corrupt.
//
// Such a node has a majority of the other nodes commit a new storage epoch for it. From then on
// none of its old replicas counts, including that of the metadata Raft group. New replicas replace
// them and resynchronize from the other nodes.

// diskState is what this node knows about its own disk and the disks of its peers.
type diskState struct {
	dataLost        bool          // this node lost data, and must resynchronize
	isStale         bool          // the data directory is an older copy, even if force_boot has accepted it
	startsLog       bool          // this node starts a new metadata Raft log, as its only voter
	joinsLog        bool          // after force_boot without a log: another node starts the log
	storageEpoch    atomic.Uint64 // see transport.Hello.StorageEpoch
	startGeneration atomic.Uint64 // at startup; see transport.Hello.DiskGeneration
	sentGeneration  uint64        // last generation broadcast; owned by replicaLoop

	mu              sync.Mutex                // guards the fields below
	peerGenerations map[uint64]peerGeneration // by node ID
	unsaved         map[uint64]peerGeneration // the entries that are not in the store yet
}

// needsSnapshot reports whether this node replaces its definitions with those of another node.
func (d *diskState) needsSnapshot() bool { return d.dataLost || d.joinsLog }

// peerGeneration is the highest disk generation that a peer has reported, and the incarnation that
// reported it.
type peerGeneration struct{ generation, incarnation uint64 }

// ErrDataLoss is reported through Options.OnFailure when a running node detects that it has lost
// data.
var ErrDataLoss = errors.New("local data is stale or corrupt; the node rebuilds its replicas from the other nodes at its next start")

// reasonStaleDisk refuses the connection of a node whose disk generation has decreased.
const reasonStaleDisk transport.Reason = 128

// kindDiskGeneration is the frame that carries the sender's disk generation in 8 bytes.
const kindDiskGeneration = 49

// RestoreReplicas checks the disk for data loss and restores this node's replicas. It must be
// called after the log is opened and before anything is appended to it. If the node has lost data,
// RestoreReplicas blocks until a majority of the other nodes has committed a new storage epoch for
// it.
func (n *Node) RestoreReplicas(ctx context.Context, log *persistence.Log) error {
	loss, err := n.openWAL()
	if err != nil {
		return err
	}
	generation, walSynced := n.replicas.DiskGeneration()
	n.disk.startGeneration.Store(generation)
	knownGeneration := uint64(0)
	index, err := loadAppliedIndex(n.opt.Store)
	if err != nil {
		return err
	}
	forced, alone, err := n.applyForceBoot()
	if err != nil {
		return err
	}
	if n.forgotten != "" && !forced {
		return n.forgotten
	}
	if n.self.clusterID != "" && !n.bootstraps { // a node that is not a member yet has nothing to lose
		loss = cmp.Or(loss, n.detectDataLoss(log, walSynced, index))
		if len(n.peersByName) == 0 && index > 0 { // the only member, so no other node has newer data
			n.disk.startsLog = alone || loss != "" || n.wal.Synced() == 0
		} else if knownGeneration, n.forgotten = n.queryDiskGeneration(ctx, generation); n.forgotten != "" {
			return errors.Join(n.saveForgotten(n.forgotten), n.removeForce())
		} else if ctx.Err() != nil {
			return ctx.Err()
		} else if knownGeneration > generation {
			loss = cmp.Or(loss, "other nodes have seen newer data on this node, so its data directory is an older copy")
		}
		n.disk.isStale = n.disk.dataLost || knownGeneration > generation // an earlier start may have found that
		n.disk.dataLost = loss != "" && !n.disk.startsLog && !forced
	}
	if err = n.agreeOnRecovery(ctx, forced, index); err == nil && n.disk.dataLost {
		err = n.setMark("") // the replicas that it protects no longer count
	}
	// Otherwise forgetAbandoned or completeForcedStart removes the file.
	if err == nil && !n.hasAbandonedPeers() && (n.force != forceBoot || n.mark == "") {
		err = n.removeForce()
	}
	if err == nil && n.disk.dataLost {
		err = n.requestNewEpoch(ctx, loss, index > 0)
	}
	if err == nil && (n.disk.dataLost || n.disk.startsLog) {
		err = n.clearWAL()
	}
	if err != nil {
		return err
	}
	n.replicas.RestoreReplicas(log, n.disk.dataLost)
	if n.mark != "" {
		n.replicas.MarkRestored(n.mark == allRestoredMark)
	}
	if n.disk.dataLost || forced {
		n.disk.startGeneration.Store(n.replicas.WriteDiskGeneration(knownGeneration, n.wal.Synced()))
	}
	if n.mark == allRestoredMark {
		return n.restored.publishCopies()
	}
	return nil
}

// DataLoss returns what RestoreReplicas has learned about lost messages. force_boot as such proves no loss, because
// some deployments run it at every start.
func (n *Node) DataLoss() broker.DataLoss {
	return broker.DataLoss{Stale: n.disk.isStale, Replicas: n.mark == allRestoredMark || n.hasAbandonedPeers()}
}

// openWAL opens the metadata Raft log. If the log is corrupt, openWAL renames it, starts an empty
// one, and describes the corruption in loss.
func (n *Node) openWAL() (loss string, err error) {
	n.wal, err = metalog.OpenWAL(n.opt.FS, walPath)
	if errors.Is(err, metalog.ErrCorrupt) {
		loss = err.Error()
		if err = n.opt.FS.Rename(walPath, walPath+".bad"); err == nil {
			n.wal, err = metalog.OpenWAL(n.opt.FS, walPath)
		}
	}
	return loss, err
}

// clearWAL discards all records of the metadata Raft log.
func (n *Node) clearWAL() error {
	if _, err := n.wal.Records(); err != nil {
		return err
	}
	done := make(chan error, 1)
	n.wal.Replace(nil, func(err error) { done <- err })
	return <-done
}

// detectDataLoss describes the data loss that this node can detect without its peers, or returns
// "". walSynced is the durable position of the WAL as last recorded in the message log, and index
// is the last change in the metadata store.
func (n *Node) detectDataLoss(log *persistence.Log, walSynced, index uint64) string {
	switch synced := n.wal.Synced(); {
	case n.disk.dataLost:
		return "data loss was detected earlier, and resynchronization has not completed"
	case log.Stats().Salvaged > 0:
		return "corrupt parts of the message store were skipped"
	case index == 0 && synced > 0:
		return "the metadata store was corrupt or is incomplete"
	case index > 0 && synced == 0:
		return walPath + " is missing"
	case synced < walSynced:
		return fmt.Sprintf("%s is truncated: it ends at position %d, but had been fsynced up to %d", walPath, synced, walSynced)
	}
	return ""
}

// requestNewEpoch asks the other nodes to commit a new storage epoch for this node. It retries
// until they do, the node turns out to be forgotten, or ctx ends. Unless its metadata is corrupt, the node names its
// cluster, because a restored copy of a cluster has the same secret and may have the same node names.
func (n *Node) requestNewEpoch(ctx context.Context, loss string, metadataIntact bool) error {
	if err := n.opt.Store.Commit([]persistence.Change{{Key: dataLostKey(), Value: []byte{}}}); err != nil {
		return err
	}
	n.opt.Logger.Error("local data is stale or corrupt; this node's replicas no longer vote and will be rebuilt from the other nodes",
		"reason", loss)
	path := newEpochPath + "?" + url.Values{"life": {strconv.FormatUint(n.incarnation, 10)}}.Encode()
	if metadataIntact {
		path += "&cluster=" + url.QueryEscape(n.self.clusterID)
	}
	for last := ""; ; {
		err := errors.New("no address of another node is known: list the other nodes in cluster.seeds")
		for _, address := range n.peerAddresses() {
			var got joinResponse
			if got, err = callMember[joinResponse](ctx, n.transport, address, path); err == nil {
				return n.adoptNewEpoch(&got)
			}
			if forgotten, ok := errors.AsType[ForgottenError](err); ok {
				return n.saveForgotten(forgotten)
			}
		}
		if text := err.Error(); text != last {
			last = text
			n.opt.Logger.Warn("waiting for a majority of the other nodes before resynchronizing; start them, or, if all nodes were restored from snapshots, stop them and run force_boot on each",
				"err", err)
			n.opt.OnWaiting("a majority of the other nodes, because its data is stale or corrupt: " + text)
		}
		if !clocks.Sleep(retryInterval, ctx.Done()) {
			return fmt.Errorf("resynchronize after data loss: %w", err)
		}
	}
}

// adoptNewEpoch stores the new storage epoch, and the identity and members from the response,
// because the local metadata may be corrupt.
func (n *Node) adoptNewEpoch(got *joinResponse) error {
	before := n.self.nodeID
	n.disk.storageEpoch.Store(n.incarnation)
	err := n.opt.Store.Commit([]persistence.Change{{Key: storageEpochKey(),
		Value: binary.BigEndian.AppendUint64(nil, n.incarnation)}})
	if err == nil {
		err = n.saveIdentity(identity{got.ClusterID, got.NodeID}, got.Nodes...)
	}
	if err == nil && got.NodeID != before {
		err = errors.New("the stored node ID was corrupt and has been repaired: start the node again")
	}
	n.updatePeers(got.Nodes)
	return err
}

// peerAddresses returns the addresses of the other members and of the seeds. The seeds are included
// because corrupt metadata may lack some members.
func (n *Node) peerAddresses() (all []string) {
	for _, p := range n.Peers() {
		all = append(all, p.Address)
	}
	for _, seed := range n.opt.Seeds {
		if seed != n.opt.Address && !slices.Contains(all, seed) {
			all = append(all, seed)
		}
	}
	return all
}

// finishResync records that a node that lost data, or was restored together with a node that has a
// newer backup, has all definitions again, and therefore knows which replicas it should have.
func (n *Node) finishResync() {
	if !n.disk.needsSnapshot() {
		return
	}
	n.replicas.MarkResynchronized()
	if err := n.opt.Store.Commit([]persistence.Change{{Key: dataLostKey()}}); err != nil {
		n.opt.Logger.Warn("cannot record that resynchronization has completed; the next start will rebuild this node's replicas again",
			"err", err)
	}
}

// newEpochPath is the endpoint at which a node that has lost data requests a new storage epoch.
const newEpochPath = "/renew"

// handleNewEpoch commits a new storage epoch for the requesting node.
func (n *Node) handleNewEpoch(r *http.Request) (*joinResponse, error) {
	hello, b := callerOf(r), n.broker
	epoch, err := strconv.ParseUint(r.URL.Query().Get("life"), 10, 64)
	if err == nil {
		err = n.checkSameCluster(r)
	}
	if err == nil {
		err = n.forceSingleVoter(r.Context(), hello.Name)
	}
	if err == nil {
		err = b.Replicas.SetStorageEpoch(r.Context(), hello.Name, epoch)
	}
	switch {
	case errors.Is(err, broker.ErrNoNode):
		return nil, n.refuseForgotten(r)
	case err != nil:
		return nil, err
	}
	n.opt.Logger.Warn("cluster node has stale or corrupt data; its replicas will be rebuilt from the other nodes",
		"node", hello.Name)
	resp := &joinResponse{ClusterID: n.clusterID(), Nodes: b.Nodes.List()}
	for _, def := range resp.Nodes {
		if def.Name == hello.Name {
			resp.NodeID = def.ID
		}
	}
	return resp, nil
}

// diskGenerationPath is the endpoint that returns the highest disk generation known of the
// requesting node.
const diskGenerationPath = "/age"

// peerQueryTimeout is how long a starting or stopped node waits for its peers to respond to a
// query.
const peerQueryTimeout = 2 * time.Second

// queryDiskGeneration returns the highest disk generation that the peers know of this node, and a
// non-empty ForgottenError if they have removed it. It stops waiting as soon as one peer knows a
// generation above the given one. If parent is cancelled, the result is incomplete and never reports
// a removal.
func (n *Node) queryDiskGeneration(parent context.Context, generation uint64) (known uint64, forgotten ForgottenError) {
	ctx, cancel := context.WithTimeout(parent, peerQueryTimeout)
	defer cancel()
	path, others := diskGenerationPath+n.self.query(), n.Peers()
	type result struct {
		generation uint64
		member     bool
		forgotten  ForgottenError
	}
	ask := func(address string) result {
		generation, err := callMember[uint64](ctx, n.transport, address, path)
		forgotten, _ := errors.AsType[ForgottenError](err)
		return result{generation, err == nil, forgotten}
	}
	responses := make(chan result, len(others))
	var wg sync.WaitGroup
	for _, p := range others {
		wg.Go(func() {
			a := ask(p.Address)
			for !a.member && a.forgotten == "" && ctx.Err() == nil { // the peer may still be starting
				clocks.Sleep(peerQueryTimeout/20, ctx.Done())
				a = ask(p.Address)
			}
			responses <- a
		})
	}
	member := false
	for range others {
		a := <-responses
		member, forgotten = member || a.member, cmp.Or(forgotten, a.forgotten)
		if known = max(known, a.generation); known > generation {
			cancel()
		}
	}
	wg.Wait()
	// A peer that still knows this node as a member takes precedence, because the peer that
	// disagrees may have run force_boot --alone. A cancelled query may not have heard that peer.
	if member || parent.Err() != nil {
		forgotten = ""
	}
	return known, forgotten
}

// handleGenerationQuery responds with the highest disk generation known of the requesting node.
func (n *Node) handleGenerationQuery(r *http.Request) (json.RawMessage, error) {
	nodeID, err := queryNumber(r, "number")
	if err != nil {
		return nil, err
	}
	if n.hasForgotten(r.URL.Query().Get("cluster"), nodeID) {
		return nil, n.refuseForgotten(r)
	}
	generation := n.disk.generationOf(nodeID).generation
	if n.checkSameCluster(r) != nil { // the ID is that of another node
		generation = 0
	}
	return json.Marshal(generation)
}

func (d *diskState) generationOf(nodeID uint64) peerGeneration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.peerGenerations[nodeID]
}

// observe records the disk generation that a peer has reported, unless a newer report is known.
func (d *diskState) observe(nodeID uint64, h peerGeneration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if before := d.peerGenerations[nodeID]; h.generation > before.generation ||
		h.generation == before.generation && h.incarnation > before.incarnation {
		d.peerGenerations[nodeID], d.unsaved[nodeID] = h, h
	}
}

// checkGeneration refuses a member that started with a lower disk generation than another of its
// incarnations reported.
func (d *diskState) checkGeneration(hello *transport.Hello) error {
	if known := d.generationOf(uint64(hello.NodeID)); hello.DiskGeneration < known.generation &&
		hello.Incarnation != known.incarnation {
		return &transport.Refusal{Reason: reasonStaleDisk, Text: hello.Name + " has stale data: its data directory is older than it reported earlier", Known: known.generation}
	}
	return nil
}

// savePeerGenerations stores the generations that peers have reported since the last call. Until
// then a restart of this node loses them.
func (n *Node) savePeerGenerations() {
	n.disk.mu.Lock()
	unsaved := maps.Clone(n.disk.unsaved)
	clear(n.disk.unsaved)
	n.disk.mu.Unlock()
	if len(unsaved) == 0 {
		return
	}
	var cs []persistence.Change
	for nodeID, h := range unsaved {
		cs = append(cs, persistence.Change{Key: peerGenerationKey(nodeID),
			Value: binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, h.generation), h.incarnation)})
	}
	if err := n.opt.Store.Commit(cs); err != nil { // later reports supersede these
		n.opt.Logger.Debug("cannot store the disk generations of other nodes", "err", err)
	}
}

// broadcastGeneration records a new disk generation if the node has written data, and sends the
// durable generation to all peers if it has changed.
func (n *Node) broadcastGeneration() {
	n.replicas.WriteDiskGeneration(0, n.wal.Synced())
	generation, _ := n.replicas.DiskGeneration()
	if generation == n.disk.sentGeneration {
		return
	}
	n.disk.sentGeneration = generation
	for _, p := range n.peerList() {
		p.sendGeneration(generation)
	}
}

func (p *peer) sendGeneration(generation uint64) {
	// Without a session the frame is dropped. The next session starts with a new one.
	_ = p.Send(kindDiskGeneration, func(dst []byte) []byte { return binary.BigEndian.AppendUint64(dst, generation) })
}

// handleGeneration processes a kindDiskGeneration frame.
func (n *Node) handleGeneration(p *peer, body []byte) {
	if conn := p.conn.Load(); conn != nil && len(body) == 8 {
		n.disk.observe(p.id, peerGeneration{binary.BigEndian.Uint64(body), conn.Hello().Incarnation})
	}
}

// onRefused is called when another node refuses a connection from this node.
func (n *Node) onRefused(r *transport.Refusal) {
	switch r.Reason {
	case reasonStaleDisk:
		n.failWithDataLoss(errors.New("another node has seen newer data on this node, as happens when the data directory is replaced by an older copy"))
	case reasonForgotten:
		n.checkForgotten()
	}
}

// failWithDataLoss stops the node, and marks the store so that the next start resynchronizes from
// the other nodes.
func (n *Node) failWithDataLoss(cause error) {
	if n.force == forceBoot { // or the next start would accept the same data, and fail again
		cause = errors.Join(cause, n.removeForce())
	}
	if err := n.opt.Store.Commit([]persistence.Change{{Key: dataLostKey(), Value: []byte{}}}); err != nil {
		cause = errors.Join(cause, err)
	}
	n.opt.OnFailure(fmt.Errorf("%w: %w", ErrDataLoss, cause))
}
