// Package consumerwait holds an advancing test clock back until consumers have settled their deliveries. Consumers work
// in real time, so a clock that jumped from timer to timer would time them out in the middle of a short task.
//
// A test may also leave a delivery unacknowledged on purpose, and the broker cannot tell that from work in progress.
// Every wait is therefore limited:
//
//   - A consumer that settles nothing for the time of the wait has missed it. No advance waits for the deliveries that
//     it has at that moment again.
//   - A consumer that has missed two waits in a row probably runs on the thread that advances the clock. It gets one
//     short wait per advance, until it settles a delivery during an advance.
//   - A consumer that stays busy for ten times the wait, as in a redelivery loop, is ignored for the rest of the
//     advance.
//
// The package polls the queues, so that it costs the message path nothing.
package consumerwait

import (
	"context"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/queue"
)

// Default is how long an advance waits for a consumer to settle its next delivery.
const Default = time.Second

const (
	fullWaits    = 2  // the misses after which a consumer gets the short wait
	shortDivisor = 50 // of the short wait
	busyFactor   = 10 // of the limit for a busy consumer
	pollInterval = time.Millisecond
)

// Node is the brokers that use one clock.
type Node interface {
	// Settle waits until the brokers are idle.
	Settle()
	// VisitBacklogs calls queue.VisitBacklogs for every queue.
	VisitBacklogs(visit func(queue.Backlog))
}

// Waiter remembers the consumers of one clock from one advance to the next. The zero value is ready for use.
type Waiter struct {
	mu        iolock.Mutex // held during a pause; guards the fields below and the records
	consumers map[*queue.Consumer]*record
	polls     uint64
}

// record is what a Waiter knows about a consumer.
type record struct {
	sent, settled uint64 // as in queue.Backlog, at the last poll
	held          uint64 // no advance waits for the deliveries up to this ID
	misses        int    // in a row
	poll          uint64 // the last one that found the consumer

	advance *advance  // the last one that found the consumer; the fields below belong to it
	since   time.Time // the start of the current wait, or zero
	ignored bool
}

// advance is the state of one advance.
type advance struct {
	*Waiter
	node Node
	wait time.Duration
}

// Pause returns the function that an advance by d calls before its first timer and after each one. That function
// returns when the node is idle and no consumer is worth waiting for, or when ctx ends. It waits for no consumer if d
// or wait is 0.
func (w *Waiter) Pause(ctx context.Context, node Node, d, wait time.Duration) func() {
	if d <= 0 || wait <= 0 {
		return node.Settle
	}
	a := &advance{w, node, wait}
	return func() { a.pause(ctx) }
}

func (a *advance) pause(ctx context.Context) {
	a.mu.Lock()
	defer a.mu.Unlock()
	began := time.Now()
	for isIdle := false; ; {
		if !isIdle {
			a.node.Settle()
		}
		isOverdue := time.Since(began)/busyFactor >= a.wait
		waiting, changed := a.poll(isOverdue)
		// A change may have started work, such as dead-lettering, that the last Settle has not seen.
		if !waiting && !changed || ctx.Err() != nil {
			return
		} else if isOverdue {
			a.node.Settle()
			return
		}
		if waiting {
			clocks.Sleep(pollInterval, ctx.Done())
		}
		isIdle = !changed
	}
}

// poll updates the records. It reports whether a consumer must be waited for, and whether one has received or settled a
// delivery since the last poll. If isOverdue is true, the advance ignores these consumers from now on.
func (a *advance) poll(isOverdue bool) (waiting, changed bool) {
	if a.polls++; a.consumers == nil {
		a.consumers = map[*queue.Consumer]*record{}
	}
	now := time.Now()
	a.node.VisitBacklogs(func(b queue.Backlog) {
		r := a.consumers[b.Consumer]
		if r == nil {
			r = new(record)
			a.consumers[b.Consumer] = r
		}
		hasChanged := a.update(r, b)
		mustWait := a.mustWait(r, b, now)
		waiting, changed = waiting || mustWait, changed || hasChanged && !r.ignored
		r.ignored = r.ignored || isOverdue && (mustWait || hasChanged)
	})
	for c, r := range a.consumers {
		if r.poll != a.polls { // it has ended, which requeues its deliveries
			changed = changed || r.settled < r.sent
			delete(a.consumers, c)
		}
	}
	return waiting, changed
}

// update copies b to r, and reports whether they differed.
func (a *advance) update(r *record, b queue.Backlog) (changed bool) {
	if r.advance != a {
		r.advance, r.since, r.ignored = a, time.Time{}, false
	} else if b.Settled != r.settled {
		r.since, r.misses = time.Time{}, 0
	}
	changed = b.Sent != r.sent || b.Settled != r.settled
	r.sent, r.settled, r.poll = b.Sent, b.Settled, a.polls
	return changed
}

// mustWait reports whether the consumer has a new delivery and time left to settle it. It counts a miss if the time is
// over.
func (a *advance) mustWait(r *record, b queue.Backlog, now time.Time) bool {
	if r.ignored || !b.HasUnackedAfter(r.held) {
		r.since, r.held = time.Time{}, b.Sent
		return false
	}
	if r.since.IsZero() {
		r.since = now
	}
	limit := a.wait
	if r.misses >= fullWaits {
		limit /= shortDivisor
	}
	if now.Sub(r.since) < limit {
		return true
	}
	r.misses++
	r.since, r.held, r.ignored = time.Time{}, b.Sent, r.misses > fullWaits
	return false
}
