package quorum

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/leveretmq/leveret/cluster/internal/raftutil"
	"github.com/leveretmq/leveret/internal/iolock"
)

// replica is this node's member of the Raft group of one queue. It has no goroutine of its own.
// Whichever goroutine has input for it (the reader of a connection, a goroutine that appends to the
// queue, or the driver) takes mu, steps Raft and processes the result; see withRaft.
type replica struct {
	// These fields are immutable.
	n    *Node
	id   uint64 // the queue ID, which is also the group of its records in the message store
	self uint64 // the Raft ID of this replica
	// stream is nil unless the queue is a stream.
	stream *streamReplica

	woken bool // the replica is in pendingReplicas.woken, whose mu guards this field

	memoryBytes atomic.Int64 // see Node.MemoryBytes

	// lifecycleMu is held during start and remove, because start releases mu while it opens a stream's files. Both
	// can wait for the disk, so their callers must not hold the broker's lock.
	lifecycleMu iolock.Mutex

	// mu guards the fields below, except quiescence.pendingTicks. It is taken after the queue's
	// mutex and before Node.mu.
	mu iolock.Mutex
	raftState
	proposals
	logState
	state           *appliedState
	lead            *leadership // nil unless this node has the queue open as its leader
	leadershipCount uint64      // leaderships since startup; numbers the epochs
	openScheduled   bool        // a call of openQueue is queued
	callbacks       []func()    // commit callbacks that are ready; see runCallbacks
	inCallbacks     bool
	pass            *pass // the pass that holds mu, or nil
	quiescence
	stopErr          error // why the replica has stopped, or nil
	corruptErr       error // why the replica should be replaced; see markCorrupt
	corruptStepDowns int   // how often it has stepped down since markCorrupt
}

// raftState is the Raft instance of a replica and the state derived from it. replica.mu guards it.
type raftState struct {
	// raw is nil until start. storage holds the unapplied and the retained entries; Raft never
	// reads the message store.
	raw      *raft.RawNode
	storage  *raft.MemoryStorage
	retained retention // accounts for the applied entries in storage
	// applied is the index of the last entry reflected in replica.state.
	applied uint64
	// hard is the latest hard state from Raft. The next trailer stores it.
	hard hardState
	// conf is the configuration at the applied index, and confBytes is its encoding.
	conf               *pb.ConfState
	confBytes          []byte
	nodeOf             map[uint64]uint64 // node IDs by replica ID
	wanted             []uint64          // the replicas that the definition wants as voters
	leaving            []uint64          // the replicas that stay in the definition until the group has removed them
	lost               []uint64          // wanted or leaving replicas that have lost data
	moving             bool              // see Queue.Moving
	pendingConfIndex   uint64            // index of the last membership change that this replica proposed
	isLeader           bool              // it is the Raft leader and has applied an entry of its own term
	wonElection        bool              // it is the Raft leader, as of the last Ready
	announced          []byte            // the last confBytes that all replicas are known to get
	ignoredPreVote     *pb.Message       // received since the last tick; see stepPreVote
	termBegan          time.Time         // see awaitsSlowVotes
	restored           restoration
	responses          []pendingResponse
	dropped            *droppedEntries // nil unless the disk is short of space
	catchingUp         bool            // a catchUp is queued or running
	lastCatchUpWarning time.Time       // when a failed catch-up was last logged
}

// pendingResponse holds Raft responses, such as votes and acknowledgements of entries, that must
// not be delivered until the message store is durable up to and including the append at pos.
type pendingResponse struct {
	pos      uint64
	messages []*pb.Message
}

// Flow control limits for Raft.
const (
	maxMessageBytes  = 1 << 20 // entries in one MsgApp
	maxInflightBytes = 8 << 20 // entries in flight to one follower
)

// start makes the writes that initialization had to postpone, and creates the Raft instance. It
// returns false if the replica is already running, has stopped, or is waiting for its definition.
func (r *replica) start() bool {
	r.lifecycleMu.Lock()
	defer r.lifecycleMu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.raw != nil || r.stopErr != nil || r.awaitsDefinition {
		return false
	}
	r.catchPanic(func() {
		if r.stale {
			r.writeTombstone()
			r.stale = false
		}
		if r.stream != nil {
			r.stream.open()
		}
		if r.needsOrigin {
			r.writeOrigin()
		}
		if r.membersReplayed { // before releaseTrailers releases the replayed entries
			r.writeState()
		}
		r.restate(r.toRestate)
		r.toRestate = nil
		r.releaseTrailers()
		var err error
		r.raw, err = raft.NewRawNode(&raft.Config{ID: r.self, Storage: r.storage, Applied: r.applied,
			HeartbeatTick: 1, ElectionTick: electionTicks,
			AsyncStorageWrites: true, PreVote: true, CheckQuorum: true,
			DisableProposalForwarding: true, StepDownOnRemoval: true,
			MaxSizePerMsg: maxMessageBytes, MaxInflightMsgs: 1024, MaxInflightBytes: maxInflightBytes,
			Logger: raftutil.Logger(r.n.opts.Logger)})
		if err != nil {
			panic(err)
		}
	})
	r.setTicking(true)
	return r.stopErr == nil
}

// withRaft is the usual way to use Raft. It calls f with r.mu held, processes Raft's output, and
// then runs the commit callbacks that became ready. It does nothing if the replica has not started
// or has stopped. The caller must hold neither r.mu nor the queue's mutex.
func (r *replica) withRaft(f func()) {
	r.mu.Lock()
	r.withRaftLocked(f)
	r.mu.Unlock()
	r.runCallbacks()
}

// withRaftLocked is withRaft for a caller that holds r.mu. It also ends the leadership of a stopped
// replica, and schedules openQueue when a leader is ready for it. The caller must afterwards call
// runCallbacks with no lock held, or wake the driver to do so.
func (r *replica) withRaftLocked(f func()) {
	if r.raw == nil { // not started yet
		return
	}
	r.setTicking(true)
	r.catchPanic(func() {
		f()
		r.processReady()
	})
	if r.stopErr != nil {
		r.endLeadership(r.lead)
	}
	if r.canOpenQueue() {
		r.openScheduled = true
		r.n.scheduleOpen(r)
	}
}

// catchPanic calls f unless the replica has stopped. Raft panics when its storage violates an
// invariant, and so does this package; catchPanic turns a panic into the failure of one replica
// instead of the whole node. r.mu must be held.
func (r *replica) catchPanic(f func()) {
	if r.stopErr != nil {
		return
	}
	if err := raftutil.CatchPanic(f); err != nil {
		r.fail(err)
		r.setTicking(r.raw != nil) // the tick ends the leadership, if the caller does not
	}
}

// fail stops the replica. A stopped replica keeps its records but takes no part in Raft, and
// LostReplicas reports it for replacement. r.mu must be held.
func (r *replica) fail(err error) {
	if r.stopErr != nil {
		return
	}
	if r.stopErr = err; !errors.Is(err, errLost) { // data loss is logged once for the whole node
		r.n.opts.Logger.Error("queue replica stopped; it will be replaced when the queue has a leader on another node", "queue", r.id, "err", err)
	}
	if r.stream != nil {
		r.stream.updateServing()
	}
	r.n.noteDamaged(r)
}

// runCallbacks runs the ready commit callbacks in index order, on one goroutine at a time. The
// caller must hold neither r.mu nor the queue's mutex.
func (r *replica) runCallbacks() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.callbacks) > 0 && !r.inCallbacks {
		callbacks := r.callbacks
		r.callbacks, r.inCallbacks = nil, true
		r.mu.Unlock()
		for _, f := range callbacks {
			f()
		}
		r.mu.Lock()
		if r.inCallbacks = false; r.callbacks == nil {
			r.callbacks = dropFront(callbacks, len(callbacks))
		}
	}
}

// processReady drains Raft's output: it stores entries, applies committed entries, sends messages,
// and proposes staged entries when a round is due. If the replica is no longer the leader, it ends
// the leadership.
//
// Raft runs with AsyncStorageWrites, so storage work arrives as messages to two pseudo threads.
// Both are handled inline, and neither waits for an fsync. r.mu must be held.
func (r *replica) processReady() {
	for {
		r.sendDurableResponses()
		if !r.raw.HasReady() && !r.propose(false) {
			return
		}
		rd := r.raw.Ready()
		if rd.SoftState != nil {
			r.wonElection = rd.RaftState == raft.StateLeader
		}
		if rd.SoftState != nil && rd.RaftState != raft.StateLeader {
			if r.isLeader && r.corruptErr != nil {
				r.corruptStepDowns++
			}
			r.isLeader = false
			r.held = nil
			r.roundEnd, r.prevRoundEnd = 0, 0 // these rounds may never commit, and the replica may lead again
			r.endLeadership(r.lead)
		}
		if rd.SoftState != nil && r.hasReachableLeader() {
			r.n.endElection(r)
		}
		for _, m := range rd.Messages {
			switch m.GetTo() {
			case raft.LocalAppendThread:
				r.persist(m)
			case raft.LocalApplyThread:
				r.apply(m.GetEntries())
				r.deliverResponses(m.GetResponses())
			default:
				r.sendOrHold(m)
			}
		}
	}
}

// sendDurableResponses delivers the pending responses whose writes have been fsynced. r.mu must be
// held.
func (r *replica) sendDurableResponses() {
	if r.stream != nil && r.stream.mustThrottle() {
		return
	}
	durable := r.n.log.Durable()
	var messages []*pb.Message
	for len(r.responses) > 0 && r.responses[0].pos < durable {
		if messages == nil {
			messages = slices.Clip(r.responses[0].messages)
		} else {
			messages = append(messages, r.responses[0].messages...)
		}
		r.responses = dropFront(r.responses, 1)
	}
	r.deliverResponses(dropSupersededAcks(messages))
}

// dropSupersededAcks removes each successful MsgAppResp that the next one makes redundant.
func dropSupersededAcks(messages []*pb.Message) []*pb.Message {
	var next *pb.Message
	for i, m := range slices.Backward(messages) {
		switch {
		case m.GetType() != pb.MsgAppResp:
		case m.GetReject():
			next = nil
		case next != nil && next.GetTo() == m.GetTo() && next.GetTerm() == m.GetTerm() &&
			next.GetIndex() >= m.GetIndex():
			messages[i] = nil
		default:
			next = m
		}
	}
	return slices.DeleteFunc(messages, func(m *pb.Message) bool { return m == nil })
}

// deliverResponses steps the responses addressed to this replica and sends the others. A leader
// counts toward its own quorum through such a local response. r.mu must be held.
func (r *replica) deliverResponses(messages []*pb.Message) {
	for _, m := range messages {
		if m.GetTo() == r.self {
			_ = r.raw.Step(m) // Raft rejects only responses from an earlier term
		} else {
			r.n.sendRaftMessage(r, m)
		}
	}
}

// persist handles a MsgStorageAppend: it writes the snapshot, entries and hard state to the message
// store and requests an fsync. The message's responses are held until these writes and all earlier
// ones of the replica are durable. A change of only the commit index is not written; it goes into
// the next trailer. r.mu must be held.
func (r *replica) persist(m *pb.Message) {
	if m.Term != nil { // every later trailer must carry the new hard state
		if m.GetTerm() != r.hard.term {
			r.termBegan = time.Now()
		}
		r.hard = hardStateOf(m)
		r.committed.Store(r.hard.commit)
	}
	if s := m.GetSnapshot(); !raft.IsEmptySnap(s) {
		r.installSnapshot(s)
	}
	if es := m.GetEntries(); len(es) > 0 {
		r.appendEntries(es)
	}
	if len(m.GetResponses()) == 0 {
		return
	}
	if r.writtenHard.term != r.hard.term || r.writtenHard.vote != r.hard.vote {
		r.writeState()
	}
	isRequested := len(r.responses) > 0 && r.responses[len(r.responses)-1].pos == r.last.pos
	r.responses = append(r.responses, pendingResponse{r.last.pos, m.GetResponses()})
	if r.last.pos > 0 && !isRequested {
		r.requestSync()
	}
}

// appendEntries adds entries to the Raft log, replacing any entries from the same index on. It
// writes them to the message store unless stage has already done so. r.mu must be held.
func (r *replica) appendEntries(es []*pb.Entry) {
	written := r.unstage(es)
	if !written {
		r.truncateFrom(es[0].GetIndex())
	}
	if err := r.storage.Append(es); err != nil {
		panic(err)
	}
	if !written {
		for _, e := range es {
			r.writeEntry(e)
		}
	}
}

// apply applies committed entries to the applied state and releases the records that they make
// obsolete. On the leader it then releases the confirms and deliveries that waited for them. The
// leader's queue.Queue is not involved: it made these changes before it appended the entries. r.mu
// must be held.
func (r *replica) apply(es []*pb.Entry) {
	released := r.n.log.Begin()
	var toRestate []op // see appliedState.applyControl
	for _, e := range es {
		if e.GetType() != pb.EntryNormal {
			r.applyConfChange(e)
		} else {
			toRestate = append(toRestate, r.applyEntry(e, func(old record) { released.Release(old.pos, old.size) })...)
		}
		r.dropUnapplied(e.GetIndex())
		r.applied = e.GetIndex()
		r.retained.add(e)
		if !r.isLeader && r.wonElection && e.GetTerm() == r.hard.term {
			r.isLeader, r.pendingConfIndex = true, 0 // its earlier proposals are applied or discarded
		}
	}
	released.Commit()
	r.restate(toRestate)
	r.releaseTrailers()
	r.compact()
	if r.stream != nil { // before the confirms, so that a client can read what was confirmed
		r.stream.onApplied()
	}
	if r.lead != nil {
		if r.pass != nil {
			r.pass.expectLocalFrames(r)
		}
		r.lead.onApplied(r.applied)
	}
}

// applyEntry applies one normal entry, and calls onRemove for each record that is no longer needed.
// It returns the control records to restate. r.mu must be held.
func (r *replica) applyEntry(e *pb.Entry, onRemove func(old record)) (toRestate []op) {
	u, i := r.unappliedByIndex[e.GetIndex()], 0
	_, err := eachOp(e.GetData(), func(o *op) {
		r.state.advance(o)
		if o.kind != opStore {
			toRestate = append(toRestate, r.state.applyControl(o, e.GetIndex(), u.trailerPos, onRemove)...)
			return
		}
		if r.stream != nil {
			r.stream.apply(o)
		}
		p := u.stores[i]
		i++
		if old := r.state.store(o.x, p.record, o.attr); old.pos != 0 { // a catch-up had already copied the message
			onRemove(old)
		}
	})
	if err != nil {
		panic(err)
	}
	r.state.lastBatches = u.lastBatches
	return toRestate
}

// applyConfChange applies a committed membership entry and writes the new configuration. A leader
// then notifies the removed replicas. r.mu must be held.
func (r *replica) applyConfChange(e *pb.Entry) {
	before := slices.Concat(r.conf.GetVoters(), r.conf.GetLearners())
	r.applyMembers(e)
	r.writeState()
	r.membersPos = r.last.pos
	for _, id := range before {
		if r.isLeader && !r.isMember(id) && id != r.self {
			r.sendRemovedWhenDurable(id)
		}
	}
}

// setConf sets the configuration and its cached encoding. r.mu must be held.
func (r *replica) setConf(c *pb.ConfState) { r.conf, r.confBytes = c, encodeConf(c) }

// tick advances the Raft clock and runs the replica's periodic checks. Only the driver calls it. If
// r.mu is busy, tick does not wait, and a later call makes up for the missed tick, though never for
// enough of them to cause an election timeout.
func (r *replica) tick(budget *tickBudget) {
	r.pendingTicks = min(r.pendingTicks+1, electionTicks/2)
	if !r.mu.TryLock() {
		return
	}
	r.compactIdle()
	r.logMetadataIndex()
	r.ignoredPreVote = nil
	var skip, idle bool
	r.withRaftLocked(func() {
		if skip, idle = r.decideTick(budget.omit); skip || r.awaitsSlowVotes() {
			r.pendingTicks = 0
		}
		successor := r.raw.BasicStatus().LeadTransferee
		for ; r.pendingTicks > 0; r.pendingTicks-- {
			r.raw.Tick()
		}
		r.renewSlowTransfer(successor)
		if !skip {
			r.sendHeldCommits()
		}
		r.processReady()
		r.forceSingleVoter()
		r.tickRestored()
		r.tickUnanimity()
		r.reconcileMembers()
		if budget.announcements > 0 && r.mustAnnounce() {
			budget.announcements--
			r.announceMembers()
		}
		r.stepDownIfCorrupt()
	})
	if r.raw == nil || r.stopErr != nil || idle && !r.hasPeriodicWork() {
		r.setTicking(false)
	}
	r.mu.Unlock()
	r.runCallbacks()
}

func (r *replica) isStopped() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stopErr != nil
}

// canOpenQueue reports whether a new leadership can begin. The conditions are:
//
//   - The replica is the leader, and has no leadership that is open or scheduled.
//   - Its whole log is applied. An entry of an earlier leadership could otherwise still commit, and
//     the new queue would reuse its sequence numbers.
//   - The node's definitions are at least as new as those of every earlier leader; see
//     Options.MetadataIndex and Options.MetadataStale.
//   - No leadership transfer is in progress, during which Raft drops proposals.
//
// r.mu must be held.
func (r *replica) canOpenQueue() bool {
	return r.stopErr == nil && r.isLeader && r.lead == nil && !r.openScheduled &&
		r.applied >= r.last.index &&
		r.state.metadataIndex <= r.n.opts.MetadataIndex() &&
		(r.n.opts.MetadataStale == nil || !r.n.opts.MetadataStale()) &&
		r.raw.BasicStatus().LeadTransferee == 0
}

// updateQueuePosition tells the leader's queue, if it is open on this node, that the record of a
// message has moved. r.mu and the queue's mutex must be held.
func (r *replica) updateQueuePosition(seq, from, to uint64) {
	if r.lead != nil && r.lead.q != nil && r.stream == nil { // the queue of a stream reads no records
		r.lead.q.UpdatePosition(seq, from, to)
	}
}
