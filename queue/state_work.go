package queue

// The work queue features are scheduled delivery (state_schedule.go), rate and concurrency limits
// (state_rate.go), groups (state_groups.go), message IDs (state_ids.go) and history
// (state_history.go). This file connects them to the rest of the state machine. A queue that uses
// none of them has no workState, and pays only for nil checks.

// workConfig is the state machine's view of WorkSettings.
type workConfig struct {
	Schedule    bool
	MaxInFlight int // 0 means no limit
	Rate        bucketConfig
	Groups      groupConfig
	IDs         uint32 // fingerprint of x-id-by; 0 if it is not set
	History     bool
	Times       bool // see state_times.go; History implies it
}

// workKeySet holds what the work queue features need to know about one message.
type workKeySet struct {
	Due      int64  // wall-clock time in Unix nanoseconds; 0 means now
	Group    uint64 // hash of the group key; 0 means no key
	ID       uint32 // see idHash
	IsCancel bool   // the message is a request to cancel the messages with this ID
	Parks    bool   // its due time cannot be read
}

// workState exists while the queue has work queue settings, or messages that still depend on them.
type workState struct {
	workConfig
	wallOffset int64 // wall-clock time in Unix nanoseconds minus state machine time
	schedule   schedule
	bucket     bucket
	journal    bucketJournal
	nextToken  int64     // when a waiting consumer can get its next message; 0 if none waits for the rate
	groups     *groupSet // nil without x-group-by
	ids        idIndex
	history    history
	stopwatch  *stopwatch // nil without Times
	// A message's record keeps its keys whatever the settings become, and recovery uses them if the settings match
	// again. To agree with that, the running queue keeps the keys that are not in use here.
	dormantGroups, dormantIDs keyColumn
	// Cancellation requests and finished messages have statusLeaving, but are not dead letters.
	retained      int
	retainedBytes int64
	counts        workCounts // the caller of Apply collects and resets them
}

// workCounts counts events for Counters.
type workCounts struct{ groupRefused, cancelled, historyCopied, historyDropped uint64 }

// needWork returns the work state, and creates it on first use.
func (s *state) needWork() *workState {
	if s.work == nil {
		s.work = new(workState)
	}
	return s.work
}

// configureWork applies s.config.Work.
func (s *state) configureWork(fx *effects) {
	var c workConfig
	if s.config.Work != nil {
		c = *s.config.Work
	} else if s.work == nil {
		return
	}
	w := s.needWork()
	old := w.workConfig
	w.workConfig, w.nextToken = c, 0
	w.bucket = w.bucket.convert(&old.Rate, &c.Rate, s.now)
	w.journal.allChanged = w.journal.allChanged || c.Groups != old.Groups
	if c.IDs != old.IDs {
		s.switchIDs(old.IDs)
	}
	if !c.History {
		s.stopHistory(fx)
	} else if !old.History && s.parked != nil {
		for seq, m := range s.parked.messages { // as recovery would
			w.history.noteDeadLetter(seq, m.cause)
		}
	}
	s.configureGroups()
	s.configureStopwatch()
}

// switchIDs replaces the ID hashes of the selector old by those of the present one.
func (s *state) switchIDs(old uint32) {
	w := s.work
	if w.ids.hashes.n == 0 && w.dormantIDs.isEmpty() {
		return
	}
	for seq, e := s.index.nextLive(1); e != nil; seq, e = s.index.nextLive(seq + 1) {
		if hash := w.ids.hashes.get(seq); hash != 0 {
			w.ids.hashes.remove(seq)
			w.dormantIDs.add(seq, old, uint64(hash))
		} else if hash, ok := w.dormantIDs.take(seq, w.IDs); ok {
			w.ids.hashes.set(seq, uint32(hash))
		}
	}
}

// usesWork reports whether a work queue feature affects the queue or one of its messages now.
func (s *state) usesWork() bool {
	return s.work != nil && (s.config.Work != nil || s.work.schedule.Len() > 0 || s.work.retained > 0)
}

// releaseWorkIfUnused drops the work state once nothing depends on it.
func (s *state) releaseWorkIfUnused() {
	if !s.usesWork() && s.work.dormantGroups.isEmpty() && s.work.dormantIDs.isEmpty() {
		s.work = nil
	}
}

// enqueueWork implements enqueue, after deduplication, for a queue with a work state.
func (s *state) enqueueWork(c *command, fx *effects) {
	w, keys := s.work, workKeySet{}
	if c.Work != nil {
		keys = *c.Work
	}
	if keys.IsCancel {
		s.enqueueCancellation(c, keys.ID, fx)
		return
	}
	needsRoom := c.From&fromReplaced == 0
	if needsRoom && w.groups != nil && w.groups.isFull(keys.Group) {
		w.counts.groupRefused++
		fx.Refused = true
		return
	}
	// The queue's TTL starts when the message is due, and its own TTL now.
	due, deadline := max(c.Now, keys.Due-w.wallOffset), int64(noDeadline)
	if keys.Due == 0 {
		due = c.Now
	}
	if s.config.TTL >= 0 {
		deadline = due + s.config.TTL
	}
	if c.TTL >= 0 {
		deadline = min(deadline, c.Now+c.TTL)
	}
	if keys.Parks {
		deadline = noDeadline
	}
	if needsRoom && s.config.Limit != nil && s.refuseIfFull(c, deadline, fx) {
		return
	}
	seq, e := s.index.push(entry{c.Loc, c.Size, c.Meta | statusReady}, deadline)
	fx.Seq = seq
	if s.lists != nil {
		s.lists.add(seq, c.Meta)
	}
	if deadline != noDeadline {
		s.timed++
		s.trackExpiry(seq, deadline)
	}
	if c.Key != nil && s.dedup != nil {
		s.dedup.add(seq, c.Key.Value, c.Now)
	}
	if w.IDs != 0 {
		w.ids.hashes.set(seq, max(keys.ID, noID))
	}
	if w.groups != nil {
		w.groups.join(seq, keys.Group)
	}
	if keys.Parks {
		// Only an operator moves it on: a dead-letter exchange can lead back to consumers, which would run it early.
		s.markLeaving(seq, e, reasonRejected)
		s.park(parkCommand(seq, reasonRejected, ParkedInvalidDueTime), fx)
		fx.Finished = append(fx.Finished, seq) // its control record must follow its own
		return
	}
	if due > c.Now {
		s.scheduleMessage(seq, e, due, deadline)
		return
	}
	if keys.Due != 0 {
		w.noteDue(seq, e, keys.Due)
	}
	s.ready++
	s.readyBytes += e.bodySize()
	s.regroup(seq, memberReady)
	if deadline <= c.Now {
		s.assignIfNext(seq, fx)
	}
	s.dispatchWork(c.Now, fx)
	s.trimToLimit(c.Now, fx)
	if deadline != noDeadline {
		s.expire(c.Now, fx)
	}
}

// pick returns the message to deliver next. ok is false if no message is ready, or if group order
// or a limit holds all of them back. It leaves the queue's rate limit to the caller.
func (s *state) pick() (seq uint64, ok bool) {
	w := s.work
	switch {
	case s.ready == 0 || w.MaxInFlight > 0 && s.unacked >= w.MaxInFlight:
		return 0, false
	case w.groups != nil:
		return w.groups.pick(s.now)
	}
	return s.head(), true
}

// pickAllowed is pick for a delivery that happens now if a consumer can receive it. It applies the
// rate limit, and holds back messages that a pending cancellation may match.
func (s *state) pickAllowed() (seq uint64, ok bool) {
	w := s.work
	for {
		if seq, ok = s.pick(); !ok {
			return 0, false
		}
		if len(w.ids.requests) == 0 || !s.holdIfCancelling(seq) {
			return seq, w.bucket.nextToken(&w.Rate) <= s.now
		}
	}
}

// dispatchWork implements dispatch for a queue with a work state. It checks the limits before it
// selects a consumer, because selecting one takes a channel credit.
func (s *state) dispatchWork(now int64, fx *effects) {
	s.work.nextToken = 0
	for s.ready > 0 && !fx.More && s.rotation.front() != nil {
		if s.timed > 0 {
			if s.expire(now, fx); fx.More {
				return
			}
		}
		seq, ok := s.pickAllowed()
		if !ok {
			if seq != 0 {
				s.work.nextToken = s.work.bucket.nextToken(&s.work.Rate)
			}
			return
		}
		if s.timed > 0 && s.index.deadline(seq, s.index.entry(seq)) <= now {
			continue // the message became the head only when pickAllowed held back another
		}
		cs := s.nextConsumer()
		if cs == nil {
			return
		}
		s.assignWork(cs, seq, fx)
	}
}

// checkoutWork implements checkout for a queue with a work state.
func (s *state) checkoutWork(cs *consumerState, fx *effects) {
	seq, ok := s.pickAllowed()
	// If the message has expired, the caller repeats the command; see dispatchWork.
	if fx.Refused = !ok; ok && s.index.deadline(seq, s.index.entry(seq)) > s.now {
		s.assignWork(cs, seq, fx)
		fx.Seq, fx.ID = seq, cs.last
	}
}

// assignIfNext delivers a message with a TTL of 0, unless it would have to wait.
func (s *state) assignIfNext(seq uint64, fx *effects) {
	if next, ok := s.pickAllowed(); ok && next == seq {
		if cs := s.nextConsumer(); cs != nil {
			s.assignWork(cs, seq, fx)
		}
	}
}

// assignWork assigns the result of pickAllowed to cs.
func (s *state) assignWork(cs *consumerState, seq uint64, fx *effects) {
	w := s.work
	s.assign(cs, seq, s.index.entry(seq), fx)
	w.bucket.take(&w.Rate, s.now)
	s.regroup(seq, memberInFlight)
	if w.History {
		w.history.noteDelivery(seq, lastDelivery{to: cs.receiver, at: s.now, hasTime: true})
	}
}

// applyWork implements Apply for the commands that cancel or reschedule messages and finish history copies.
func (s *state) applyWork(c *command, fx *effects) {
	if s.work == nil {
		return
	}
	switch counts := &s.work.counts; c.Kind {
	case doCancel:
		if s.cancel(c.From, fx) {
			fx.N = 1
		}
	case doCancelUnsent:
		if s.cancelUnsent(c.From, fx) {
			fx.N = 1
		}
	case doMarkCancelled:
		if s.markCancelled(c.From, fx) {
			fx.N = 1
		}
	case doCancelled:
		s.finishCancellations(c.To, fx)
	case doReplace:
		e := s.index.entry(c.From)
		s.clearReservation(c.From, e) // also right for a scheduled message
		s.noteStale()
		s.remove(c.From, e, fx)
	case doRetryNow:
		s.retryNow(c.From, fx)
	case doCopied:
		counts.historyCopied += s.removeFinished(c.To, fx)
	case doNotCopied:
		counts.historyDropped += s.removeFinished(c.To, fx)
	case doGiveUpCopies:
		s.giveUpCopies(c.To, fx)
	case doResumeCopies:
		s.resumeCopies(int(c.To), fx)
	}
	if !c.More {
		s.trimAndDispatch(c.Now, fx)
	}
}

// tickWork performs the timed work of the work queue features.
func (s *state) tickWork(fx *effects) {
	s.work.journal.hasTicked = true
	s.releaseScheduled(fx)
	if g := s.work.groups; g != nil {
		g.wake(s.now)
	}
}

// workDeadline returns when tickWork or dispatchWork next has something to do.
func (s *state) workDeadline() int64 {
	w, at := s.work, int64(noDeadline)
	if w.journal.wantsTick {
		return s.now
	}
	if w.schedule.Len() > 0 {
		// Timers are monotonic, so only an earlier tick notices that the wall clock was set forward.
		at = w.schedule.Next() - w.wallOffset
		at = min(at, s.now+max((at-s.now)/16, minClockCheckInterval))
	}
	if w.nextToken != 0 {
		at = min(at, w.nextToken)
	}
	if w.groups != nil && len(w.groups.wakes) > 0 {
		at = min(at, w.groups.wakes[0].At)
	}
	return at
}

// dropWorkMetadata removes a message from the work state.
func (s *state) dropWorkMetadata(seq uint64, e *entry) {
	w := s.work
	s.unschedule(seq, e)
	s.regroup(seq, memberGone)
	w.dormantGroups.remove(seq)
	w.dormantIDs.remove(seq)
	w.ids.marked.remove(seq)
	if w.IDs != 0 {
		w.ids.hashes.remove(seq)
	}
	if w.History {
		w.history.forget(seq)
	}
	if w.stopwatch != nil {
		w.stopwatch.starts.remove(seq)
	}
}

// retain keeps a message in the index that will not be delivered. The caller must already have
// subtracted it from the counts.
func (s *state) retain(e *entry) {
	e.meta = e.meta&^metaDelayed | statusLeaving
	s.leaving++
	s.leavingBytes += e.bodySize()
	s.work.retained++
	s.work.retainedBytes += e.bodySize()
}

// removeRetained removes a message that retain kept.
func (s *state) removeRetained(seq uint64, fx *effects) {
	e := s.index.entry(seq)
	s.work.retained--
	s.work.retainedBytes -= e.bodySize()
	s.uncount(statusLeaving, e)
	s.remove(seq, e, fx)
}

// restoreWork records the keys of a restored message. The fingerprints identify the selectors with
// which its hashes were computed.
func (s *state) restoreWork(seq uint64, keys workKeySet, groupFingerprint, idFingerprint uint32) {
	w := s.needWork()
	if keys.IsCancel {
		w.ids.requests = append(w.ids.requests, cancellation{seq, keys.ID})
		return
	}
	if keys.Due != 0 {
		w.schedule.Add(seq, keys.Due)
		w.schedule.bytes += s.index.entry(seq).bodySize()
	}
	if w.IDs != 0 && idFingerprint == w.IDs {
		w.ids.hashes.set(seq, max(keys.ID, noID))
	} else {
		w.dormantIDs.add(seq, idFingerprint, uint64(max(keys.ID, noID)))
	}
	if w.groups != nil && groupFingerprint == w.groups.Fingerprint {
		w.groups.join(seq, keys.Group)
	} else {
		w.dormantGroups.add(seq, groupFingerprint, keys.Group)
	}
}

// recoverWork implements recover for a queue with a work state.
func (s *state) recoverWork(fx *effects) {
	w := s.work
	s.recoverCancellations()
	s.recoverSchedule()
	if w.groups != nil {
		w.groups.building = true
	}
	s.recover(fx)
	if w.groups != nil {
		s.buildGroups()
	}
	s.recoverBuckets()
}
