package streamproto

import (
	"context"
	"net"
	"time"
)

// A stalled reader has stopped reading. It still runs HandleWakeup, so it sends heartbeats and
// notices when the connection must close. The functions in this file return an error in that case.

// stallTick is how often a stalled reader runs HandleWakeup without being woken.
const stallTick = 250 * time.Millisecond

// stall stops reading as long as cond returns true. It checks cond after each value from ready, which
// may be nil, after each wake-up, and at the given interval.
func (c *conn) stall(ready <-chan struct{}, interval time.Duration, cond func() bool) error {
	if !cond() {
		return nil
	}
	c.appendStaged()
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
		if err := c.wakeStalled(start); err != nil {
			return err
		}
	}
	return nil
}

// clientCheckDelay is how long a reader is stalled before it checks whether the client has gone. A
// short stall must not discard the last frames of a client that has closed its socket.
const clientCheckDelay = 2 * time.Second

// wakeStalled runs HandleWakeup for a reader that has been stalled since start. The client's
// heartbeats are queued behind the unread data, so they do not count as missed.
func (c *conn) wakeStalled(start time.Time) error {
	c.heartbeat.missed, c.frames.progress = 0, progress{}
	if err := c.in.RunWakeup(); err != nil {
		return err
	}
	if c.out.Flush(); c.out.IsClosed() {
		return net.ErrClosed
	}
	if time.Since(start) < clientCheckDelay {
		return nil
	}
	return c.in.CheckClient(2 * c.heartbeat.interval)
}

// awaitClosed stalls until done is closed.
func (c *conn) awaitClosed(done <-chan struct{}) error {
	return c.stall(done, stallTick, func() bool { return !isClosed(done) })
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

// commandTimeout limits the context of a command that waits for other nodes.
const commandTimeout = 30 * time.Second

// await runs a blocking function on another goroutine, and stalls until it has returned. After an
// error, f may still be running, so the caller must not use the variables that f writes.
func (c *conn) await(f func(ctx context.Context)) error {
	done := make(chan struct{})
	c.goroutines.Go(func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(c.ctx, commandTimeout)
		defer cancel()
		f(ctx)
	})
	return c.awaitClosed(done)
}

// awaitClientRead stalls while the client does not read its responses.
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

// awaitStorage stalls while too many of the connection's messages are unconfirmed, and while the disk
// has fallen behind. During an alarm it does not wait for the disk, because the next Publish frame
// blocks the connection anyway, and consumers must be able to send credit until then.
func (c *conn) awaitStorage() error {
	budget := &c.srv.opt.Broker.Budgets.Unconfirmed
	err := c.stall(c.confirmed, stallTick, func() bool {
		return c.unconfirmed.Load() >= int64(budget.PerClient(maxUnconfirmedBytes))
	})
	for start := time.Now(); err == nil && c.session.DiskBacklogged() && c.srv.Alarm() == ""; {
		c.out.Flush()
		timer := time.AfterFunc(stallTick, c.in.Wake)
		c.session.WaitForDisk(c.in.Woken())
		timer.Stop()
		err = c.wakeStalled(start)
	}
	return err
}
