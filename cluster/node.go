package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/bootstrap"
	"github.com/leveretmq/leveret/cluster/gossip"
	"github.com/leveretmq/leveret/cluster/metalog"
	"github.com/leveretmq/leveret/cluster/quorum"
	"github.com/leveretmq/leveret/cluster/remote"
	"github.com/leveretmq/leveret/cluster/remotestream"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/persistence"
)

// Options configures Open and the functions that act for a stopped node.
type Options struct {
	Name     string // this node's name, such as rabbit@host1
	Address  string // the address at which other nodes reach Listener
	Listener net.Listener
	// Dial opens connections to other nodes. The default is TCP.
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	Seeds  []string // addresses for discovery, including this node's; empty means only this node
	Secret []byte   // shared by all nodes of the cluster
	// AcceptedSecret and TLS are those of transport.Options.
	AcceptedSecret []byte
	TLS            *tls.Config
	Store          persistence.Meta // holds the membership state and the definitions
	FS             persistence.FS   // holds the metadata Raft log and ForceFile
	Dir            string           // the data directory; used only in messages to operators
	Logger         *slog.Logger
	// Tags and PlacementTag are those of meta.Node.
	Tags         map[string]string
	PlacementTag string
	// Streams holds the segment files of the node's replicas.
	Streams *stream.Stores
	// Quotas is the broker's, which opens after the replicas have begun to count. It may be nil.
	Quotas *quota.Ledger
	// ServeCLI is set by Port.Attach; see transport.Options.
	ServeCLI func(*transport.Conn) error
	// standby is set by Port.Attach. It takes over the port when the node stops.
	standby *transport.Transport
	// Promoted makes a node without seeds bootstrap a cluster without waiting for other nodes.
	Promoted bool
	// AvoidLocalPlacement places new queues on another node. It is for tests.
	AvoidLocalPlacement bool
	// SnapshotEntries is metalog.Options.SnapshotEntries. It is for tests.
	SnapshotEntries uint64
	// PauseMinority blocks publishers while the node may be missing bindings; see Node.HasLease.
	PauseMinority bool
	// OnWaiting is called while startup is blocked, with a description of what it waits for.
	OnWaiting func(why string)
	// OnFailure is called when this node can no longer participate in the cluster.
	OnFailure func(error)
}

// Node is this node's membership in a cluster. It implements broker.Cluster and broker.MetadataLog.
type Node struct {
	startedGroup atomic.Pointer[metalog.Group] // group, for appliedIndex, which every entry of every queue calls

	opt           Options
	transport     *transport.Transport
	discovery     *bootstrap.Discovery
	httpServer    *http.Server
	mux           *http.ServeMux
	httpTransport *http.Transport // for requests to other nodes
	tasks         sync.WaitGroup  // the HTTP server and the background loops
	stop          chan struct{}   // closed by Close
	gossip        *gossip.Members
	wal           *metalog.WAL
	replicas      *quorum.Node // the replicated queues; nil until Discover has returned
	startupState
	disk  diskState
	usage usageQueries
	// definitionChanges counts the changes to replicated queues, after replicas has received them.
	definitionChanges atomic.Uint64
	minoritySeconds   atomic.Int64               // see trackIsolation
	rebalancer        atomic.Pointer[rebalancer] // nil until Rebalance is called
	replicator        atomic.Pointer[replicator] // nil until ReplicateByDefault is called

	mu                sync.Mutex // guards the fields below; acquired after Broker.mu
	self              identity   // the zero value until the node belongs to a cluster
	broker            *broker.Broker
	group             *metalog.Group
	earlyLockRequests []func(error) // calls of WithWriteLock before group exists
	peerChanges       uint64        // counts the calls of setFlag
	peerTable
}

// startupState is the state that a Node needs until it has joined its cluster.
type startupState struct {
	incarnation     uint64         // at startup; see transport.Hello.Incarnation
	forgotten       ForgottenError // not empty if the other nodes have removed this node
	isNew           bool           // this is the first start as a member
	delaysClients   atomic.Bool    // AwaitRedundancy is waiting
	delaysReadiness atomic.Bool    // readinessLoop is waiting
	joinStart       time.Time      // when Join was called
	bootstraps      bool           // this node bootstraps a new cluster
	snapshotApplied chan struct{}  // signalled when a metadata snapshot has been applied
	writable        chan struct{}  // see MetadataWritable
	joined          atomic.Bool    // Join has returned; see metadataStale
	hasGroup        atomic.Bool    // Node.group is set, and can be read without mu

	force      string // see readForce
	mark       string // see readMark; after Join, only completeForcedStart changes it
	restored   restoredQueues
	formerName string      // not empty if the node was renamed; see adoptName
	members    []meta.Node // as found in the store at startup
	meeting    meeting
	recovery   atomic.Pointer[recoveryState] // nil until RestoreReplicas has examined the disk
}

// peerTable tracks the other nodes. Node.mu guards it.
type peerTable struct {
	peersByName  map[string]*peer
	peersByID    map[uint64]*peer
	sessions     map[*transport.Peer]*peer // the node at the other end of each session
	forgottenIDs map[uint64]bool           // IDs of the nodes that were removed from the cluster
	abandoned    []string                  // names of the nodes that force_boot --alone has yet to remove
	protocols    map[uint64]int            // the last protocol version agreed with each node, by ID
	olderJoiners map[string]time.Time      // by name; see noteJoiner
	maintenance  bool                      // this node is in maintenance mode; see SetMaintenance
}

func newPeerTable() peerTable {
	return peerTable{peersByName: map[string]*peer{}, peersByID: map[uint64]*peer{},
		sessions: map[*transport.Peer]*peer{}, forgottenIDs: map[uint64]bool{}, olderJoiners: map[string]time.Time{}}
}

// Open loads the node's membership state and opens the inter-node port. From then on the node
// responds to discovery requests.
func Open(o Options) (*Node, error) {
	o.Tags = sharedTags(&o)
	n := &Node{opt: o, stop: make(chan struct{}), mux: http.NewServeMux(),
		startupState: startupState{snapshotApplied: make(chan struct{}, 1), writable: make(chan struct{})},
		peerTable:    newPeerTable()}
	stored, err := loadState(o.Store)
	if err != nil {
		return nil, err
	}
	if n.force, err = readForce(o.FS); err != nil {
		return nil, err
	}
	if n.mark, err = readMark(o.FS); err != nil {
		return nil, err
	}
	if err = stored.checkName(o.Name, n.force == ForceAlone); err != nil {
		return nil, err
	}
	n.formerName, n.members = stored.formerName(o.Name), stored.members()
	n.self, n.forgotten, n.protocols = stored.identity, stored.forgotten, stored.protocols
	n.meeting, n.restored.node = meeting{node: n, pending: stored.lacksAddresses()}, n
	n.disk.dataLost = stored.dataLost
	n.disk.peerGenerations, n.disk.unsaved = stored.peerGenerations, map[uint64]peerGeneration{}
	n.disk.storageEpoch.Store(stored.storageEpoch)
	incarnation, err := transport.NextIncarnation(time.Now(), stored.incarnation, n.saveIncarnation)
	if err != nil {
		return nil, err
	}
	n.incarnation = incarnation
	n.transport, err = transport.Open(transport.Options{Name: o.Name, Address: o.Address,
		Incarnation: incarnation, StoreIncarnation: n.saveIncarnation,
		Secret: o.Secret, AcceptedSecret: o.AcceptedSecret, TLS: o.TLS, Listener: o.Listener, Dial: o.Dial,
		Admit: n.admit, Classes: deliveryClasses(), Handle: n.handleFrame, OnReadEnd: n.onReadEnd,
		OnUp: n.onPeerUp, OnSuspect: n.onPeerSuspect, OnRecover: n.onPeerRecover,
		OnDown: n.onPeerDown, ServeCLI: o.ServeCLI, Logger: o.Logger,
		DiskGeneration: n.disk.startGeneration.Load, StorageEpoch: n.disk.storageEpoch.Load, OnRefused: n.onRefused,
		Claim: n.claim, OnClaimed: n.onClaimed})
	if err != nil {
		return nil, err
	}
	if broker.HasCurrentVersion(stored.definitions) {
		requireEncryption(n.transport, o.standby)
	}
	n.httpTransport = &http.Transport{DialContext: n.transport.DialHTTP, IdleConnTimeout: time.Minute}
	seeds := o.Seeds
	if len(seeds) == 0 {
		seeds = []string{o.Address}
	}
	n.discovery, err = bootstrap.Open(bootstrap.Options{Transport: n.transport, Seeds: seeds, OnSeed: n.noteJoiner,
		HasData: stored.hasData, Cluster: stored.clusterID, Logger: o.Logger, OnWaiting: o.OnWaiting})
	if err != nil {
		return nil, errors.Join(err, n.transport.Close())
	}
	if (n.force == ForceReset || o.Promoted) && len(o.Seeds) == 0 {
		n.discovery.ForceBootstrap()
	}
	n.updatePeers(stored.nodes)
	n.startHTTPServer()
	return n, nil
}

// Discover returns when this node is a member of a cluster, or has decided to bootstrap one. A node
// that is not a member yet blocks for as long as seeds that the decision depends on are
// unreachable.
func (n *Node) Discover(ctx context.Context) error {
	if n.self.clusterID == "" {
		if err := n.findCluster(ctx); err != nil {
			return err
		}
	} else if err := n.meeting.meetMembers(ctx); err != nil {
		return err
	}
	n.replicas = quorum.New(quorum.Options{NodeID: n.self.nodeID, Incarnation: n.incarnation,
		CurrentIncarnation: n.transport.Incarnation, OnStaleIncarnation: n.onStaleIncarnation,
		Fetch: n.fetchFromPeer, MetadataIndex: n.appliedIndex, MetadataStale: n.metadataStale,
		AfterStored:      n.afterStored,
		Quotas:           n.opt.Quotas,
		UsesTransactions: func() bool { return n.broker.Transactions.IsOn() },
		PendingDeletion:  n.pendingDeletion,
		IsForgotten:      n.isForgotten, NodeName: n.nodeName, Streams: n.opt.Streams, Logger: n.opt.Logger})
	return nil
}

// Bootstraps reports whether this node bootstraps a new cluster. It is valid after Discover.
func (n *Node) Bootstraps() bool { return n.bootstraps }

// findCluster joins an existing cluster, or decides to bootstrap a new one.
func (n *Node) findCluster(ctx context.Context) error {
	d, err := n.discovery.Decide(ctx)
	if err != nil {
		return fmt.Errorf("find the cluster: %w", err)
	}
	if n.bootstraps = d.Bootstrap; d.Bootstrap {
		return nil
	}
	return n.joinCluster(ctx, d.Cluster, d.Address)
}

// metadataTimeout bounds the metadata changes that this package waits for. When it expires during
// startup, the node continues with the definitions that it has.
const metadataTimeout = 5 * time.Second

// Join makes b, which must have been opened with this Node, part of the cluster. It starts the
// metadata Raft group, gossip and the background loops, and waits for the definitions; see catchUp.
func (n *Node) Join(ctx context.Context, b *broker.Broker) error {
	n.joinStart, n.isNew = time.Now(), n.bootstraps || b.Nodes.ClusterID() == ""
	defer func() {
		n.joined.Store(true)
		n.replicas.WakeReplicas()
	}()
	if n.disk.startsLog && n.mark == allRestoredMark {
		if err := n.restored.adoptCopies(ctx, b); err != nil {
			return err
		}
	}
	if err := n.openGroup(b); err != nil {
		return err
	}
	if n.bootstraps {
		if err := n.bootstrapCluster(ctx, b); err != nil {
			return err
		}
	} else if err := n.transport.Join(n.self.clusterID, uint32(n.self.nodeID)); err != nil {
		return err
	}
	n.httpTransport.CloseIdleConnections() // their handshakes identified this node as a non-member
	if err := n.startGossip(); err != nil {
		return err
	}
	n.tasks.Go(n.membershipLoop)
	n.tasks.Go(n.downNodeLoop)
	n.tasks.Go(n.conversionLoop)
	n.tasks.Go(n.replicaLoop)
	n.tasks.Go(n.moveLoop)
	n.tasks.Go(n.versionLoop)
	n.tasks.Go(n.healthLogLoop)
	if n.bootstraps {
		return nil
	}
	if len(n.opt.Seeds) > 0 {
		n.tasks.Go(n.checkSeeds)
	}
	return n.catchUp(ctx, b)
}

// metadataStale reports whether the node is still catching up with the definitions at startup. A
// policy may have changed while it was down, so it serves no queue to other nodes until then, just as
// it accepts no clients.
func (n *Node) metadataStale() bool { return !n.joined.Load() }

// checkSeeds warns about seeds of another cluster. It ends at Close at the latest.
func (n *Node) checkSeeds() {
	ctx, cancel := n.untilClosed()
	defer cancel()
	n.discovery.CheckSeeds(ctx)
}

// untilClosed returns a context that Close cancels. The caller must call cancel.
func (n *Node) untilClosed() (ctx context.Context, cancel context.CancelFunc) {
	ctx, cancel = context.WithCancel(context.Background())
	n.tasks.Go(func() { // ends when ctx is canceled
		select {
		case <-n.stop:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, cancel
}

// bootstrapCluster creates a new cluster with this node as its only member.
func (n *Node) bootstrapCluster(ctx context.Context, b *broker.Broker) error {
	wasStandalone := b.Nodes.ClusterID() != "" // its queues may hold anything that this version writes
	if err := b.InitCluster(ctx, nil); err != nil {
		return err
	}
	if _, err := b.Nodes.Add(ctx, n.opt.Name, n.opt.Address); err != nil {
		return err
	}
	if wasStandalone || !n.awaitsOlderJoiner() {
		if err := b.Version.Raise(ctx); err != nil {
			return err
		}
	}
	if err := n.storeTags(ctx); err != nil {
		return err
	}
	n.becomeWritable()
	id := b.Nodes.ClusterID()
	if err := n.saveIdentity(identity{id, 0}); err != nil {
		return err
	}
	n.opt.Logger.Info("bootstrapped a new cluster", "cluster", id)
	return n.transport.Join(id, 0)
}

// catchUp waits for the definitions. A node without usable definitions waits for a snapshot until
// ctx ends. Then the node waits up to metadataTimeout for the write lock, which implies that it has
// applied all changes. If that fails, it keeps trying in the background.
func (n *Node) catchUp(ctx context.Context, b *broker.Broker) error {
	if b.Nodes.ClusterID() == "" || n.disk.needsSnapshot() {
		n.opt.OnWaiting("the definitions from the other nodes")
		select {
		case <-n.snapshotApplied:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	ready, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	stale := b.StaleTransientQueues()
	initialize := func(ctx context.Context) error {
		err := n.adoptName(ctx)
		if err == nil {
			err = b.InitCluster(ctx, stale)
		}
		if err == nil {
			err = n.storeTags(ctx)
		}
		if err == nil {
			n.finishResync()
			n.becomeWritable()
			n.tasks.Go(n.forgetAbandoned) // ends at Close at the latest
		}
		return err
	}
	if err := initialize(ready); err != nil {
		n.opt.Logger.Warn("cannot reach a majority of the cluster's nodes; declarations and other metadata changes fail until you start or reconnect the missing nodes",
			"err", err)
		n.tasks.Go(func() { n.retryInit(initialize) }) // ends with a majority, or at Close
	}
	return ctx.Err()
}

// becomeWritable is called once, when the node has first held the metadata write lock.
func (n *Node) becomeWritable() {
	if n.mark != "" {
		n.replicas.FinishRestore()
		n.tasks.Go(n.completeForcedStart)
	}
	close(n.writable)
}

// retryInit calls initialize until it succeeds or the node stops.
func (n *Node) retryInit(initialize func(context.Context) error) {
	for initialize(context.Background()) != nil && clocks.Sleep(retryInterval, n.stop) {
	}
}

// MetadataWritable returns a channel that is closed when this node has first held the metadata
// write lock, and can therefore change definitions.
func (n *Node) MetadataWritable() <-chan struct{} { return n.writable }

// startGossip announces this node to its peers. It does not wait for them, because one may be
// frozen.
func (n *Node) startGossip() (err error) {
	if n.gossip, err = gossip.Open(gossip.Options{Transport: n.transport, OnChange: n.onGossipChange,
		Logger: n.opt.Logger}); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.peersByName {
		address := p.address
		n.tasks.Go(func() { // ends at Close
			// The transport logs unreachable nodes, and such a node joins the gossip itself later.
			_ = n.gossip.Join(address)
		})
	}
	return nil
}

// Addr returns the address on which the inter-node port listens.
func (n *Node) Addr() net.Addr { return n.transport.Addr() }

// Close hands over this node's leaderships and disconnects it. The node remains a member of the
// cluster. No frames or requests from other nodes are processed after Close returns.
func (n *Node) Close() error {
	if n.replicas != nil {
		// Accept even a node in maintenance mode as the new leader: that is better than none.
		n.replicas.SetMaintenance(n.NodeID(), false)
		n.replicas.TransferAllAndWait()
	}
	close(n.stop)
	var errs []error
	if n.gossip != nil {
		errs = append(errs, n.gossip.Close())
	}
	n.mu.Lock()
	group := n.group
	n.mu.Unlock()
	if group != nil {
		group.StepDown()
		group.Close()
	}
	if n.replicas != nil {
		n.replicas.Close()
	}
	n.httpTransport.CloseIdleConnections()
	errs = append(errs, n.httpServer.Close(), n.transport.Close())
	n.tasks.Wait()
	n.savePeerGenerations()
	n.markPeersDown()
	if n.wal != nil {
		errs = append(errs, n.wal.Close())
	}
	n.failEarlyLockRequests()
	return errors.Join(errs...)
}

// deliveryClasses returns the delivery guarantee for each frame kind.
func deliveryClasses() map[byte]transport.DeliveryClass {
	all := map[byte]transport.DeliveryClass{metalog.KindRaft: transport.Lossy,
		metalog.KindStatus: transport.Lossy, metalog.KindProposal: transport.Lossy,
		kindAlarms: transport.Reliable, kindDiskGeneration: transport.Reliable,
		remotestream.KindRequest: transport.Reliable, remotestream.KindResponse: transport.Reliable}
	for kind := range byte(remote.MaxFrameKind + 1) {
		all[kind] = transport.Reliable
	}
	all[quorum.KindRaft] = transport.Lossy
	for kind := quorum.KindRaft + 1; kind <= quorum.KindLast; kind++ {
		all[kind] = transport.Reliable
	}
	return all
}

// awaitTick waits for the next tick of a background loop. It returns false when the node stops.
func (n *Node) awaitTick(t *time.Ticker) bool {
	select {
	case <-t.C:
		return true
	case <-n.stop:
		return false
	}
}
