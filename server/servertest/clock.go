package servertest

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker/consumerwait"
	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/server"
)

// Clock is a fake clock for a broker under test. Its time changes only when the test calls
// [Clock.Advance]. The broker uses it for message and queue TTLs, delays, retries, deduplication,
// schedules, consumer timeouts and message timestamps. Heartbeats, handshakes and disk I/O still use the
// system clock.
//
// Several brokers can share a Clock, either concurrently or across restarts on one data directory.
type Clock struct {
	advancing iolock.Mutex // held during an Advance, so that concurrent calls add up
	waiter    consumerwait.Waiter

	mu      sync.Mutex // guards the fields below
	now     time.Time
	end     time.Time // see AdvancingTo
	timers  []*timer
	brokers []*server.Server
	wait    *time.Duration // nil means consumerwait.Default
}

// timer is a pending AfterFunc call.
type timer struct {
	at time.Time
	f  func()
}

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
// cancels the call and reports whether it was still pending. f must not call Advance.
// AfterFunc implements server.Clock.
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
// Before each timer and before it returns, Advance gives consumers real time to acknowledge or reject their
// deliveries; see [Clock.SetConsumerWait]. One call therefore runs a worker through all the schedules and retries on
// the way. Advance(0) waits for no consumer.
//
// Advance sees only data that has reached the broker's socket. If the client library writes
// asynchronously, first wait for a reply, such as a publisher confirm.
func (c *Clock) Advance(d time.Duration) {
	c.advancing.Lock()
	defer c.advancing.Unlock()
	c.mu.Lock()
	end := c.now.Add(max(d, 0))
	c.end = end
	wait := consumerwait.Default
	if c.wait != nil {
		wait = *c.wait
	}
	c.mu.Unlock()
	pause := c.waiter.Pause(context.Background(), clockUsers{c}, d, wait)
	for pause(); ; pause() {
		f := c.popNextTimer(end)
		if f == nil {
			return
		}
		f()
	}
}

// SetConsumerWait sets how long Advance waits for a consumer to acknowledge or reject its next delivery. The default
// is one second. Advance does not wait twice for the same delivery. Raise the time for slow workers, or set it to 0 in
// a test that leaves deliveries unacknowledged on purpose.
func (c *Clock) SetConsumerWait(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.wait = &d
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

// clockUsers implements consumerwait.Node for the brokers that use a clock.
type clockUsers struct{ clock *Clock }

func (u clockUsers) list() []*server.Server {
	u.clock.mu.Lock()
	defer u.clock.mu.Unlock()
	return slices.Clone(u.clock.brokers)
}

// Settle waits until all brokers are idle.
func (u clockUsers) Settle() {
	for _, s := range u.list() {
		s.Settle()
	}
}

// VisitBacklogs visits the consumers of all brokers.
func (u clockUsers) VisitBacklogs(visit func(queue.Backlog)) {
	for _, s := range u.list() {
		s.VisitBacklogs(visit)
	}
}

// register adds a broker to those that Advance waits for.
func (c *Clock) register(s *server.Server) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.brokers = append(c.brokers, s)
}

func (c *Clock) unregister(s *server.Server) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.brokers = slices.DeleteFunc(c.brokers, func(x *server.Server) bool { return x == s })
}
