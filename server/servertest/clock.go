package servertest

import (
	"slices"
	"sync"
	"time"
)

// Clock is a fake clock for a broker under test. Its time changes only when the test calls
// [Clock.Advance]. The broker uses it for message and queue TTLs, delays, retries, deduplication,
// schedules, consumer timeouts and message timestamps. Heartbeats, handshakes and disk I/O still use the
// system clock.
//
// Several brokers can share a Clock, either concurrently or across restarts on one data directory.
type Clock struct {
	mu      sync.Mutex // guards the fields below
	now     time.Time
	end     time.Time // see AdvancingTo
	timers  []*timer
	brokers []*settler
}

// timer is a pending AfterFunc call.
type timer struct {
	at time.Time
	f  func()
}

// settler wraps a server's Settle method, so that it can be removed from a list by identity.
type settler struct{ settle func() }

// NewClock returns a clock that is set to now.
func NewClock(now time.Time) *Clock {
	return &Clock{now: now.Round(0)} // strip the monotonic reading, which Advance cannot control
}

// Now returns the clock's current time. It implements server.Clock.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// AfterFunc schedules f to be called by Advance once the clock has moved forward by d. Calling stop
// cancels the call and reports whether it was still pending. AfterFunc implements server.Clock.
func (c *Clock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := &timer{c.now.Add(max(d, 0)), f}
	c.timers = append(c.timers, t)
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		i := slices.Index(c.timers, t)
		if i >= 0 {
			c.timers = slices.Delete(c.timers, i, i+1)
		}
		return i >= 0
	}
}

// Advance moves the clock forward by d. It first waits for the brokers to finish what clients have
// sent or partly observed, so a test may acknowledge a delivery and immediately call Advance. It
// then fires the timers in order and waits for all effects of each one. When Advance returns,
// dead-lettered messages are in their target queues and deliveries are on their way to the clients.
//
// Advance sees only data that has reached the broker's socket. If the client library writes
// asynchronously, first wait for a reply, such as a publisher confirm.
func (c *Clock) Advance(d time.Duration) {
	c.mu.Lock()
	end := c.now.Add(max(d, 0))
	c.end = end
	c.mu.Unlock()
	for c.settle(); ; c.settle() {
		f := c.popNextTimer(end)
		if f == nil {
			return
		}
		f()
	}
}

// AdvancingTo returns the time at which the current Advance ends, or the zero time. The broker uses it to limit
// the runs of a schedule in one Advance.
func (c *Clock) AdvancingTo() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.end
}

// popNextTimer moves the clock to the earliest timer, removes that timer and returns its function.
// If no timer is due by end, it moves the clock to end and returns nil.
func (c *Clock) popNextTimer(end time.Time) (f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := -1
	for i, t := range c.timers {
		if !t.at.After(end) && (first < 0 || t.at.Before(c.timers[first].at)) {
			first = i
		}
	}
	if first < 0 {
		c.now, c.end = end, time.Time{}
		return nil
	}
	t := c.timers[first]
	c.timers = slices.Delete(c.timers, first, first+1)
	if t.at.After(c.now) {
		c.now = t.at
	}
	return t.f
}

// settle waits until all registered brokers are idle.
func (c *Clock) settle() {
	c.mu.Lock()
	all := slices.Clone(c.brokers)
	c.mu.Unlock()
	for _, b := range all {
		b.settle()
	}
}

// register adds a broker to those that Advance waits for.
func (c *Clock) register(settle func()) (unregister func()) {
	b := &settler{settle}
	c.mu.Lock()
	c.brokers = append(c.brokers, b)
	c.mu.Unlock()
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.brokers = slices.DeleteFunc(c.brokers, func(x *settler) bool { return x == b })
	}
}
