package amqp

import (
	"cmp"

	"github.com/leveretmq/leveret/amqp/wire"
)

// During an alarm, a connection's publishes are blocked in their channels' backlogs. All other
// frames are read and handled until one backlog is full; then the reader stops reading. Cluster
// backpressure blocks the publishes of single channels in the same way (see awaitFlow).
//
// A client may die while its publishes are blocked, and its unacked messages may be all that could
// clear the alarm. A blocked connection therefore watches the state of its socket, which needs no
// reading. Once the client has closed the socket or sent connection.close, it neither receives nor
// acks messages, so its unacked deliveries are requeued immediately. Its publishes are kept. After
// connection.close, they are published when the alarm clears, and then the client gets close-ok. If
// the client has only closed its socket, they wait at most frontend.Timeouts.Abandoned.

// stall stops reading as long as the connection is running and cond returns true.
func (c *conn) stall(cond func() bool) error {
	if err := c.endRead(); err != nil {
		return err
	}
	return c.base.Stall(nil, func() bool { return c.state == running && cond() })
}

// awaitBacklog stops reading until the parked channel whose backlog is full can continue.
func (c *conn) awaitBacklog() error {
	ch := c.cycle.full
	c.cycle.full = nil
	return c.awaitUnblocked(func() bool { return ch.state == channelOpen && ch.park.parked && ch.backlogFull() })
}

// awaitUnblocked stops reading as long as blocked returns true. It returns an error if the client
// dies.
func (c *conn) awaitUnblocked(blocked func() bool) error {
	var clientErr error
	c.base.SetBodiesBlocked(true)
	defer c.base.SetBodiesBlocked(false)
	err := c.stall(func() bool {
		if !blocked() {
			return false
		}
		var gone bool
		if gone, clientErr = c.base.CheckClient(); gone && c.base.Abandon() {
			c.requeueUnacked()
		}
		return clientErr == nil
	})
	return cmp.Or(err, clientErr)
}

// endOfStream handles err, the end of the client's data. It first waits for blocked publishes.
func (c *conn) endOfStream(err error) error {
	if c.state == running && c.hasBacklog() {
		if c.base.Abandon() {
			c.requeueUnacked()
		}
		return cmp.Or(c.stall(c.hasBacklog), err)
	}
	return err
}

// finishClientClose waits for the publishes of a client that has sent connection.close, and then
// sends close-ok.
func (c *conn) finishClientClose() error {
	requeued := false
	err := c.awaitUnblocked(func() bool {
		waits := c.hasBacklog()
		if waits && !requeued && (c.blocked.Load() || c.cycle.flow.Load() > 0) {
			requeued = true
			c.requeueUnacked()
		}
		return waits
	})
	switch {
	case err != nil:
		return err
	case c.state == running:
		c.closedByClient()
	default: // the server has sent its own connection.close in the meantime
		c.send(0, &wire.ConnectionCloseOk{})
	}
	c.cycle.closePending = false
	return nil
}

// hasBacklog reports whether an open channel has frames in its backlog.
func (c *conn) hasBacklog() bool {
	for _, ch := range c.channels.open {
		if ch.state == channelOpen && len(ch.park.backlog) > 0 {
			return true
		}
	}
	return false
}

// requeueUnacked deletes the connection's exclusive queues, removes all its consumers and requeues
// their unacked deliveries. Only publishing continues. Because of this order, a client that
// receives a requeued message finds the names of the exclusive queues free.
func (c *conn) requeueUnacked() {
	for _, ch := range c.channels.open {
		ch.mute(nil) // mute all first, so that no channel receives what another requeues
	}
	c.session.DeleteExclusiveQueues()
	for _, ch := range c.channels.open {
		if ch.state != channelClosing {
			ch.requeueUnacked()
		}
	}
}
