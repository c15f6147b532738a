package amqp

import (
	"time"

	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
)

// A large body arrives in many frames, and its memory is allocated as they arrive. An alarm does
// not block a body that has begun, because nothing would then free its memory. Instead, all partial
// bodies share a memory budget (broker.MemoryBudgets). When the budget is exhausted, a reader waits
// before it grows a body. One connection is always exempt, which guarantees progress. While other
// connections wait, or during a memory alarm, a body that makes no progress closes its channel.

// awaitMemory waits until the connection may allocate memory for more of the channel's body.
func (c *conn) awaitMemory(ch *channel) error {
	s := c.srv
	budget := &s.opt.Broker.Budgets.PartialBodies
	if !budget.Exhausted() {
		return nil
	}
	others := c.cycle.partialBytes - ch.asm.counted
	if others > 0 && int64(others) >= budget.Limit() && s.LowOnMemory() {
		// The other bodies cannot continue before this one does, so waiting would not help.
		c.fail(ch, classBasic, basicPublish, message.Errorf(message.PreconditionFailed,
			"low on memory, and this connection has %d bytes of unfinished messages; "+
				"send large messages one at a time", others))
		return nil
	}
	err := c.stall(func() bool {
		ok, firstWaiter := s.bodyAdmission.MayGrow(c.in, budget)
		if firstWaiter {
			s.WakeAll() // runs closeStalledBodies
		}
		return !ok && ch.asm.busy()
	})
	if !ch.asm.busy() {
		s.bodyAdmission.Finished(c.in, c.cycle.partialBytes == 0)
	}
	return err
}

// countBody records that the channel's partial body now occupies size bytes.
func (ch *channel) countBody(size int) {
	more := size - ch.asm.counted
	ch.asm.counted = size
	ch.conn.cycle.partialBytes += more
	ch.conn.srv.opt.Broker.Budgets.PartialBodies.Add(more)
}

// uncountBody is called when the body is complete or dropped.
func (ch *channel) uncountBody() {
	if ch.asm.counted > 0 {
		ch.countBody(0)
		ch.conn.srv.bodyAdmission.Finished(ch.conn.in, ch.conn.cycle.partialBytes == 0)
	}
}

// progress records how many bytes of a body were still missing at a point in time.
type progress struct {
	remaining uint64
	at        time.Time
}

// closeStalledBodies closes the channels whose bodies have made no progress for frontend.StalledBodyTimeout
// while memory is low. It returns when it must run again, or the zero time if it need not.
func (c *conn) closeStalledBodies(now time.Time) (next time.Time) {
	if c.cycle.partialBytes == 0 || !c.srv.bodyAdmission.HasWaiters() && !c.srv.LowOnMemory() {
		return next
	}
	for _, ch := range c.channels.open {
		a := &ch.asm
		if a.counted == 0 || a.remaining == 0 && !a.reading {
			continue
		}
		if a.seen.at.IsZero() || a.seen.remaining != a.remaining {
			a.seen = progress{a.remaining, now}
		}
		end := a.seen.at.Add(frontend.StalledBodyTimeout)
		if now.Before(end) {
			next = frontend.Earlier(next, end)
			continue
		}
		err := message.Errorf(message.PreconditionFailed,
			"low on memory, and a message has not been completed for %d s; send large messages one at a time",
			frontend.StalledBodyTimeout/time.Second)
		err.Connection = a.reading // no other frame can be read before the rest of this one
		c.fail(ch, classBasic, basicPublish, err)
		if c.state != running {
			return time.Time{}
		}
	}
	return next
}

// resetBodyTimers is called after the reader has not been reading, so that the pause does not count
// against the client. A wait for an alarm to clear does count: the rest of the bodies is queued
// after the blocked publishes, and their memory may be what keeps the alarm raised.
func (c *conn) resetBodyTimers() {
	if c.cycle.partialBytes > 0 && !c.cycle.awaitingUnblock {
		for _, ch := range c.channels.open {
			ch.asm.seen = progress{}
		}
	}
}
