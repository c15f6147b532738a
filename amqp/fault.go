package amqp

import (
	"maps"
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// This file and fault_publish.go perform the actions of fault injection. Outside testing mode, conn.faults and
// channel.faults are nil, and none of this code runs.

// connFaults is the state of fault injection for one connection.
type connFaults struct {
	rules *fault.Set
	// block is the hit that blocks the connection's publishes like an alarm.
	block atomic.Pointer[fault.Hit]
}

// startFaults enables fault injection if the node is in testing mode. It returns an error if a rule refuses
// the connection, and has then closed the session.
func (c *conn) startFaults(session *broker.Session) error {
	rules := session.Faults()
	if rules == nil {
		return nil
	}
	if hit := rules.On(fault.Connect, c.peer.user); hit != nil {
		session.Close()
		return message.Errorf(message.NotAllowed, "connection refused by %s", hit)
	}
	c.faults = &connFaults{rules: rules}
	return nil
}

// handleInterruption freezes the connection if a fault has asked for that. An error closes the socket.
func (c *conn) handleInterruption() error {
	if !c.base.IsInterrupted() || c.state != running {
		return nil
	}
	if err := c.base.HandleInterruption(); err != nil {
		return err
	}
	c.resumeConsumers()
	return nil
}

// resumeConsumers makes the queues offer the deliveries again that were refused during a freeze.
func (c *conn) resumeConsumers() {
	for _, ch := range c.channels.open {
		ch.mu.Lock()
		all := slices.Collect(maps.Values(ch.consumers))
		ch.mu.Unlock()
		for _, k := range all {
			k.qc.Resume()
		}
	}
}

// deliverWithFaults is deliver in testing mode. A delivery that hits a rule is the last one that the consumer
// gets before the action. The reader is woken before that delivery can be written, so the action precedes
// the client's ack.
func (k *consumer) deliverWithFaults(s *frontend.Segment, ds []queue.Delivery) int {
	c := k.ch.conn
	for i := range ds {
		if k.cancelledByFault || c.base.IsInterrupted() || k.deliver(s, ds[i:i+1]) == 0 {
			return i
		}
		switch hit := c.faults.rules.On(fault.Deliver, k.queueName()); {
		case hit == nil:
		case hit.Action == fault.CancelConsumer:
			k.cancelledByFault = true
			k.requestCancel(hit.String())
		default:
			c.base.Interrupt(hit)
		}
	}
	return len(ds)
}

// injectAfterGet applies the deliver rules to a message that basic.get has just returned. It is called with
// the writer locked.
func (g *consumer) injectAfterGet() {
	if c := g.ch.conn; !c.base.IsInterrupted() {
		if hit := c.faults.rules.On(fault.Get, g.queueName()); hit != nil {
			c.base.Interrupt(hit)
		}
	}
}

// ackKind returns the queue command for the ack of one delivery to k. A stream cannot redeliver a message.
func (k *consumer) ackKind() queue.Kind {
	q := k.qc.Queue()
	if !q.IsStream() && k.ch.conn.faults.rules.On(fault.Ack, k.queueName()) != nil {
		return queue.Requeue
	}
	return queue.Settle
}

func (k *consumer) queueName() string { return k.qc.Queue().Options().Name }
