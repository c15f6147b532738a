package metalog

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/internal/framing"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// Timing of a Group. The fast tick drives the work that cannot wait for Raft's own tick.
const (
	fastTickInterval     = 50 * time.Millisecond
	fastTicksPerRaftTick = 5                // Raft ticks every 250 ms, so its election timeout is 2.5 to 5 s
	maxSlowdown          = 7                // failed elections extend that timeout to at most 20 to 40 s
	maxContendedHold     = 2 * time.Second  // how long a node may keep the lock after another node requested it
	leaderlessTimeout    = 5 * time.Second  // pending proposals fail after this long without a leader
	requestTimeout       = 10 * time.Second // bounds lock requests, proposals and membership changes
)

// defaultSnapshotEntries is the default for Options.SnapshotEntries.
const defaultSnapshotEntries = 10_000

// StateMachine holds the replicated metadata. Its methods are never called concurrently: Open may
// call Snapshot and Restore, and all later calls come from the group's goroutine.
type StateMachine interface {
	// Apply applies committed changes that are not reported through a Propose callback: those of
	// other nodes, and those of this node that failed with ErrOutcomeUnknown or were proposed
	// before a restart.
	Apply(index uint64, changes []byte)
	// Snapshot returns all committed data, including this node's own committed changes.
	Snapshot() []byte
	// Restore replaces all data with a snapshot. The snapshot comes from another node, or from this
	// node's log if the state machine is older than that snapshot.
	Restore(index uint64, snapshot []byte)
	// SetLagging is called with true when other nodes have stopped waiting for this node because it
	// did not apply committed changes in time, and with false when they wait for it again.
	SetLagging(lagging bool)
	// Failed reports that this node has permanently stopped participating in the group.
	Failed(err error)
}

// Sender sends frames to one other node. Send must not block. Frames may be lost.
type Sender = framing.Sender

// Options configures Open.
type Options struct {
	// ID is the Raft ID of this replica. It must never have been used by another replica, or with a
	// different Storage.
	ID uint64
	// Bootstrap starts a new group, with this node as its only voter, if Storage is empty. Without
	// it an empty replica waits to be added to an existing group.
	Bootstrap       bool
	Storage         Storage
	StateMachine    StateMachine
	Applied         uint64 // index of the last change that StateMachine already contains
	SnapshotEntries uint64 // applied entries between snapshots; 0 means 10,000
	Logger          *slog.Logger
	// Forced is set if Storage may lack entries that this node has acknowledged.
	Forced bool
	// LagsWithoutLease makes the node count as lagging while HasLease is false.
	LagsWithoutLease bool
	// Zones has the zones of the members by Raft ID, until SetZones replaces it. It may be nil.
	Zones meta.Zones
}

// Group is this node's member of the metadata Raft group. Its methods are safe for concurrent use,
// except for Propose.
type Group struct {
	opt   Options
	inbox inbox
	stop  chan struct{}
	wg    sync.WaitGroup

	openedAt      time.Time
	leaseUntil    atomic.Int64               // by Group.clock; see lease.go
	indispensable atomic.Bool                // see isIndispensable
	zones         atomic.Pointer[meta.Zones] // never nil

	// The remaining fields are owned by the run goroutine.
	replica
	lockState
	proposalState
	grantState
	peers           map[uint64]*peer // by Raft ID, including this node
	waiters         []appliedWaiter
	overdueIndex    uint64        // the highest index at which a waiter timed out; a node below it has no lease
	outbox          []*pb.Message // Raft messages for other nodes, until flushOutbox
	pendingConf     *confChange
	leader          uint64 // 0 means no known leader
	leaderChangedAt time.Time
	connectedAt     time.Time // when a node last became reachable
	votedAt         time.Time // when this node voted in the current term; zero once that term has a leader
	ownDisk         diskProbe
	ledTerm         uint64 // the last term in which this node was the leader since Open, or 0
	fastTicks       int    // counts the fast ticks
	campaignTick    int    // fast tick of the next early election; 0 means none
	slowdown        int    // Raft ticks that are skipped after each one, while elections keep failing
	lastChangeIndex uint64 // index of the last applied change
	confIndex       uint64 // index of the last applied membership change
	appliedAtTick   uint64 // a peer that has applied this index has caught up
	lagging         bool   // some other node reports that this node lags
	failureReported bool   // StateMachine.Failed has been called
}

// inbox holds the tasks that other goroutines have queued for the run goroutine, and the status
// that the run goroutine publishes for them.
type inbox struct {
	applied atomic.Uint64 // status.Applied

	wakeup chan struct{}

	mu         sync.Mutex // guards the fields below
	tasks      []func()
	frameBytes int // total size of the frames in tasks
	closed     bool
	status     Status
}

// Open starts this node's member of the group, resuming from the log in o.Storage if there is one.
func Open(o Options) (*Group, error) {
	if o.SnapshotEntries == 0 {
		o.SnapshotEntries = defaultSnapshotEntries
	}
	g := &Group{opt: o, stop: make(chan struct{}), peers: map[uint64]*peer{o.ID: {}}, leaderChangedAt: time.Now()}
	g.SetZones(o.Zones)
	g.inbox.wakeup = make(chan struct{}, 1)
	g.storage, g.openedAt = o.Storage, time.Now()
	if err := g.load(); err != nil {
		return nil, err
	}
	if last, _ := g.log.LastIndex(); last == 0 && o.Bootstrap {
		index := uint64(1)
		// If the state machine has data, an earlier log was lost. Skip ahead, because the state
		// machine may know of changes slightly after o.Applied.
		if o.Applied > 0 {
			index = o.Applied + 1<<16
		}
		data := append(new(lockState).append(nil), o.StateMachine.Snapshot()...)
		if err := g.bootstrap(o.ID, index, data); err != nil {
			return nil, err
		}
		g.opt.Applied = g.applied
	}
	if err := g.restoreSnapshot(); err != nil {
		return nil, err
	}
	if o.Forced {
		if err := g.force(o.Applied); err != nil {
			return nil, err
		}
	}
	if err := g.start(o.ID, o.Logger); err != nil {
		return nil, err
	}
	if slices.Equal(g.conf.GetVoters(), []uint64{o.ID}) {
		g.guard(func() { _ = g.node.Campaign() }) // a single voter need not wait for the election timeout
	}
	g.wg.Go(g.run)
	return g, nil
}

// restoreSnapshot loads the lock state from the last snapshot, and restores the state machine if it
// is older than the snapshot.
//
// It also releases every grant in the existing log, because the node no longer knows what it
// proposed under them. The node cannot have acted under a grant that is missing from its log.
func (g *Group) restoreSnapshot() error {
	s, err := g.log.Snapshot()
	if err != nil || raft.IsEmptySnap(s) {
		return err
	}
	data, err := g.lockState.parse(s.GetData())
	if err != nil {
		return err
	}
	if g.applied > g.opt.Applied {
		g.opt.StateMachine.Restore(g.applied, data)
	}
	g.releasedIndex, err = g.log.LastIndex()
	return err
}

// Close stops the group on this node and completes all outstanding callbacks. It must not be called
// from a callback.
func (g *Group) Close() {
	g.inbox.mu.Lock()
	closed := g.inbox.closed
	g.inbox.closed = true
	g.inbox.mu.Unlock()
	if !closed {
		close(g.stop)
	}
	g.wg.Wait()
}

// enqueue schedules f on the run goroutine. It returns false if the group is closed.
func (g *Group) enqueue(f func()) bool {
	g.inbox.mu.Lock()
	defer g.inbox.mu.Unlock()
	if g.inbox.closed {
		return false
	}
	g.inbox.tasks = append(g.inbox.tasks, f)
	select {
	case g.inbox.wakeup <- struct{}{}:
	default: // a wakeup is already pending
	}
	return true
}

// run is the group's event loop. It returns after Close.
func (g *Group) run() {
	// Nodes that tick in step would split the vote in every tenth election, so the phase is random.
	first := rand.IntN(fastTicksPerRaftTick)
	g.fastTicks = first
	t := time.NewTicker(1 + rand.N(fastTickInterval))
	defer t.Stop()
	for {
		select {
		case <-g.stop:
			g.runTasks()
			g.failAll(ErrClosed)
			return
		case <-g.inbox.wakeup:
		case <-t.C:
			if g.fastTicks == first {
				t.Reset(fastTickInterval)
			}
			g.fastTick()
		}
		g.runTasks()
		g.advance()
	}
}

func (g *Group) runTasks() {
	g.inbox.mu.Lock()
	tasks := g.inbox.tasks
	g.inbox.tasks, g.inbox.frameBytes = nil, 0
	g.inbox.mu.Unlock()
	for _, f := range tasks {
		f()
	}
}

// advance runs the lock protocol and Raft until neither makes progress, then sends the resulting
// frames and publishes the status.
func (g *Group) advance() {
	for progressed := true; progressed; {
		g.updateLease()
		g.serveLockRequests()
		g.updateOwnStatus()
		g.maybeGrantLock()
		progressed = g.processReady()
	}
	if g.err != nil && !g.failureReported {
		g.failureReported = true
		g.leader = 0
		g.opt.Logger.Error("metadata Raft group stopped on this node; it can no longer change metadata", "err", g.err)
		g.opt.StateMachine.Failed(g.err)
	}
	if g.err != nil {
		g.failAll(g.err)
	}
	g.flushOutbox()
	g.sendStatusChanges()
	g.releaseWaiters()
	g.publishStatus()
}

// failAll completes every outstanding callback. Lock requests and the membership change fail with
// err, and proposals with ErrOutcomeUnknown.
func (g *Group) failAll(err error) {
	g.failPending(ErrOutcomeUnknown)
	g.failLockRequests(err, func(lockRequest) bool { return true })
	g.finishConfChange(err)
	for _, w := range g.waiters {
		w.f()
	}
	g.waiters = nil
}

// fastTick does the periodic work: Raft ticks, elections and timeouts.
func (g *Group) fastTick() {
	if g.fastTicks++; g.fastTicks%fastTicksPerRaftTick == 0 {
		if g.leader != 0 {
			g.slowdown = 0
		}
		if g.fastTicks/fastTicksPerRaftTick%(1+g.slowdown) == 0 {
			g.guard(g.node.Tick)
		}
		g.broadcastStatus()
	}
	g.maybeChangeVoters()
	g.maybeCampaignEarly()
	g.maybeLeaveSlowDisk()
	g.checkTimeouts()
}

// processReady handles one Raft Ready: it stores entries, applies committed entries and queues
// messages for other nodes. It returns false if Raft had nothing to do.
func (g *Group) processReady() bool {
	rd, progressed := g.ready()
	if !progressed {
		return false
	}
	if rd.SoftState != nil && rd.SoftState.Lead != g.leader {
		g.leader, g.leaderChangedAt = rd.SoftState.Lead, time.Now()
		g.votedAt, g.ownDisk = time.Time{}, diskProbe{}
		g.resendPending()
	}
	for _, m := range rd.Messages {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			g.handleStorageAppend(m)
		case raft.LocalApplyThread:
			if g.leader == g.opt.ID {
				g.indispensable.Store(false) // until updateLease, because applying may take long
				g.flushOutbox()              // let the followers apply the entries in parallel
			}
			for _, e := range m.GetEntries() {
				g.apply(e)
			}
			g.deliverResponses(m.GetResponses())
			if g.applied >= g.opt.Applied { // otherwise the snapshot would contain changes after its index
				g.maybeSnapshot()
			}
		default:
			g.outbox = append(g.outbox, m)
		}
	}
	return true
}

// maybeSnapshot takes a snapshot and compacts the log if a snapshot is due.
func (g *Group) maybeSnapshot() {
	g.compact(g.opt.SnapshotEntries, func() []byte {
		return append(g.lockState.append(nil), g.opt.StateMachine.Snapshot()...)
	}, func(err error) {
		g.enqueue(func() { g.fail(err) })
	})
}

// handleStorageAppend persists a MsgStorageAppend. Its responses are delivered only after
// everything that they depend on is fsynced, so that a power failure cannot undo what this node has
// acknowledged.
//
// A message that only advances the commit index may safely be lost, so it does not cause an fsync.
// A change therefore costs each node one fsync, not two.
func (g *Group) handleStorageAppend(m *pb.Message) {
	responses, mustSync := m.GetResponses(), g.mustSync(m)
	g.noteElection(m)
	var synced func(error)
	if mustSync {
		g.unsynced = append(g.unsynced, responses)
		synced = g.onSynced
	} else if last := len(g.unsynced) - 1; last >= 0 { // the responses may depend on unsynced writes
		g.unsynced[last], responses = append(g.unsynced[last], responses...), nil
	}
	g.persist(m, synced)
	if s := m.GetSnapshot(); !raft.IsEmptySnap(s) && g.err == nil {
		g.installSnapshot(s)
	}
	if !mustSync {
		g.deliverResponses(responses)
	}
}

// onSynced is the Storage callback for the oldest unsynced append. It may run on any goroutine.
func (g *Group) onSynced(err error) {
	g.enqueue(func() {
		g.fail(err)
		g.deliverResponses(popFront(&g.unsynced))
	})
}

// StepDown asks the group to transfer leadership if this node is the leader. It is meant for
// shutdown, and does not wait for the transfer.
func (g *Group) StepDown() { g.enqueue(g.transferLeadership) }

// transferLeadership transfers leadership to the reachable voter with the highest applied index.
func (g *Group) transferLeadership() {
	best := uint64(0)
	for _, id := range g.conf.GetVoters() {
		if id != g.opt.ID && g.isReachable(id) && (best == 0 || g.peers[id].applied > g.peers[best].applied) {
			best = id
		}
	}
	if g.leader == g.opt.ID && best != 0 {
		g.guard(func() { g.node.TransferLeader(best) })
	}
}

// deliverResponses steps the responses that are addressed to this node and queues the others for
// sending.
func (g *Group) deliverResponses(responses []*pb.Message) {
	for _, m := range responses {
		if g.err != nil {
			return
		}
		if m.GetTo() == g.opt.ID {
			g.step(m)
		} else {
			g.outbox = append(g.outbox, m)
		}
	}
}

// apply applies one committed entry.
func (g *Group) apply(raw *pb.Entry) {
	index := raw.GetIndex()
	g.applied, g.appliedTerm = index, raw.GetTerm()
	g.noteCommitted(index, raw.GetTerm())
	if raw.GetType() != pb.EntryNormal {
		g.applyConfChange(raw)
		return
	}
	if len(raw.GetData()) == 0 {
		return // every new leader commits an empty entry
	}
	e, err := decodeEntry(raw.GetData())
	switch {
	case err != nil:
		g.opt.Logger.Error("skipping a metadata Raft log entry that this version cannot decode; check that all nodes run compatible versions",
			"index", index)
	case e.kind == entryGrant:
		if g.applyGrant(index, e) {
			g.onGrant()
		}
	case g.acceptChanges(e):
		if !g.completeProposal(index, e) && index > g.opt.Applied {
			g.opt.StateMachine.Apply(index, e.data)
		}
		g.lastChangeIndex = index
	}
}

// installSnapshot installs a snapshot from the leader. The snapshot does not reveal the outcome of
// this node's pending proposals, so they fail with ErrOutcomeUnknown. Its grant may predate a
// restart of this node, so the node releases that grant.
func (g *Group) installSnapshot(s *pb.Snapshot) {
	data, err := g.lockState.parse(s.GetData())
	if err != nil {
		g.err = err
		return
	}
	index := s.GetMetadata().GetIndex()
	g.applied, g.lastChangeIndex, g.conf = index, index, s.GetMetadata().GetConfState()
	g.failPending(ErrOutcomeUnknown)
	g.releasedIndex = max(g.releasedIndex, index)
	if index > g.opt.Applied {
		g.opt.StateMachine.Restore(index, data)
	}
}

// Errors that are passed to callbacks.
var (
	ErrNoMajority     = errors.New("cannot change metadata: no majority of the cluster's nodes can be reached")
	ErrAborted        = errors.New("the change was rolled back: another node took the metadata write lock before it was committed")
	ErrOutcomeUnknown = errors.New("the outcome of the change is unknown: no majority of the cluster's nodes acknowledged it")
	ErrClosed         = errors.New("the node is stopping")
)
