package endurance

import (
	"container/list"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// calendar lets time pass for the brokers' clocks, without running the heartbeats and polls of that time.
type calendar struct {
	skipped atomic.Int64

	mu     sync.Mutex // guards timers
	timers list.List  // of pendingTimer. A map would keep its largest size, which the tests would measure.
}

type pendingTimer struct {
	*time.Timer
	due time.Time
}

func (c *calendar) now() time.Time { return time.Now().Add(time.Duration(c.skipped.Load())) }

// skip advances both the wall time and the monotonic reading. Timers that become due fire once.
func (c *calendar) skip(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.skipped.Add(int64(d))
	for e := c.timers.Front(); e != nil; e = e.Next() {
		if t := e.Value.(pendingTimer); t.Stop() {
			t.Reset(t.due.Sub(c.now()))
		}
	}
}

// skippingClock is a machine's clock plus the time that a calendar has skipped.
type skippingClock struct {
	machine clocks.Clock
	*calendar
}

func (c skippingClock) Now() time.Time { return c.machine.Now().Add(time.Duration(c.skipped.Load())) }

func (c skippingClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.timers.PushBack(nil)
	t := time.AfterFunc(d, func() {
		c.mu.Lock()
		c.timers.Remove(e)
		c.mu.Unlock()
		f()
	})
	e.Value = pendingTimer{t, c.now().Add(d)}
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.timers.Remove(e)
		return t.Stop()
	}
}
