package fault

import (
	"container/heap"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxAdvance limits one call of Clock.Advance.
	MaxAdvance = 10 * 365 * 24 * time.Hour
	// maxOffset limits the sum of all advances, so that times in nanoseconds stay far from overflowing.
	maxOffset = 100 * 365 * 24 * time.Hour
)

// Clock runs with the system clock, plus an offset that Advance increases. It implements clocks.Clock. The
// offset applies to both the wall time and the monotonic reading.
type Clock struct {
	offset atomic.Int64  // in nanoseconds; written with mu held
	turn   chan struct{} // has capacity 1; holds a value during Advance

	mu        sync.Mutex // guards the following fields
	timers    timerHeap
	created   uint64    // the number of timers so far
	advancing bool      // only Advance may fire timers
	end       time.Time // see AdvancingTo
	firing    int       // functions that system timers have started and that have not returned
	idle      sync.Cond // broadcast when firing becomes 0
}

// NewClock returns a clock that shows the system time.
func NewClock() *Clock {
	c := &Clock{turn: make(chan struct{}, 1)}
	c.idle.L = &c.mu
	return c
}

// Offset returns how far the clock is ahead of the system clock.
func (c *Clock) Offset() time.Duration { return time.Duration(c.offset.Load()) }

// Now returns the system time plus the offset.
func (c *Clock) Now() time.Time { return time.Now().Add(c.Offset()) }

// AfterFunc calls f once the clock has moved forward by d, whether by itself or by Advance.
func (c *Clock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.created++
	t := &timer{at: c.Now().Add(d), number: c.created, f: f}
	t.system = time.AfterFunc(d, func() { c.fire(t) })
	heap.Push(&c.timers, t)
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.removeLocked(t)
	}
}

// removeLocked removes t, and reports whether it was pending.
func (c *Clock) removeLocked(t *timer) bool {
	if t.index < 0 {
		return false
	}
	t.system.Stop()
	heap.Remove(&c.timers, t.index)
	return true
}

// fire is called by the system timer of t. During an Advance it does nothing, because Advance either fires
// t in order or restarts the system timer.
func (c *Clock) fire(t *timer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.advancing || !c.removeLocked(t) {
		return
	}
	c.firing++
	c.mu.Unlock()
	t.f()
	c.mu.Lock()
	if c.firing--; c.firing == 0 {
		c.idle.Broadcast()
	}
}

// Advance moves the clock forward by d, which must be between 0 and MaxAdvance. It stops at each timer that
// becomes due and calls its function. settle must wait until the broker is idle; Advance calls it first and
// after each timer, so that the timers that result from one step are in place for the next. If ctx ends, the
// clock stays at the last timer that fired.
func (c *Clock) Advance(ctx context.Context, d time.Duration, settle func()) error {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	offset := c.Offset() + d
	if offset > maxOffset {
		return fmt.Errorf("the clock cannot be more than %d days ahead of the system clock; restart the node to reset it",
			maxOffset/(24*time.Hour))
	}
	c.suspendTimers()
	defer c.resumeTimers()
	settle()
	end := c.Now().Add(d)
	c.mu.Lock()
	c.end = end
	c.mu.Unlock()
	for ; ctx.Err() == nil; settle() {
		f := c.step(end, offset)
		if f == nil {
			settle() // for work that has waited for the end
			return nil
		}
		f()
	}
	return ctx.Err()
}

// AdvancingTo returns the time at which the current Advance ends, or the zero time.
func (c *Clock) AdvancingTo() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.end
}

// step moves the clock to the earliest timer, removes that timer and returns its function. If no timer is
// due by end, it sets the final offset and returns nil.
func (c *Clock) step(end time.Time, final time.Duration) (f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.timers) == 0 || c.timers[0].at.After(end) {
		c.offset.Store(int64(final))
		return nil
	}
	t := c.timers[0]
	c.removeLocked(t)
	c.offset.Add(int64(max(t.at.Sub(c.Now()), 0)))
	return t.f
}

// suspendTimers keeps the system timers from firing, and waits for those that have fired.
func (c *Clock) suspendTimers() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advancing = true
	for c.firing > 0 {
		c.idle.Wait()
	}
}

// resumeTimers restarts the system timers with the time that remains after an Advance.
func (c *Clock) resumeTimers() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advancing, c.end = false, time.Time{}
	now := c.Now()
	for _, t := range c.timers {
		t.system.Reset(t.at.Sub(now))
	}
}

// timer is a pending call of AfterFunc.
type timer struct {
	at     time.Time
	number uint64 // orders timers that are due at the same time
	f      func()
	system *time.Timer
	index  int // in Clock.timers; -1 once the timer has fired or was stopped
}

// timerHeap is a min-heap for container/heap, ordered by time.
type timerHeap []*timer

func (h timerHeap) Len() int { return len(h) }

func (h timerHeap) Less(i, j int) bool {
	return h[i].at.Before(h[j].at) || h[i].at.Equal(h[j].at) && h[i].number < h[j].number
}

func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

// Push is called by container/heap.
func (h *timerHeap) Push(x any) {
	x.(*timer).index = len(*h)
	*h = append(*h, x.(*timer))
}

// Pop is called by container/heap.
func (h *timerHeap) Pop() any {
	last := len(*h) - 1
	t := (*h)[last]
	(*h)[last], *h, t.index = nil, (*h)[:last], -1
	return t
}
