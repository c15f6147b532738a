package kafka

import (
	"net"
	"time"
)

// A stalled reader has stopped reading. It still runs HandleWakeup, so it notices when the connection
// must close. The functions in this file return an error in that case.

const (
	// stallTick is how often a stalled reader runs HandleWakeup without being woken.
	stallTick = 250 * time.Millisecond
	// clientCheckDelay is how long a reader is stalled before it checks whether the client has gone. A
	// short stall must not discard the last requests of a client that has closed its socket.
	clientCheckDelay = 2 * time.Second
)

// stall stops reading as long as cond returns true. It checks cond after each value from ready, which
// may be nil, after each wake-up, and at the given interval.
func (c *conn) stall(ready <-chan struct{}, interval time.Duration, cond func() bool) error {
	if !cond() {
		return nil
	}
	c.out.Flush()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for start := time.Now(); cond(); {
		select {
		case <-ready:
			continue
		case <-c.in.Woken():
		case <-tick.C:
		}
		c.idle.active = true
		if err := c.wakeStalled(start); err != nil {
			return err
		}
	}
	return nil
}

// wakeStalled runs HandleWakeup for a reader that has been stalled since start.
func (c *conn) wakeStalled(start time.Time) error {
	c.requests.progress = progress{}
	if err := c.in.RunWakeup(); err != nil {
		return err
	}
	if c.out.Flush(); c.out.IsClosed() {
		return net.ErrClosed
	}
	if time.Since(start) < clientCheckDelay {
		return nil
	}
	return c.in.CheckClient(0)
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// signal sends a value to a channel of capacity 1, unless one is waiting there.
func signal(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// await runs a blocking function on another goroutine, and stalls until it has returned. After an
// error, f may still be running, so the caller must not use what f uses.
func (c *conn) await(f func()) error {
	done := make(chan struct{})
	c.handlers.Go(func() {
		defer close(done)
		f()
	})
	return c.stall(done, stallTick, func() bool { return !isClosed(done) })
}

// awaitClientRead stalls while the client does not read its responses. That counts as idle.
func (c *conn) awaitClientRead() error {
	limit := c.out.PendingLimit()
	if c.out.Pending() <= limit {
		return nil
	}
	for start := time.Now(); !c.out.WaitDrained(limit/2, stallTick); {
		if err := c.wakeStalled(start); err != nil {
			return err
		}
	}
	return nil
}

// awaitAlarm stalls while an alarm blocks publishers.
func (c *conn) awaitAlarm() error {
	if c.srv.Alarm() == "" {
		return nil
	}
	c.blocked.Store(true)
	defer c.blocked.Store(false)
	return c.stall(nil, stallTick, func() bool { return c.srv.Alarm() != "" })
}
