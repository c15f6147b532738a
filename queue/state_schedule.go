package queue

import "github.com/leveretmq/leveret/queue/due"

// A scheduled message waits for the due time in its header. Like a message that waits for a retry,
// it has statusLeaving and metaDelayed, and counts as delayed. Once due, it takes the place that
// its sequence number and priority give it.

// schedule holds the scheduled messages. Due times are wall-clock times in Unix nanoseconds, so a
// message is not delivered early even if the clock is set back.
type schedule struct {
	due.Table
	bytes  int64       // total size of their bodies
	popped []due.Entry // scratch space of releaseScheduled
}

// expiresFirst is set in a time in the schedule if the message expires before it is due. The time
// is then its deadline. Due times are whole milliseconds, so they never have this bit.
const expiresFirst = 1

// clockJitter is how far the wall clock and the monotonic clock may seem to drift without a step.
const clockJitter = 1e6

// minClockCheckInterval is the shortest time, a minute, between ticks that only read the wall clock.
const minClockCheckInterval = 60e9

// scheduled returns the number of scheduled messages.
func (s *state) scheduled() int {
	if s.work == nil {
		return 0
	}
	return s.work.schedule.Len()
}

// isScheduled reports whether message seq waits for its due time.
func (s *state) isScheduled(seq uint64) bool {
	return s.scheduled() > 0 && s.work.schedule.Get(seq) != 0
}

// scheduleMessage makes a message that is in none of the counts wait until at. If it expires
// earlier, it waits only until its deadline.
func (s *state) scheduleMessage(seq uint64, e *entry, at, deadline int64) {
	if deadline < at {
		at = (deadline + s.work.wallOffset) | expiresFirst
	} else {
		at += s.work.wallOffset
	}
	s.markDelayed(e)
	s.work.schedule.Add(seq, at)
	s.work.schedule.bytes += e.bodySize()
	s.regroup(seq, memberScheduled)
}

// unschedule removes a message from the schedule if it is there.
func (s *state) unschedule(seq uint64, e *entry) {
	if sc := &s.work.schedule; sc.Len() > 0 && sc.Remove(seq) {
		sc.bytes -= e.bodySize()
	}
}

// releaseScheduled makes the messages that are due ready.
func (s *state) releaseScheduled(fx *effects) {
	sc, wall := &s.work.schedule, s.now+s.work.wallOffset
	for n := 0; sc.Len() > 0 && sc.Next() <= wall; n += len(sc.popped) {
		if n >= maxExpireStep {
			fx.More = true
			return
		}
		sc.popped = sc.PopDue(wall, sc.popped[:0])
		for _, m := range sc.popped {
			s.releaseMessage(m.Seq, m.At, fx)
		}
	}
}

// releaseMessage makes a message that has left the schedule ready, or expires it.
func (s *state) releaseMessage(seq uint64, wallTime int64, fx *effects) {
	e := s.index.entry(seq)
	s.work.noteDue(seq, e, wallTime)
	if s.work.schedule.bytes -= e.bodySize(); s.staysReserved(seq) {
		return
	}
	s.uncount(statusLeaving, e)
	e.meta &^= metaDelayed | statusMask
	at, expired := wallTime-s.work.wallOffset, wallTime&expiresFirst != 0
	if !expired && s.config.TTL > 0 && s.index.deadline(seq, e) < at-clockJitter { // the clock was set back
		s.index.setDeadline(seq, at+s.config.TTL)
		s.trackExpiry(seq, at+s.config.TTL)
	}
	isLate := s.index.deadline(seq, e) <= s.now
	// With a queue TTL of 0, the deadline is the due time, and the message gets one chance.
	lastChance := s.config.TTL == 0 && isLate
	if expired || isLate && !lastChance {
		s.deadLetterOrDrop(seq, e, reasonExpired, fx)
		return
	}
	s.makeReady(seq, e, causeUnsent)
	s.fellDue++
	if lastChance {
		if s.assignIfNext(seq, fx); s.isReady(seq) {
			s.takeAnywhere(e)
			s.deadLetterOrDrop(seq, e, reasonExpired, fx)
		}
	}
}

// recoverSchedule makes the restored messages that are not due yet wait again.
func (s *state) recoverSchedule() {
	sc := &s.work.schedule
	if sc.Len() == 0 {
		return
	}
	for seq, e := s.index.nextLive(1); e != nil; seq, e = s.index.nextLive(seq + 1) {
		// The clock of the node that delivered a message may have been ahead of this one.
		at, wasDelivered := sc.Get(seq), e.meta&metaDelivered != 0
		if at <= s.now+s.work.wallOffset && at&expiresFirst == 0 || wasDelivered || s.loggedCauses[seq].cause != 0 {
			s.unschedule(seq, e)
			if at != 0 {
				s.work.noteDue(seq, e, at)
				s.fellDue++
			}
			continue
		}
		s.uncount(statusReady, e)
		s.markDelayed(e)
	}
	// After a crash, any message may have been delivered except those that are still scheduled.
	below := s.redeliveredBelow
	if sc.Len() == 0 || below == 0 {
		return
	}
	s.redeliveredBelow = 0
	for seq, e := s.index.nextLive(1); e != nil && seq < below; seq, e = s.index.nextLive(seq + 1) {
		if sc.Get(seq) == 0 {
			e.meta |= metaDelivered
		}
	}
}
