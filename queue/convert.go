package queue

import (
	"errors"
	"math"
	"runtime"
)

// An unreplicated queue can become a replicated queue while clients are using it. The Queue and its
// Consumers keep their identity, so callers need not look them up again. On the home node, Convert
// turns the queue into a proxy. On the other nodes, Redirect points the existing proxy at a new
// Remote.

// usersExcluded is the value of Queue.users during an exclusive pass. It is so far below zero that
// concurrent calls to enter cannot make users positive.
const usersExcluded = math.MinInt32 / 2

// enter returns the proxy state, or nil if this node hosts the queue. The result stays valid until
// the matching leave. During an exclusive pass, enter blocks on q.mu, so it must not be called from
// within such a pass.
func (q *Queue) enter() *proxyState {
	for q.users.Add(1) < 0 {
		q.users.Add(-1)
		q.WaitForPass()
	}
	return q.proxy.Load()
}

func (q *Queue) leave() { q.users.Add(-1) }

// runExclusivePass runs a pass during which no goroutine is between enter and leave. It retries
// instead of blocking new callers, because calls to enter may be nested.
func (q *Queue) runExclusivePass(f func(w *workspace)) {
	for q.mu.Lock(); !q.users.CompareAndSwap(0, usersExcluded); q.mu.Lock() {
		q.mu.Unlock()
		runtime.Gosched()
	}
	q.runPassAndUnlock(func(w *workspace) {
		f(w)
		q.users.Add(-usersExcluded)
	})
}

// ConsumerTransfer is the state of a consumer or getter that is moving to a new Remote.
type ConsumerTransfer struct {
	Consumer               *Consumer
	Started, Shared, Ended bool
	Active                 bool   // not waiting for a single active consumer to leave
	LastID                 uint64 // ID of the last delivery that the sink accepted
	NextSeq                uint64 // see Consumer.NextSeq
	Unacked                []UnackedDelivery

	// The link credit and its unfinished drain; see Consumer.Grant. Only Convert sets these fields.
	Limit    uint64
	Draining bool
	Replies  []GrantReply
}

// UnackedDelivery pairs the ID of an unacknowledged delivery with the message's sequence number.
type UnackedDelivery struct{ ID, Seq uint64 }

// baseTransferState returns the part of the transfer state that is stored in the Consumer itself.
// The queue's mutex must be held.
func baseTransferState(c *Consumer) ConsumerTransfer {
	return ConsumerTransfer{Consumer: c, Started: c.started, Shared: c.shared.Load(), Ended: c.cancelled}
}

// TransferState returns the consumer's state as known to the node that hosts the queue.
func (c *Consumer) TransferState() ConsumerTransfer {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	return c.q.transferState(c)
}

func (q *Queue) transferState(c *Consumer) ConsumerTransfer {
	t := baseTransferState(c)
	if c.released || q.closed {
		return t
	}
	cs := q.state.consumers[c.slot]
	t.LastID, t.Active, t.NextSeq = cs.sent, cs.level != nil && !cs.passive, c.nextSeq()
	for id := cs.firstSent(1, cs.sent); id != 0; id = cs.firstSent(id+1, cs.sent) {
		t.Unacked = append(t.Unacked, UnackedDelivery{id, cs.seq(id)})
	}
	return t
}

// Suspend permanently stops the assignment of messages to a consumer whose client is about to move
// to the new Remote. A message assigned to it would wait until Convert while other consumers receive
// later ones, and would then be delivered out of order. Suspend does nothing on a proxy.
func (c *Consumer) Suspend() {
	defer c.q.leave()
	if c.q.enter() != nil {
		return
	}
	c.q.runPass(func(w *workspace) {
		c.suspended = true
		if c.started && !c.cancelled && !c.released {
			c.q.apply(w, &command{Kind: doBlock, Slot: c.slot})
		}
	})
}

// Park records that the consumer's client has already moved to the new Remote. The consumer keeps
// its deliveries until Convert, which does not hand it over.
func (c *Consumer) Park() {
	c.q.mu.Lock()
	defer c.q.mu.Unlock()
	c.parked = true
}

// Redirect points a proxy at a new Remote. It first calls move, with the proxy locked and no call
// to the old Remote in progress. move must transfer the consumers, and can use stateOf to get the
// proxy's state for each.
func (q *Queue) Redirect(to Remote, move func(stateOf func(*Consumer) ConsumerTransfer)) {
	q.runExclusivePass(func(*workspace) {
		move(baseTransferState)
		if old := q.proxy.Load(); old.Peer() != to.Peer() {
			q.proxy.Store(&proxyState{Remote: to, formerPeer: old.Peer()})
		}
	})
}

// Successor takes over a queue's state during Convert. Its methods are called in the order listed
// here, with the queue's mutex held, and must not call the queue.
type Successor interface {
	// Record takes over the queue's reference to a log record. attr is valid only during the call.
	Record(seq, pos uint64, size uint32, attr []byte)
	// Control receives a control record about a message that was passed to Record; see the Control
	// constants.
	Control(kind uint8, x, y uint64)
	// Begin signals that all records have been passed. next is the next sequence number.
	Begin(next uint64)
	// Consumer takes over a consumer or getter and registers it with the Remote that was passed to
	// Convert.
	Consumer(t ConsumerTransfer)
}

// Convert hands the queue's messages and consumers to a successor and turns the queue into a proxy
// for remote. Persist must have completed. Convert returns false and changes nothing if the queue
// is deleted or a basic.get is waiting for a disk read.
//
// A message whose dead letter is being published becomes ready again, as it would after a crash.
func (q *Queue) Convert(remote Remote, to Successor) (converted bool) {
	q.runExclusivePass(func(w *workspace) {
		if q.closed || len(q.pages.gets) > 0 || q.stream != nil && q.stream.failed {
			return
		}
		q.now(w)
		x := export{q, w, to}
		if q.stream != nil {
			q.exportStream(to)
		} else {
			x.messages()
			x.keys()
			for r, v := range auxRecordsOf[auxValue](q) {
				to.Record(r.index, r.loc, r.size, v.attribute(q, w))
			}
			for _, r := range q.annotations.logged() {
				to.Record(r.index, r.loc, r.size, r.attribute())
			}
			x.deliveries()
		}
		to.Begin(q.nextSeq())
		for _, c := range q.consumers {
			if c != nil {
				x.consumer(c)
			}
		}
		q.keys = nil // the successor now owns their records
		q.dropState()
		q.proxy.Store(&proxyState{Remote: remote})
		converted = true
	})
	return converted
}

// export hands the contents of a queue to its Successor, within one pass.
type export struct {
	q  *Queue
	w  *workspace
	to Successor
}

// messages hands over the message records.
func (x export) messages() {
	q, w, to := x.q, x.w, x.to
	var attr []byte
	for seq, e := q.state.index.nextLive(1); e != nil; seq, e = q.state.index.nextLive(seq + 1) {
		if e.meta&metaPersistent != 0 {
			attr = q.attributeOf(w, seq, e).append(attr[:0])
			to.Record(seq, e.loc, e.size, attr)
		} else if inLog(e.loc) { // refused by reject-publish-dlx; such a message is never persisted
			w.append().Release(e.loc, e.size)
		}
	}
}

// attributeOf returns the attribute from which Restore rebuilds a message's entry. w.now must be
// set.
func (q *Queue) attributeOf(w *workspace, seq uint64, e *entry) *attribute {
	a := attribute{priority: e.priority(), key: q.state.key(seq)}
	if q.settings.MaxLengthBytes != nil {
		a.headSize = int(e.meta >> headShift)
	}
	if d := q.state.index.deadline(seq, e); d != noDeadline {
		a.deadline = q.toUnixMilli(w.now, d)
	}
	a.work = q.workAttributeOf(seq, a.deadline)
	a.noteLifetime(q, w.now)
	if a.key != "" {
		// A key that has left the window keeps the time 0, so that recovery does not bring it back.
		if s := q.state.dedup.seen[a.key]; s.seq == seq {
			a.keyTime = q.toUnixMilli(w.now, s.at)
		}
	}
	return &a
}

// keys hands over the deduplication window. It first logs the keys that have no record: those of transient messages,
// and those from before a policy opened the window.
func (x export) keys() {
	q, w, to := x.q, x.w, x.to
	inWindow := map[uint64]bool{}
	if d := q.state.dedup; d != nil {
		for i := range d.window.n {
			s := d.window.at(i)
			e := q.keys.find(s.seq)
			if e == nil {
				e = new(q.logWindowKey(w, s))
			}
			inWindow[s.seq] = true
			to.Record(auxIndexBase+s.seq, e.loc, e.size,
				(&attribute{key: s.key, keyTime: q.toUnixMilli(w.now, s.at)}).append(nil))
		}
	}
	for i := range q.keys.count() {
		if k := q.keys.list.at(i); !inWindow[k.seq] {
			w.append().Release(k.loc, k.size)
		}
	}
}

// deliveries hands over, as control records, which messages were delivered, requeued or
// dead-lettered, and which are unacknowledged.
func (x export) deliveries() {
	q, w, to := x.q, x.w, x.to
	s := q.state
	if s.redeliveredBelow > 1 {
		to.Control(ControlRequeue, s.redeliveredBelow-1, 0)
	}
	for seq, e := s.index.nextLive(1); e != nil; seq, e = s.index.nextLive(seq + 1) {
		if e.meta&metaDelivered != 0 {
			to.Control(ControlRequeue, seq, 1)
		}
		if e.meta&metaRequeued != 0 {
			q.appendRequeue(controlForwarder{to: to}, w.now, seq)
		}
		if why := q.Parked().loggedCause(seq); why != 0 {
			to.Control(ControlDeadLettered, seq, why)
		}
	}
	for _, d := range q.tasks.deadLetters {
		if s.index.entry(d.Seq) != nil && !d.isRetry { // otherwise it was purged or moved, or is parked
			to.Control(ControlDeadLettered, d.Seq, uint64(d.Reason))
		}
	}
	for _, c := range q.consumers {
		if c != nil {
			for _, d := range q.transferState(c).Unacked {
				to.Control(ControlDelivered, d.Seq, 0)
			}
		}
	}
}

// controlForwarder is an Append that forwards control records to a Successor. Its other methods
// must not be called.
type controlForwarder struct {
	Append
	to Successor
}

// Control implements Append.
func (f controlForwarder) Control(kind uint8, _, x, y uint64) { f.to.Control(kind, x, y) }

// consumer hands over a consumer. Its unsent messages become ready again, so it
// returns the prefetch credits taken for them to the channel.
func (x export) consumer(c *Consumer) {
	q, to := x.q, x.to
	if c.parked {
		c.cancelled, c.released = true, true
		return
	}
	cs := q.state.consumers[c.slot]
	if returner, ok := c.opt.Sink.(CreditReturner); ok && cs.shared.enabled && !c.cancelled {
		for range int(cs.shared.spareCredits) + int(cs.last-cs.sent) {
			returner.ReturnCredit()
		}
	}
	t := q.transferState(c)
	if cr := c.credit; cr != nil {
		t.Limit, t.Draining, t.Replies, cr.replies = cs.creditLimit, cr.draining, cr.replies, nil
	}
	to.Consumer(t)
}

// Persist rewrites some of the queue's transient messages as persistent ones, because replicas keep
// every message in the log. From the first call on, the queue also stores all new messages as
// persistent. Call it first with from = 1, then with the returned next until that is 0. Persist may
// block on disk I/O.
func (q *Queue) Persist(from uint64) (next uint64, err error) {
	if q.stream != nil { // a stream has no transient messages
		if q.stream.failed { // Convert would refuse it after its clients have been redirected
			return 0, errStreamFailed
		}
		return 0, nil
	}
	if from == 1 {
		q.configure(func() { q.logged, q.persistAll = true, true })
	}
	q.mu.Lock()
	messages, reads, next := q.nextTransients(from)
	q.mu.Unlock()
	if len(reads.indexes) > 0 {
		q.readTaskContents(messages, &reads)
	}
	q.runPass(func(w *workspace) {
		for i := range messages {
			if m := &messages[i]; m.Kind == TaskReportCorrupt {
				err = m.Err
			} else if e := q.state.index.entry(m.Seq); e != nil && m.Kind != 0 {
				q.persist(w, m, e)
			}
			messages[i].Content.Shared.Release()
		}
		if next == 0 && err == nil && q.aux != nil && !q.closed {
			q.aux.producers.markUnlogged()
		}
	})
	return next, err
}

var errStreamFailed = errors.New("the stream could not read a message at startup; restart its node")

// maxPersistStep is the maximum number of messages that one call to Persist examines.
const maxPersistStep = 4096

// nextTransients returns the next group of transient messages, starting at sequence number from.
// Contents that are in memory are included, and reads lists the rest. q.mu must be held.
func (q *Queue) nextTransients(from uint64) (messages []Task, reads taskReads, next uint64) {
	seq, e := q.state.index.nextLive(from)
	for n, bytes := 0, 0; e != nil; seq, e = q.state.index.nextLive(seq + 1) {
		if n++; n > maxPersistStep || bytes > maxTaskBytes {
			return messages, reads, seq
		}
		if e.meta&metaPersistent != 0 {
			continue
		}
		m := Task{Kind: TaskDeadLetter, Seq: seq} // readTaskContents clears Kind if the message has been removed
		if bytes += int(e.size); !q.copyContent(e, &m) {
			reads.indexes = append(reads.indexes, len(messages))
			reads.locs, reads.sizes = append(reads.locs, e.loc), append(reads.sizes, e.size)
			reads.bytes += int(e.size)
		}
		messages = append(messages, m)
	}
	return messages, reads, 0
}

// persist replaces the contents of a transient message with a persistent record.
func (q *Queue) persist(w *workspace, m *Task, e *entry) {
	q.now(w)
	a, c := q.opt.Log.Begin(), &m.Content
	rel := a.Store([]uint64{q.opt.ID, m.Seq}, 0, q.attributeOf(w, m.Seq, e).append(nil), c.Route,
		c.storedProps(new([]byte)), c.Body)
	if inArena(e.loc) {
		q.arena.free(e.loc, e.size)
	} else {
		a.Release(e.loc, e.size)
	}
	q.live.add(-1, e.size, e.meta)
	if why := q.Parked().loggedCause(m.Seq); why != 0 {
		a.Control(ControlDeadLettered, q.opt.ID, m.Seq, why)
	}
	e.loc, e.meta = a.Commit()+rel, e.meta|metaPersistent
	q.live.add(1, e.size, e.meta)
}
