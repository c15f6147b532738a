package testkit

import (
	"sync"
	"time"
)

// SystemClock is a clocks.Clock that shows the system's time plus Offset. Inside a testing/synctest bubble, that time
// is virtual.
type SystemClock struct{ Offset time.Duration }

// Now implements clocks.Clock.
func (c SystemClock) Now() time.Time { return time.Now().Add(c.Offset) }

// AfterFunc implements clocks.Clock.
func (SystemClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	return time.AfterFunc(d, f).Stop
}

// ManualClock is a clocks.Clock that moves only in Advance. Unlike servertest.Clock, it does not wait for a broker, and
// it jumps, so that a timer can be late.
type ManualClock struct {
	mu     sync.Mutex // guards the following fields
	now    time.Time
	timers map[*func()]time.Time
	fired  int
}

// NewManualClock returns a clock that shows now.
func NewManualClock(now time.Time) *ManualClock {
	return &ManualClock{now: now, timers: map[*func()]time.Time{}}
}

// Now implements clocks.Clock.
func (c *ManualClock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// AfterFunc implements clocks.Clock.
func (c *ManualClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timers[&f] = c.now.Add(d)
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		_, pending := c.timers[&f]
		delete(c.timers, &f)
		return pending
	}
}

// Advance moves the clock by d, and then runs the due timers on the caller's goroutine, in any order.
func (c *ManualClock) Advance(d time.Duration) {
	var due []func()
	c.mu.Lock()
	c.now = c.now.Add(d)
	for f, at := range c.timers {
		if !at.After(c.now) {
			due = append(due, *f)
			delete(c.timers, f)
		}
	}
	c.fired += len(due)
	c.mu.Unlock()
	for _, f := range due {
		f()
	}
}

// Pending returns the number of timers that are running.
func (c *ManualClock) Pending() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.timers)
}

// Fired returns the number of timers that Advance has run.
func (c *ManualClock) Fired() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.fired
}
