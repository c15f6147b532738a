package queue

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// A message that has left the queue for its consumers, and that the broker cannot hand on, is parked instead of
// dropped. It keeps its entry and its log record, and has statusLeaving. It moves on in one of three ways:
//
//   - A target that is full or down gives no signal when that ends, so its messages are retried with a backoff.
//   - A message that lacks only its history copy waits until no other copy is pending.
//   - The other messages wait until a route may have appeared (see Parking). A sweep then offers each of them once.
//
// A TTL or a length limit is a request to get rid of messages, so those that they have removed are "limited": they move
// on by themselves only for an hour, and the oldest give way beyond a limit in bytes.

// ParkReason is what keeps a parked message from moving on. The log stores these values.
type ParkReason uint8

// The first four values are in the order of their Removals.
const (
	ParkedUnroutable     ParkReason = iota + 1 // no exchange, or no binding matches
	ParkedTargetFull                           // a target has refused it
	ParkedCycle                                // every target would close a cycle
	ParkedUnreadable                           // it cannot be decoded
	ParkedTargetDown                           // a target's node is down, or the routes are in doubt
	ParkedDeliveryLimit                        // it has exceeded a default limit, and there is no dead-letter exchange
	ParkedUndeliverable                        // its consumer may not receive it; see Batch.Park
	ParkedUncopied                             // it has failed and counts as removed; see state.giveUpCopies
	ParkedInvalidDueTime                       // it never became ready; see state.enqueueWork
	parkReasonEnd
)

// String returns the name of the reason in the HTTP API and in metrics.
func (r ParkReason) String() string {
	return [parkReasonEnd]string{ParkedUnroutable: "unroutable", ParkedTargetFull: "target_full", ParkedCycle: "cycle",
		ParkedUnreadable: "unreadable", ParkedTargetDown: "target_down", ParkedDeliveryLimit: "delivery_limit",
		ParkedUndeliverable: "undeliverable", ParkedUncopied: "history_unavailable",
		ParkedInvalidDueTime: "invalid_due_time"}[r]
}

// removal returns how to count a dead letter that is dropped for this reason, which must be one of the first four.
func (r ParkReason) removal() Removal { return deadLetterUnroutable + Removal(r-ParkedUnroutable) }

func (r ParkReason) isRetried() bool { return r == ParkedTargetFull || r == ParkedTargetDown }

// parkedMessage describes one parked message. During recovery, it can also have only a cause; see state.loggedCauses.
type parkedMessage struct {
	since  int32            // seconds of state machine time, or sinceNow
	cause  deadLetterReason // why the message has left
	reason ParkReason
	flags  uint8
	awaits TargetSet // see Task.Awaits
}

// sinceNow makes the Queue fill in the time, which not every command has; see effects.Parked.
const sinceNow = math.MaxInt32

// Flags of a parkedMessage. The log stores the first two.
const (
	parkedLimited     = 1 << iota // see the top of this file
	parkedAtLeastOnce             // it was parked under that strategy, and so never becomes limited
	parkedBusy                    // it is in parkedSet.retries, or the broker is trying it
)

const (
	// LimitedParkingTime is how long a message that a TTL or a length limit has removed moves on by itself.
	LimitedParkingTime = time.Hour
	// parkedOverhead is added to the size of a limited message, so that the limits bound the memory of tiny ones too.
	parkedOverhead = 128

	minParkedBackoff = int64(time.Second)      // delay before the first retry
	maxParkedBackoff = int64(30 * time.Second) // longest delay between retries
	maxRetryBatch    = 128                     // messages per retry and list
	maxRetries       = 1024                    // and about as many in all lists together

	// A sweep reads every message that it offers. After one with more than freeSweep messages, the next waits sweepRest
	// for each, so that an exchange whose bindings change all the time cannot keep the disk busy.
	freeSweep = 1024
	sweepRest = int64(50 * time.Microsecond)
)

func (r ParkReason) isDeadLetter() bool {
	return r != 0 && r != ParkedUncopied && r != ParkedInvalidDueTime
}

func (m parkedMessage) isDeadLetter() bool { return m.reason.isDeadLetter() }

func (m parkedMessage) needsRedrive(now int64) bool {
	return m.reason == ParkedInvalidDueTime ||
		m.flags&parkedLimited != 0 && now-int64(m.since)*1e9 >= int64(LimitedParkingTime)
}

// parkedSet holds the parked messages of a queue. Its lists can have messages that have left since.
type parkedSet struct {
	messages   map[uint64]parkedMessage
	acceptedBy map[uint64][]uint64 // see Task.AcceptedBy
	ParkedStats
	atLeastOnce      int   // messages with parkedAtLeastOnce
	atLeastOnceBytes int64 // total size of their bodies

	last       uint64 // no parked message has a higher sequence number
	firstOther uint64 // all messages below this sequence number are parked

	blocks []uint64 // the index blocks in which messages were parked last; see thinOutBlocks

	limited      []uint64 // oldest first
	limitedBytes int64    // their stored size, with parkedOverhead

	uncopied []uint64 // those with ParkedUncopied, oldest first

	// retries has a list for each set of targets that an attempt has missed, oldest attempt first. In a single list, a
	// target that stays full would hold up the messages of one that has recovered.
	retries   map[TargetSet][]uint64
	backoff   int64 // nanoseconds between retries; doubles while all attempts fail
	nextRetry int64 // 0 if no retry is scheduled

	sweepFrom   uint64 // where the running sweep continues; 0 if there is none
	swept       int    // messages that it has offered
	wantsSweep  bool   // another sweep must start
	nextSweepAt int64  // and not before this time
}

// ParkedStats counts parked messages.
type ParkedStats struct {
	Messages int
	Bytes    int64              // total size of their bodies
	ByReason [parkReasonEnd]int // the index is a ParkReason
}

// Add adds the counts in o to s.
func (s *ParkedStats) Add(o *ParkedStats) {
	s.Messages, s.Bytes = s.Messages+o.Messages, s.Bytes+o.Bytes
	for reason, n := range o.ByReason {
		s.ByReason[reason] += n
	}
}

// get returns the parked message seq. Its reason is 0 if there is none. p may be nil.
func (p *parkedSet) get(seq uint64) parkedMessage {
	if p == nil {
		return parkedMessage{}
	}
	return p.messages[seq]
}

func (p *parkedSet) has(seq uint64) bool { return p.get(seq).reason != 0 }

// count adds a message to the totals if n is 1, and subtracts it if n is -1.
func (p *parkedSet) count(n int, m parkedMessage, e *entry) {
	p.Messages += n
	p.Bytes += int64(n) * e.bodySize()
	p.ByReason[m.reason] += n
	if m.flags&parkedAtLeastOnce != 0 {
		p.atLeastOnce += n
		p.atLeastOnceBytes += int64(n) * e.bodySize()
	}
	if m.flags&parkedLimited != 0 {
		p.limitedBytes += int64(n) * (int64(e.size) + parkedOverhead)
	}
}

// push appends seq to one of the lists, which it first rids of the messages that have left if they are the majority.
func (p *parkedSet) push(list []uint64, seq uint64) []uint64 {
	if len(list) > 2*len(p.messages) {
		list = slices.DeleteFunc(list, func(seq uint64) bool { return p.messages[seq].reason == 0 })
	}
	return append(list, seq)
}

// setParked stores m for message seq, which must count as leaving.
func (s *state) setParked(seq uint64, e *entry, m parkedMessage) {
	if s.parked == nil {
		s.parked = &parkedSet{messages: map[uint64]parkedMessage{}, retries: map[TargetSet][]uint64{}}
	}
	p := s.parked
	old := p.messages[seq]
	if old.reason != 0 {
		p.count(-1, old, e)
	} else if n := len(p.blocks); n == 0 || p.blocks[n-1] != seq>>blockShift {
		p.blocks = append(p.blocks, seq>>blockShift)
	}
	p.messages[seq], p.last = m, max(p.last, seq)
	if p.count(1, m, e); m.flags&^old.flags&parkedLimited != 0 {
		p.limited = p.push(p.limited, seq)
	}
	if m.reason == ParkedUncopied {
		p.uncopied = p.push(p.uncopied, seq)
	}
}

// thinOutBlocks frees the memory around parked messages. It spares the last few blocks, whose other messages may not
// have been consumed yet.
func (p *parkedSet) thinOutBlocks(x *index) {
	const spared = 16
	if n := len(p.blocks) - spared; n >= spared {
		for _, block := range p.blocks[:n] {
			x.thinOut(block)
		}
		p.blocks = slices.Clone(p.blocks[n:])
	}
}

// unpark must be called for a leaving message before it is removed or finished. It returns what setParked has stored.
func (s *state) unpark(seq uint64, e *entry) parkedMessage {
	p, m := s.parked, s.parked.get(seq)
	if m.reason == 0 {
		return m
	}
	p.count(-1, m, e)
	delete(p.acceptedBy, seq)
	if delete(p.messages, seq); len(p.messages) == 0 {
		s.parked = nil // maps never shrink
	}
	return m
}

func parkCommand(seq uint64, cause deadLetterReason, reason ParkReason) *command {
	return &command{Kind: doPark, From: seq, To: uint64(cause), Size: uint32(reason)}
}

// park applies a doPark. For a message that is parked already, it records the outcome of another attempt.
func (s *state) park(c *command, fx *effects) {
	seq, cause, reason, missed := c.From, deadLetterReason(c.To), ParkReason(c.Size), TargetSet(c.Meta)
	e := s.index.entry(seq)
	if e == nil || e.meta&(statusMask|metaDelayed) != statusLeaving || s.resultOf(seq) != 0 {
		return
	}
	old := s.parked.get(seq)
	m := parkedMessage{since: old.since, cause: cause, reason: reason, flags: old.flags &^ parkedBusy}
	if c.Kept {
		m.awaits = cmp.Or(missed, old.awaits)
	}
	if old.reason == 0 && s.config.AtLeastOnce && reason.isDeadLetter() {
		m.flags |= parkedAtLeastOnce
	}
	switch isUnwanted := cause == reasonExpired || cause == reasonMaxLength; {
	case reason == ParkedTargetDown: // an outage ends, so it must neither strand nor displace messages
		if m.flags&parkedLimited != 0 {
			m.reason = old.reason
		}
	case isUnwanted && m.flags&parkedAtLeastOnce == 0:
		m.flags |= parkedLimited
	}
	if old.reason == 0 || m.flags&^old.flags != 0 {
		m.since = sinceNow
	}
	if m.since == sinceNow || m.awaits != old.awaits {
		fx.Parked = append(fx.Parked, seq)
	}
	if reason.isRetried() {
		m.flags |= parkedBusy
	}
	s.setParked(seq, e, m)
	if p := s.parked; reason.isRetried() {
		p.retries[missed], p.backoff = p.push(p.retries[missed], seq), max(p.backoff, minParkedBackoff)
		if p.nextRetry == 0 || p.nextRetry > s.now+p.backoff {
			p.nextRetry = s.now + p.backoff
		}
	} else if old.reason.isRetried() {
		p.resetBackoff(s.now)
	}
	s.evictParked(s.config.ParkedBytes, fx)
}

// evictParked drops the oldest limited messages until they have at most maxBytes, or for at most one step.
func (s *state) evictParked(maxBytes int64, fx *effects) {
	for n := 0; n < maxExpireStep && s.parked != nil && s.parked.limitedBytes > maxBytes; n++ {
		seq := s.parked.oldestLimited()
		e, reason := s.index.entry(seq), s.parked.messages[seq].reason
		if reason == ParkedUncopied { // its removal has been counted
			s.unpark(seq, e)
			s.uncount(statusLeaving, e)
			s.remove(seq, e, fx)
			s.needWork().counts.historyDropped++
			continue
		}
		if w := s.work; w != nil && w.History && w.history.exceedsLimits(1, int64(e.size)) {
			w.history.forget(seq) // its copy would park another message, which would evict the next
			w.counts.historyDropped++
		}
		s.leave(seq, e, reason.removal(), fx)
		fx.Evicted++
	}
}

// oldestLimited returns the oldest limited message. There must be one.
func (p *parkedSet) oldestLimited() uint64 {
	for p.messages[p.limited[0]].flags&parkedLimited == 0 {
		p.limited = p.limited[1:]
	}
	return p.limited[0]
}

// resetBackoff makes the next retry due immediately, because an attempt has shown that others may succeed too.
func (p *parkedSet) resetBackoff(now int64) {
	if p.backoff = 0; len(p.retries) > 0 {
		p.nextRetry = max(now, 1)
	}
}

// tick hands the next retries to the broker and starts a sweep, if either is due.
func (p *parkedSet) tick(now int64, fx *effects) {
	if p.wantsSweep && p.sweepFrom == 0 && p.nextSweepAt <= now {
		p.wantsSweep, p.sweepFrom, p.swept = false, 1, 0
	}
	if p.nextRetry == 0 || p.nextRetry > now {
		return
	}
	var keys []TargetSet
	for missed := range p.retries {
		keys = append(keys, missed)
	}
	slices.Sort(keys)
	for _, missed := range keys {
		list := p.retries[missed]
		for n := 0; len(list) > 0 && n < maxRetryBatch && n*len(keys) < maxRetries; list = list[1:] {
			if m := p.messages[list[0]]; m.isDeadLetter() && !m.needsRedrive(now) {
				fx.DeadLetters = append(fx.DeadLetters, deadLetter{Seq: list[0], Reason: m.cause, isRetry: true})
				n++
			}
		}
		if p.retries[missed] = list; len(list) == 0 {
			delete(p.retries, missed)
		}
	}
	p.nextRetry, p.backoff = 0, min(2*p.backoff, maxParkedBackoff)
	if len(p.retries) > 0 {
		p.nextRetry = now + maxParkedBackoff // the outcome of this attempt brings it forward
	}
}

// deadline returns when tick next has something to do. p may be nil.
func (p *parkedSet) deadline() int64 {
	at := int64(noDeadline)
	if p != nil && p.nextRetry != 0 {
		at = p.nextRetry
	}
	if p != nil && p.wantsSweep && p.sweepFrom == 0 {
		at = min(at, p.nextSweepAt)
	}
	return at
}

// requestSweep offers the parked messages to the dead-letter exchange again.
func (p *parkedSet) requestSweep(s *state, fx *effects) {
	if p != nil && s.config.DeadLetter {
		p.wantsSweep = true
		p.tick(s.now, fx)
	}
}

func (p *parkedSet) isSweeping() bool { return p != nil && p.sweepFrom != 0 }

// sweep hands the next messages of the running sweep to the broker, at most limit.
func (p *parkedSet) sweep(s *state, limit int, fx *effects) {
	seq, e := s.index.nextLive(p.sweepFrom)
	for n := 0; e != nil && seq <= p.last; seq, e = s.index.nextLive(seq + 1) {
		if n++; n > maxPurgeStep || len(fx.DeadLetters) >= limit {
			p.sweepFrom = seq
			return
		}
		if m := p.messages[seq]; m.isDeadLetter() && m.flags&parkedBusy == 0 && !m.needsRedrive(s.now) {
			m.flags |= parkedBusy
			p.messages[seq] = m
			p.swept++
			fx.DeadLetters = append(fx.DeadLetters, deadLetter{Seq: seq, Reason: m.cause, isRetry: true})
		}
	}
	if p.sweepFrom, p.nextSweepAt = 0, s.now; p.swept > freeSweep {
		p.nextSweepAt += int64(min(p.swept, p.Messages)) * sweepRest
	}
	p.tick(s.now, fx)
}

// restoreParked parks a restored message that had left before, and hands it to the broker, which may have a route by
// now. If the log has only its cause, an attempt was on its way, and may have reached some targets.
func (s *state) restoreParked(seq uint64, e *entry, m parkedMessage, fx *effects) {
	if m.reason == 0 {
		if m.reason, m.since = ParkedTargetDown, int32(s.now/1e9); s.config.AtLeastOnce {
			m.flags = parkedAtLeastOnce
		}
	}
	if m.reason.isRetried() && !s.config.DeadLetter {
		m.reason = ParkedUnroutable
	}
	isOffered := s.config.DeadLetter && m.isDeadLetter() && !m.needsRedrive(s.now)
	// A sweep lets new dead letters pass a large backlog, which they must not do if they were merely on their way.
	isUrgent := m.reason == ParkedTargetDown || m.flags&parkedAtLeastOnce != 0
	if isOffered && isUrgent {
		m.flags |= parkedBusy
		fx.DeadLetters = append(fx.DeadLetters, deadLetter{Seq: seq, Reason: m.cause, isRetry: true})
	}
	s.markLeaving(seq, e, m.cause)
	if s.setParked(seq, e, m); isOffered && !isUrgent {
		s.parked.wantsSweep = true
	}
}

// finishRestore runs after all calls of restoreParked.
func (p *parkedSet) finishRestore() {
	if p != nil {
		slices.SortStableFunc(p.limited, func(a, b uint64) int {
			return cmp.Compare(p.messages[a].since, p.messages[b].since)
		})
	}
}

// with returns the number of messages that are parked for a reason.
func (p *parkedSet) with(reason ParkReason) int {
	if p == nil {
		return 0
	}
	return p.ByReason[reason]
}

// counted returns the parked messages that clients count as messages of the queue, and the size of their bodies.
// Only the at-least-once strategy has any, because they are its backpressure.
func (p *parkedSet) counted(c *config) (n int, bytes int64) {
	if p == nil || !c.AtLeastOnce {
		return 0, 0
	}
	return p.atLeastOnce, p.atLeastOnceBytes
}

// hidden returns the other parked messages, and the size of their bodies.
func (p *parkedSet) hidden(c *config) (n int, bytes int64) {
	if p == nil {
		return 0, 0
	}
	n, bytes = p.counted(c)
	return p.Messages - n, p.Bytes - bytes
}

// firstUnparked returns the oldest message that is not parked, like index.nextLive. A parked message never becomes an
// ordinary one again, so the search skips each only once.
func (s *state) firstUnparked() (uint64, *entry) {
	p := s.parked
	if p == nil {
		return s.index.nextLive(1)
	}
	seq, e := s.index.nextLive(max(p.firstOther, 1))
	for e != nil && s.parked.has(seq) {
		seq, e = s.index.nextLive(seq + 1)
	}
	p.firstOther = seq
	return seq, e
}
