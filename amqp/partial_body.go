package amqp

import (
	"math"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// A large body arrives in many frames, and its memory is allocated as they arrive. Package frontend decides
// when a body may grow, and when it is too slow.

// awaitMemory waits until the connection may allocate memory for more of the channel's body.
func (c *conn) awaitMemory(ch *channel) error {
	s := c.srv
	budget := &s.opt.Broker.Budgets.PartialBodies
	if !budget.Exhausted() {
		return nil
	}
	others := c.base.PartialBytes() - ch.asm.counted
	if others > 0 && int64(others) >= budget.Limit() && s.LowOnMemory() {
		// The other bodies cannot continue before this one does, so waiting would not help.
		c.fail(ch, classBasic, basicPublish, message.Errorf(message.PreconditionFailed,
			"low on memory, and this connection has %d bytes of unfinished messages; "+
				"send large messages one at a time", others))
		return nil
	}
	err := c.stall(func() bool { return ch.asm.busy() && !c.base.MayGrow() })
	if !ch.asm.busy() {
		c.base.CountPartial(0)
	}
	return err
}

// countBody records that the channel's partial body now occupies size bytes.
func (ch *channel) countBody(size int) {
	ch.conn.base.CountPartial(size - ch.asm.counted)
	ch.asm.counted = size
}

// uncountBody is called when the body is complete or dropped.
func (ch *channel) uncountBody() {
	if ch.asm.counted > 0 {
		ch.countBody(0)
		ch.asm.seen = frontend.Progress{}
	}
}

// closeSlowBodies closes the channels whose bodies arrive too slowly. It returns when it must run again,
// or the zero time if it need not.
func (c *conn) closeSlowBodies(now time.Time) (next time.Time) {
	if !c.base.WatchesBodies() {
		return next
	}
	for _, ch := range c.channels.open {
		a := &ch.asm
		if a.counted == 0 || a.remaining == 0 && !a.reading {
			continue
		}
		if end, err := c.base.CheckBody(&a.seen, now, math.MaxUint64-a.remaining); err == nil {
			next = frontend.Earlier(next, end)
			continue
		}
		err := new(*frontend.ErrSlowBody)
		err.Connection = a.reading // no other frame can be read before the rest of this one
		c.fail(ch, classBasic, basicPublish, err)
		if c.state != running {
			return time.Time{}
		}
	}
	return next
}
