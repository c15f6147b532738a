package amqp10proto

import (
	"sync/atomic"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/queue"
)

// This file and fault_publish.go perform the actions of fault injection. Outside testing mode, conn.faults and
// publisherLink.faults are nil.

// connFaults is the state of fault injection for one connection.
type connFaults struct {
	rules  *fault.Set
	blocks atomic.Int32 // the running block actions, which close the windows like an alarm
}

// startFaults enables fault injection if the node is in testing mode. It fails if a rule refuses the connection.
func (c *conn) startFaults(session *broker.Session) error {
	rules := session.Faults()
	if rules == nil {
		return nil
	}
	if hit := rules.On(fault.Connect, c.peer.user); hit != nil {
		return wire.Errorf(wire.NotAllowed, "connection refused by %s", hit)
	}
	c.faults = &connFaults{rules: rules}
	return nil
}

// stopFaults stops the timers of a closed connection.
func (c *conn) stopFaults() {
	if c.faults != nil {
		c.faults.rules.Cancel(c)
	}
}

// handleInterruption freezes the connection if a fault has asked for that. An error closes the socket.
func (c *conn) handleInterruption() error {
	if !c.base.IsInterrupted() {
		return nil
	}
	c.flush() // a reset must not lose the message that has caused it
	if err := c.base.HandleInterruption(); err != nil {
		return err
	}
	for _, s := range c.sessions {
		for _, l := range s.links {
			if l, ok := l.(*consumerLink); ok && l.consumer != nil {
				l.touch() // resumes the link if it has refused a delivery
			}
		}
	}
	return nil
}

// injectDeliveryLocked reports whether the link takes a delivery for which it has room, and if so applies the rules to
// it. A delivery that hits a rule is the last one before the action. The reader is woken before that delivery can be
// written, so the action precedes the client's outcome.
func (l *consumerLink) injectDeliveryLocked() bool {
	c := l.s.conn
	if c.base.IsInterrupted() {
		l.refused = true
		return false
	}
	switch hit := c.faults.rules.On(fault.Deliver, l.queueName); {
	case hit == nil:
	case hit.Action == fault.CancelConsumer:
		l.failing = true
		l.failLater(wire.Errorf(wire.DetachForced, "the consumer was cancelled by %s", hit))
	default:
		c.base.Interrupt(hit)
	}
	return true
}

// acceptWithFaults takes the place of Batch.Settle in testing mode. A stream cannot redeliver a message.
func (l *consumerLink) acceptWithFaults(b *queue.Batch, from, to uint64) {
	for id := from; id <= to; id++ {
		if !l.consumer.Queue().IsStream() && l.s.conn.faults.rules.On(fault.Ack, l.queueName) != nil {
			b.Requeue(l.consumer, id, id)
		} else {
			b.Settle(l.consumer, id, id)
		}
	}
}
