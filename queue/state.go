package queue

import "github.com/leveretmq/leveret/queue/due"

// config is the state machine's view of a queue's type, arguments and policies. All durations are
// in nanoseconds.
type config struct {
	TTL        int64 // x-message-ttl; negative means none
	Expires    int64 // x-expires, after which an unused queue is deleted; 0 means never
	AutoDelete bool  // the queue is deleted when its last consumer leaves
	DeadLetter bool  // the queue has a dead-letter exchange
	// With AtLeastOnce, a dead letter counts as a message of the queue, and towards a reject-publish limit, until its
	// targets have accepted it. With AtMostOnce, it is dropped instead of parked. By default, neither is set.
	AtLeastOnce, AtMostOnce bool
	DefaultLimit            bool // no argument or policy has set DeliveryLimit
	// ExpireAnywhere expires a message at its deadline regardless of its position. Otherwise a
	// message expires only at the head of the queue, as in RabbitMQ.
	ExpireAnywhere bool
	Limit          *Limit // length limit; nil means none
	Quorum         bool   // use the ordering rules of quorum queues
	Stream         bool   // keep messages after they are acknowledged
	SingleActive   bool   // deliver to only one consumer at a time
	MaxPriority    uint8  // 0 means no priorities
	// CountRequeues tracks how often each message has been requeued. It is set for quorum and
	// replicated queues, and with a delivery limit, delayed retry or RequeueOnTimeout.
	CountRequeues bool
	Rules43       bool // a quorum queue that follows Rules43
	Replicated    bool // see Options.Replicated
	// RequeueOnTimeout requeues deliveries that exceed ConsumerTimeout. Otherwise the timeout is
	// reported, and the connection closes the channel or cancels the consumer, as in RabbitMQ.
	RequeueOnTimeout bool
	// DeliveryLimit is how often a message may be requeued. Negative means no limit.
	DeliveryLimit int64
	ParkedBytes   int64          // see Parking.SetLimits
	Retry         *DelayedRetry  // if nil, a requeued message is ready immediately
	Dedup         *Deduplication // nil if deduplication is off
	// ConsumerTimeout is how long a delivery may stay unacknowledged. 0 means no timeout.
	ConsumerTimeout int64
	Work            *workConfig // nil if the queue uses no work queue feature
}

// state is the state machine of one queue. It is deterministic: the same commands produce the same
// effects, provided that admit returns the same results.
//
// These invariants hold after every command that completes its work (effects.More is false):
//
//   - Every message in the index is counted in exactly one of ready, unacked, leaving and delayed.
//   - An unacked message belongs to exactly one consumer, under one delivery ID.
//   - Every ready message is in the readyOrder, and head returns the next one to deliver.
//   - Unless the queue is paused, no message is ready while a consumer can receive one. With a
//     work state, group order and limits can hold ready messages back; see pickAllowed.
//
// Streams differ: their messages stay ready for as long as they are in the index, and unacked
// counts the deliveries that readers have not settled.
type state struct {
	config config
	// admit takes one credit from the channel-wide prefetch of the consumer in slot, and reports
	// whether one was available. It is the state machine's only outgoing call.
	admit func(slot uint32) bool

	index           index // all messages, by sequence number
	readyOrder            // the ready messages in delivery order
	redeliveryState       // the state of requeued messages

	consumers      []*consumerState // consumers and getters by slot; nil if the slot is free
	freeSlots      []uint32
	rotation       consumerRotation // selects the consumer for the next message
	consumerCount  int              // attached consumers, excluding getters
	exclusive      bool             // the only consumer is exclusive
	awaitingClaims bool             // consumers may still reclaim deliveries; see holdUnclaimed
	activeChanged  bool             // becomes effects.ActiveChanged at the end of the command
	measuring      bool             // the byte counts are too high; see Queue.startMeasuring
	fellDue        int32            // due messages that are still being dispatched; see trimToLimit

	messageCounts
	timers
	dedup    *dedupCache      // nil if deduplication is off and has left no keys
	parked   *parkedSet       // nil if no message is parked
	removals *RemovalCounters // nil if all are 0
	work     *workState       // nil if the queue uses no work queue feature
	// loggedCauses holds the ControlDeadLettered records of the messages until recovery ends.
	loggedCauses  map[uint64]parkedMessage
	restoredBlock uint64 // the index block of the last message that restore has added
}

// messageCounts summarizes the messages in the index.
type messageCounts struct {
	ready        int   // messages with statusReady
	readyBytes   int64 // total size of their bodies
	unacked      int   // messages with statusUnacked
	leaving      int   // messages with statusLeaving but without metaDelayed
	leavingBytes int64 // total size of their bodies
	timed        int   // messages with a deadline, in any status
}

// timers holds the state machine's timestamps and scheduled events. Times are in nanoseconds since
// the queue's epoch.
type timers struct {
	now          int64         // time of the current command
	idleSince    int64         // start of the x-expires timer, which runs while there is no consumer
	unusedSince  int64         // when the last consumer left
	resumeAt     int64         // the end of a timed pause, or 0
	checks       timeoutChecks // schedule of consumer timeout checks
	expiries     due.Heap      // message deadlines; used only with ExpireAnywhere
	retries      due.Heap      // times at which delayed messages become ready
	delayed      int           // messages with metaDelayed
	delayedBytes int64         // total size of their bodies
	// hasRequests is set once a consumer has requested a delay. The requeue that follows needs the time.
	hasRequests bool
}

// newState returns an empty queue at time 0.
func newState(c config, pools *blockPools, admit func(slot uint32) bool) *state {
	s := &state{config: c, admit: admit}
	s.index.init(pools)
	s.readyOrder.init(&c)
	s.configureDedup(c.Dedup)
	s.configureWork(nil) // an empty queue has no effects
	return s
}

// Apply executes one command and records in fx what the caller must do as a result.
func (s *state) Apply(c *command, fx *effects) {
	fx.reset()
	s.now = c.Now
	if s.work != nil {
		s.work.wallOffset = c.Wall - c.Now
		if t := s.work.stopwatch; t != nil {
			t.observe(s, c)
		}
	}
	if s.config.Stream && s.applyStream(c, fx) {
		return
	}
	switch c.Kind {
	case doEnqueue:
		s.enqueue(c, fx)
	case doSent:
		s.markSent(c, fx)
	case doSentDirect:
		s.markSentDirect(c)
	case Settle:
		s.settle(c, fx)
	case Discard, Park:
		s.discard(c, fx)
	case Requeue, Nack, Reject, Return:
		s.requeue(s.consumers[c.Slot], c.From, c.To, causeRecover+requeueCause(c.Kind-Requeue), fx)
		s.trimAndDispatch(c.Now, fx)
	case doCheckout:
		s.checkout(c, fx)
	case doPurge, doDrop:
		s.purge(c, fx)
	case doDeadLettered:
		s.finishDeadLetter(c.From, Removal(c.To), fx)
	case doPark:
		s.park(c, fx)
	case doRetryParked:
		s.parked.requestSweep(s, fx)
	case doSweepParked:
		s.parked.sweep(s, int(c.To), fx)
	case doEvictParked:
		s.evictParked(int64(c.To), fx)
	case doWithhold:
		s.withhold(c, fx)
	case doMove, doReserve, doReserveDelayed, doUnreserve:
		s.applyMove(c, fx)
	case doCancel, doCancelUnsent, doMarkCancelled, doCancelled, doReplace, doRetryNow, doCopied, doNotCopied,
		doGiveUpCopies, doResumeCopies:
		s.applyWork(c, fx)
	case doRequestDelay:
		s.requestDelay(c.From, c.Now+c.TTL)
	case doTouch:
		s.idleSince = c.Now
	case doTick:
		s.tick(c.Now, fx)
	case doCheckTimeouts:
		s.checkTimeouts(c.Now, fx)
	case doRecover:
		s.idleSince = c.Now // the x-expires timer starts when the queue becomes usable
		// The log may have lost the newest messages, and new messages reuse their numbers.
		s.redeliveredBelow = min(s.redeliveredBelow, s.index.tail)
		s.recoverKeys(c.Now)
		if s.work != nil {
			s.recoverWork(fx)
		} else {
			s.recover(fx)
		}
		s.loggedCauses = nil
		s.parked.finishRestore()
		s.endRetryDelays()
		s.tick(c.Now, fx)
	case doConfigure:
		s.config, s.idleSince = *c.Config, c.Now
		s.setTimeouts()
		s.configureDedup(c.Config.Dedup)
		s.configureWork(fx)
		s.rebuildExpiries()
		s.endRetryDelays()
		s.resumeDelayed(fx)
		s.trimToLimit(c.Now, fx)
		if s.work != nil {
			s.work.wallOffset = c.Wall - c.Now
		}
		s.dispatch(c.Now, fx) // a limit may have been raised, or delays may have ended
	default:
		s.applyConsumer(c, fx)
	}
	if s.activeChanged {
		s.activeChanged, fx.ActiveChanged = false, true
	}
}

// applyConsumer implements Apply for the commands that concern consumers.
func (s *state) applyConsumer(c *command, fx *effects) {
	switch c.Kind {
	case doAttach:
		s.attach(c, fx)
		return
	case doClaim:
		s.claim(c, fx)
		return
	case doSharePrefetch:
		s.consumers[c.Slot].shared.enabled = true
	case doPause:
		if s.setPaused(c.Pause, fx); c.TTL > 0 {
			s.resumeAt = c.Now + c.TTL
		}
		s.dispatch(c.Now, fx)
		return
	}
	cs := s.consumers[c.Slot]
	switch c.Kind {
	case doSettleRevoked:
		cs.settleRevoked(c.From, c.To)
		s.refreshConsumer(cs)
	case doOpen, doBlock:
		cs.open = c.Kind == doOpen
		s.refreshConsumer(cs)
		if c.More {
			return
		}
	case doGrant:
		s.grant(cs, c.To, fx)
	case doEndDrain:
		cs.creditLimit = cs.last
		return
	case doDetach:
		s.detach(cs, c.Now, fx)
	case doRelease:
		s.detach(cs, c.Now, fx)
		s.requeue(cs, 1, cs.sent, cs.releaseCause(), fx)
		if cs.placeholder {
			s.finishClaims(c.To)
		}
		s.consumers[cs.slot] = nil
		s.freeSlots = append(s.freeSlots, cs.slot)
		if c.More {
			return
		}
	}
	s.trimAndDispatch(c.Now, fx)
}

// trimAndDispatch enforces the length limit and dispatches after messages may have been requeued.
// As in RabbitMQ, a classic queue drops the excess before dispatching and a quorum queue
// afterwards.
func (s *state) trimAndDispatch(now int64, fx *effects) {
	if !s.config.Quorum {
		s.trimToLimit(now, fx)
	}
	s.dispatch(now, fx)
	if s.config.Quorum {
		s.trimToLimit(now, fx)
	}
}

// enqueue adds a message unless it is a duplicate or the queue is full. As in RabbitMQ, a message
// with a TTL of 0 is delivered if no other message is ready and a consumer is waiting, and expires
// immediately otherwise.
func (s *state) enqueue(c *command, fx *effects) {
	// Deduplicate before checking the limit, so that even a full queue confirms a duplicate.
	if c.Key != nil && s.isDuplicate(c, fx) {
		return
	}
	if s.work != nil {
		s.enqueueWork(c, fx)
		return
	}
	ttl := c.TTL
	if s.config.TTL >= 0 && (ttl < 0 || s.config.TTL < ttl) {
		ttl = s.config.TTL
	}
	deadline := int64(noDeadline)
	if ttl >= 0 {
		deadline = c.Now + ttl
	}
	if s.config.Limit != nil && s.refuseIfFull(c, deadline, fx) {
		return
	}
	wasEmpty := s.ready == 0
	seq, e := s.index.push(entry{c.Loc, c.Size, c.Meta | statusReady}, deadline)
	s.ready++
	s.readyBytes += bodySize(c.Size, c.Meta)
	if s.lists != nil {
		s.lists.add(seq, c.Meta)
	}
	if ttl >= 0 {
		s.timed++
		s.trackExpiry(seq, deadline)
	}
	if c.Key != nil && s.dedup != nil {
		s.dedup.add(seq, c.Key.Value, c.Now)
	}
	if wasEmpty {
		s.next = seq // no earlier message is ready
		if cs := s.nextConsumer(); cs != nil {
			s.assign(cs, seq, e, fx)
		}
	}
	if s.ready > 0 {
		s.dispatch(c.Now, fx)
		s.trimToLimit(c.Now, fx) // as in RabbitMQ, the length limit applies before expiry
		if ttl >= 0 {
			s.expire(c.Now, fx)
		}
	}
	fx.Seq = seq
}

// dispatch assigns ready messages to consumers in rotation until it runs out of either. It expires
// messages that are past their deadline instead of assigning them.
func (s *state) dispatch(now int64, fx *effects) {
	if s.work != nil {
		s.dispatchWork(now, fx)
		return
	}
	for s.ready > 0 && !fx.More {
		if s.timed > 0 {
			if s.rotation.front() == nil {
				return
			}
			s.expire(now, fx)
			if s.ready == 0 || fx.More {
				return
			}
		}
		cs := s.nextConsumer()
		if cs == nil {
			return
		}
		seq := s.head()
		s.assign(cs, seq, s.index.entry(seq), fx)
	}
}

// nextConsumer returns the consumer to serve next, or nil if none can receive a message. A consumer
// with a channel-wide prefetch also needs a channel credit, and without one it is skipped until its
// next doOpen.
func (s *state) nextConsumer() *consumerState {
	for {
		cs := s.rotation.front()
		if cs == nil || !cs.shared.enabled || s.takeSharedCredit(cs) {
			return cs
		}
		cs.open = false // makes rotation.front skip it
	}
}

// takeSharedCredit takes a channel credit for cs, using a spare one if possible.
func (s *state) takeSharedCredit(cs *consumerState) bool {
	if cs.shared.spareCredits > 0 {
		cs.shared.spareCredits--
		return true
	}
	return s.admit(cs.slot)
}

// takeHead removes seq, which must be the head, from the ready order and sets its status. If the
// status is statusFree, the caller must call deadLetterOrDrop or remove next.
func (s *state) takeHead(seq uint64, e *entry, status uint32) {
	if s.lists == nil && len(s.requeued) == 0 && seq == s.next {
		s.next++
	} else {
		s.removeFromOrder(seq, e)
	}
	e.meta = e.meta&^statusMask | status
	s.ready--
	s.readyBytes -= e.bodySize()
}

// assign assigns seq, which must be the head unless the queue has groups, to the consumer cs.
func (s *state) assign(cs *consumerState, seq uint64, e *entry, fx *effects) {
	s.takeHead(seq, e, statusUnacked)
	e.meta |= (e.meta & metaDelivered) * (metaRedelivered / metaDelivered)
	s.unacked++
	cs.assign(seq)
	if cs.level != nil {
		s.rotation.rotate(cs, s.config.Quorum)
	}
	fx.touch(cs.slot)
}

// markSent records that a consumer's sink accepted its next c.To deliveries. With no-ack, that also
// settles them.
func (s *state) markSent(c *command, fx *effects) {
	cs := s.consumers[c.Slot]
	noAck := cs.noAck || c.NoAck
	for end := min(cs.sent+c.To, cs.last); cs.sent < end; {
		cs.sent++
		if noAck {
			seq := cs.remove(cs.sent)
			s.unacked--
			s.acknowledge(seq, fx)
			continue
		}
		s.index.entry(cs.seq(cs.sent)).meta |= metaDelivered
	}
	s.refreshConsumer(cs)
	s.dispatch(c.Now, fx)
	if s.fellDue > 0 {
		s.fellDue = max(s.fellDue-int32(c.To), 0)
		s.trimToLimit(c.Now, fx)
	}
}

// settle removes acknowledged messages.
func (s *state) settle(c *command, fx *effects) {
	cs := s.consumers[c.Slot]
	for id := cs.firstSent(c.From, c.To); id != 0; id = cs.firstSent(id+1, c.To) {
		seq := cs.remove(id)
		s.unacked--
		s.acknowledge(seq, fx)
	}
	s.refreshConsumer(cs)
	s.dispatch(c.Now, fx)
}

// acknowledge disposes of a message that a consumer has processed.
func (s *state) acknowledge(seq uint64, fx *effects) {
	if s.work != nil {
		s.finish(seq, s.index.entry(seq), resultAcked, fx)
		return
	}
	s.remove(seq, s.index.entry(seq), fx)
}

// discard dead-letters, drops or parks messages that were rejected without requeue.
func (s *state) discard(c *command, fx *effects) {
	cs := s.consumers[c.Slot]
	for id := cs.firstSent(c.From, c.To); id != 0; id = cs.firstSent(id+1, c.To) {
		seq := cs.remove(id)
		s.unacked--
		switch e := s.index.entry(seq); {
		case s.finishIfMarked(seq, e, fx):
		case c.Kind == Park && !s.config.DeadLetter:
			s.markLeaving(seq, e, reasonRejected)
			s.park(parkCommand(seq, reasonRejected, ParkedUndeliverable), fx)
		default:
			s.deadLetterOrDrop(seq, e, reasonRejected, fx)
		}
	}
	s.refreshConsumer(cs)
	s.dispatch(c.Now, fx)
}

// markDelayed counts a message as delayed. The caller must already have subtracted it from the counts.
func (s *state) markDelayed(e *entry) {
	e.meta |= statusLeaving | metaDelayed
	s.delayed++
	s.delayedBytes += e.bodySize()
}

// uncount subtracts a message from the counts for the given status.
func (s *state) uncount(status uint32, e *entry) {
	switch status {
	case statusReady:
		s.ready--
		s.readyBytes -= e.bodySize()
	case statusUnacked:
		s.unacked--
	case statusLeaving:
		if e.meta&metaDelayed != 0 {
			s.delayed--
			s.delayedBytes -= e.bodySize()
			s.idleSince = s.now // the x-expires timer does not run while messages are delayed
		} else {
			s.leaving--
			s.leavingBytes -= e.bodySize()
		}
	}
}

// remove permanently removes a message and frees its entry. The caller must already have subtracted
// it from the counts.
func (s *state) remove(seq uint64, e *entry, fx *effects) {
	if e.meta&(metaHasDeadline|metaRequeued) != 0 || s.dedup != nil || s.work != nil {
		s.dropMetadata(seq, e)
	}
	fx.Removed = append(fx.Removed, removedMessage{seq, e.loc, e.size, e.meta})
	s.index.free(seq)
}

// dropMetadata removes the state about a message that is kept outside its entry.
func (s *state) dropMetadata(seq uint64, e *entry) {
	if e.meta&metaHasDeadline != 0 {
		s.timed--
	}
	if e.meta&metaRequeued != 0 {
		delete(s.redeliveries, seq)
	}
	if s.dedup != nil {
		s.dedup.forget(seq)
	}
	if s.work != nil {
		s.dropWorkMetadata(seq, e)
	}
	delete(s.loggedCauses, seq)
}

// requeue requeues the messages that were sent to cs with delivery IDs in [from, to].
func (s *state) requeue(cs *consumerState, from, to uint64, cause requeueCause, fx *effects) {
	for id := cs.firstSent(from, to); id != 0; id = cs.firstSent(id+1, to) {
		if cs.unreceived != 0 && id >= cs.unreceived {
			cause = causeUnreceived
		}
		s.requeueMessage(cs.remove(id), cause, fx)
	}
	s.refreshConsumer(cs)
}

// recallUnsent requeues the messages that are assigned to cs but that its sink has not accepted.
// The client has not seen their delivery IDs, so the IDs are reused.
func (s *state) recallUnsent(cs *consumerState, fx *effects) {
	if cs.shared.enabled && !cs.noAck {
		cs.shared.spareCredits += int32(cs.last - cs.sent)
	}
	for ; cs.last > cs.sent; cs.last-- {
		s.requeueMessage(cs.remove(cs.last), causeUnsent, fx)
	}
	s.refreshConsumer(cs)
}

// checkout assigns the head to a getter (basic.get). It restarts the x-expires timer even if the
// queue is empty. It sets fx.Refused if group order or a limit holds the ready messages back.
func (s *state) checkout(c *command, fx *effects) {
	s.idleSince = c.Now
	if s.timed > 0 {
		s.expire(c.Now, fx)
	}
	if s.ready == 0 || fx.More || s.rotation.paused {
		return
	}
	cs := s.consumers[c.Slot]
	if s.work != nil {
		s.checkoutWork(cs, fx)
		return
	}
	fx.Seq = s.head()
	s.assign(cs, fx.Seq, s.index.entry(fx.Seq), fx)
	fx.ID = cs.last
}

// refreshConsumer puts cs back into the rotation if it can receive messages again, and completes a
// pending handover of the single active consumer. Call it after any change that can affect either.
// Getters are never in the rotation.
func (s *state) refreshConsumer(cs *consumerState) {
	if cs.yielding && cs.outstanding == 0 {
		cs.yielding = false
		s.promoteNext()
	}
	if cs.level != nil {
		s.rotation.relist(cs)
	}
}
