package queue

import (
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// State machine time is measured in nanoseconds since the queue's epoch, on the monotonic clock, so
// changing the system clock makes nothing early or late. Times that are stored or shown to users
// are wall-clock times, because only the wall clock keeps running while the node is down. They are
// always derived from the current wall-clock time, since the clock may have been wrong at startup.

// timing holds a queue's time base and its scheduled Tick.
type timing struct {
	epoch     time.Time // the origin of state machine time
	nextTick  int64     // time of the scheduled Tick, or noDeadline
	fullUntil int64     // see fullAfterOverflow
}

// now returns the time of the pass in state machine time. The clock is read at most once per pass,
// and not at all if no queue in the pass needs it.
func (q *Queue) now(w *workspace) int64 {
	if w.now.IsZero() {
		w.now = q.opt.Clock.Now()
	}
	return int64(w.now.Sub(q.epoch))
}

// toUnixMilli converts the state machine time at to Unix milliseconds for storage. It rounds the
// remaining time up and now down, so the result is off by less than a millisecond, and queues with
// equal TTLs store equal deadlines and can share a record.
func (t *timing) toUnixMilli(now time.Time, at int64) int64 {
	remaining := at - int64(now.Sub(t.epoch))
	if at%1e6 == 0 { // a result of fromUnixMilli, which would drift if it were rounded up again
		return now.Add(time.Duration(remaining)).UnixMilli()
	}
	if remaining > 0 { // the division already rounds a negative number up
		remaining += 1e6 - 1
	}
	return now.UnixMilli() + remaining/1e6
}

// fromUnixMilli converts a time that toUnixMilli stored before the restart to state machine time.
func (t *timing) fromUnixMilli(ms int64) int64 { return (ms - t.epoch.UnixMilli()) * 1e6 }

// fromPastUnixMilli is fromUnixMilli for an event before the restart. A later time stems from a wrong clock.
func (t *timing) fromPastUnixMilli(ms int64) int64 {
	if ms-t.epoch.UnixMilli() > stream.MaxClockSkew {
		return 0
	}
	return t.fromUnixMilli(ms)
}

// noteLifetime adds to an attribute of q how long its message has left. The settings at a restart cannot tell: the
// TTL may be the message's own, or that of an earlier policy. A message that is not due yet follows the wall clock.
func (a *attribute) noteLifetime(q *Queue, now time.Time) {
	if a.deadline != 0 && a.work.due <= now.UnixMilli() && !q.inMixedCluster() {
		a.lifetime = max(a.deadline-now.UnixMilli(), 1)
	}
}

// restoredDeadline converts a stored deadline to state machine time. The record is older than the epoch, so its
// lifetime from then on is never too short. That limits a deadline from a clock that was ahead, which would keep all
// messages behind it from expiring.
func (t *timing) restoredDeadline(a *attribute) int64 {
	if a.lifetime != 0 && a.lifetime < a.deadline-t.epoch.UnixMilli() {
		return a.lifetime * 1e6
	}
	return t.fromUnixMilli(a.deadline)
}

// limitRestoredDelay returns when a restored retry is due. A time from a clock that was ahead is replaced by the whole
// delay, from the epoch on. As in delayRetry, the message waits no longer than it lives.
func limitRestoredDelay(s *state, seq uint64, e *entry, st redelivery) int64 {
	if r := s.config.Retry; r != nil && !st.requested {
		if delay := r.delay(seq, max(st.count, 1)); st.at > delay+stream.MaxClockSkew*1e6 {
			st.at = delay
		}
	}
	return min(st.at, s.index.deadline(seq, e))
}

// wallTime converts a state machine time to wall-clock time.
func (q *Queue) wallTime(at int64) time.Time {
	now := q.opt.Clock.Now()
	return now.Add(time.Duration(at) - now.Sub(q.epoch))
}

// AdjustForSuspend tells the queue that the machine was suspended for d, which the monotonic clock
// did not count. Everything that fell due during the suspension is now processed. Consumer timeouts
// and the x-expires timer are extended by d instead, because no client could act during that time.
func (q *Queue) AdjustForSuspend(d time.Duration) {
	q.runPass(func(w *workspace) {
		q.epoch, q.nextTick = q.epoch.Add(-d), noDeadline
		q.state.extendTimeouts(int64(d))
		q.apply(w, &command{Kind: doTick, Now: q.now(w)})
	})
}
