package queue

import (
	"slices"
	"time"

	"github.com/leveretmq/leveret/queue/due"
)

// A queue with delayed retry redelivers a requeued message after a delay that grows with the number
// of requeues. During the delay the message is neither ready nor unacked, and later messages
// overtake it. In any quorum queue, a consumer can also request the delay of one requeue.

// DelayedRetry holds the delayed-retry settings. A Min of 0 disables delayed retry.
type DelayedRetry struct {
	Type       string        // disabled, all, failed (basic.reject) or returned (basic.nack); "" means all
	Min        time.Duration // delay after the first requeue
	Max        time.Duration // longest delay; 0 means unlimited
	Multiplier int64         // factor between successive delays; if 0, the nth delay is n times Min
	Jitter     int64         // maximum percentage by which a delay is shortened
}

// maxTTL is ten years in milliseconds, the longest timer that RabbitMQ accepts.
const maxTTL = 315360000000

// defaultRetryDeliveryLimit is the delivery limit of a queue that has delayed retry and no explicit
// limit.
const defaultRetryDeliveryLimit = 20

// active returns a pointer to a copy of r, or nil if delayed retry is disabled.
func (r DelayedRetry) active() *DelayedRetry {
	if r.Min <= 0 || r.Type == "disabled" {
		return nil
	}
	return &r
}

// appliesTo reports whether a requeue with the given cause is delayed. Only basic.nack,
// basic.reject and their AMQP 1.0 counterparts can be.
func (r *DelayedRetry) appliesTo(cause requeueCause) bool {
	switch cause {
	case causeNack, causeReturn:
		return r.Type != "failed"
	case causeReject:
		return r.Type != "returned"
	}
	return false
}

// delay returns the delay in nanoseconds for the nth requeue of message seq. The jitter depends
// only on seq and n, so every replica computes the same value.
func (r *DelayedRetry) delay(seq uint64, n uint32) int64 {
	maxDelay := int64(maxTTL * time.Millisecond)
	if r.Max > 0 {
		maxDelay = min(maxDelay, int64(r.Max))
	}
	d := int64(r.Min)
	switch {
	case r.Multiplier == 0 && int64(n) > maxDelay/d:
		d = maxDelay
	case r.Multiplier == 0:
		d *= int64(n)
	case r.Multiplier > 1:
		for ; n > 1 && d < maxDelay; n-- {
			if d > maxDelay/r.Multiplier {
				d = maxDelay
			} else {
				d *= r.Multiplier
			}
		}
	}
	d = min(d, maxDelay)
	return d - int64(float64(d)*float64(r.Jitter)/100*hashFraction(seq<<8^uint64(n)))
}

// hashFraction maps x to a pseudo-random number in [0, 1) using splitmix64.
func hashFraction(x uint64) float64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return float64((x^x>>31)>>11) / (1 << 53)
}

// requestDelay records that the next requeue of an unacknowledged message is delayed until at.
func (s *state) requestDelay(seq uint64, at int64) {
	st := s.redeliveries[seq]
	st.placement, st.at, st.requested = placeDelayed, at, true
	s.setRedelivery(seq, s.index.entry(seq), st)
	s.hasRequests = true
}

// requestedDelay returns the time that was passed to requestDelay. ok is false if there is none or if
// it has passed.
func (s *state) requestedDelay(seq uint64) (at int64, ok bool) {
	if !s.hasRequests {
		return 0, false
	}
	st := s.redeliveries[seq]
	return st.at, st.requested && st.placement == placeDelayed && st.at > s.now
}

// delayRetry delays a requeued message, but not beyond its deadline. The delay ends at the given time
// if a consumer has requested that, and otherwise follows from config.Retry.
func (s *state) delayRetry(seq uint64, e *entry, at int64, requested bool) {
	st := s.redeliveries[seq]
	if !requested {
		at = s.now + s.config.Retry.delay(seq, max(st.count, 1))
	}
	st.placement, st.at, st.requested = placeDelayed, min(at, s.index.deadline(seq, e)), requested
	s.setRedelivery(seq, e, st)
	s.delayUntil(seq, e, st.at)
}

// delayUntil marks a message as delayed until at. The caller must already have subtracted it from
// the counts.
func (s *state) delayUntil(seq uint64, e *entry, at int64) {
	s.markDelayed(e)
	s.regroup(seq, memberRetrying)
	s.retries.Push(due.Entry{At: at, Seq: seq})
	s.retries.Compact(s.delayed, func(seq uint64) bool { return s.index.entry(seq) != nil })
}

// retryNow ends the delay of a message that waits for a retry, and logs that. Its counts stay as they are.
func (s *state) retryNow(seq uint64, fx *effects) {
	// The old entry would cut a later delay of the message short.
	if i := slices.IndexFunc(s.retries, func(r due.Entry) bool { return r.Seq == seq }); i >= 0 {
		s.retries.Remove(i)
	}
	s.retries.Push(due.Entry{At: s.now, Seq: seq})
	st, e := s.redeliveries[seq], s.index.entry(seq)
	st.at = s.now - clockJitter // the log rounds it
	s.setRedelivery(seq, e, st)
	s.noteRequeue(seq, e, fx)
	s.resumeDelayed(fx)
}

// restoreDelay delays a restored message again if its retry is not yet due, and reports whether it
// did.
func (s *state) restoreDelay(seq uint64, e *entry) bool {
	st := s.redeliveries[seq]
	if st.placement != placeDelayed || st.at <= s.now {
		if st.placement == placeDelayed {
			s.fellDue++
		}
		return false
	}
	s.uncount(statusReady, e)
	e.meta &^= statusMask
	s.delayUntil(seq, e, st.at)
	return true
}

// endRetryDelays makes all delays due, in their present order, if delayed retry is turned off. The
// delays that consumers have requested do not depend on that setting.
func (s *state) endRetryDelays() {
	if s.config.Retry != nil {
		return
	}
	old := s.retries
	s.retries = nil
	for _, r := range old {
		if !s.redeliveries[r.Seq].requested {
			r.At -= 2 * maxTTL * int64(time.Millisecond) // longer than any delay
		}
		s.retries.Push(r)
	}
}

// resumeDelayed makes the delayed messages that are due ready. Messages whose deadline has passed
// expire instead.
func (s *state) resumeDelayed(fx *effects) {
	for n := 0; len(s.retries) > 0 && s.retries[0].At <= s.now; n++ {
		if n == maxExpireStep {
			fx.More = true
			return
		}
		seq := s.retries[0].Seq
		s.retries.Pop()
		e := s.index.entry(seq)
		if e == nil || e.meta&(statusMask|metaDelayed) != statusLeaving|metaDelayed { // cancelled
			continue
		}
		if s.staysReserved(seq) {
			continue
		}
		s.uncount(statusLeaving, e)
		e.meta &^= metaDelayed | statusMask
		if s.index.deadline(seq, e) <= s.now {
			s.deadLetterOrDrop(seq, e, reasonExpired, fx)
			continue
		}
		s.makeReady(seq, e, causeConsumerLost)
		s.fellDue++
		if s.isOutOfOrder(seq, e) {
			s.noteRequeue(seq, e, fx)
		}
	}
}
