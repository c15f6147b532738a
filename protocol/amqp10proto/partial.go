package amqp10proto

import (
	"bytes"
	"time"

	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// A message in several frames does not announce its size, so its buffer doubles as they arrive. These buffers count
// against the node's budget for partial bodies. When the budget is exhausted, all readers but one wait.

// partialMessage is a message whose last frame has not arrived.
type partialMessage struct {
	incoming      // encoded is what has arrived, in shared
	grown    bool // a frame has arrived since partialMessages.since
}

// partialMessages accounts for the partial messages of a connection.
type partialMessages struct {
	bytes int       // counted in the budget
	since time.Time // from when progress is watched; zero unless memory is low
}

// assemble adds a frame to the link's partial message. After the last frame, it stores the message in m.
func (l *publisherLink) assemble(t *wire.Transfer, m *incoming) error {
	if l.partial == nil {
		tag := bytes.Clone(m.tag[:min(len(m.tag), maxTagBytes)])
		l.partial = &partialMessage{incoming: incoming{id: m.id, tag: tag}}
		l.countPartials(1)
	}
	p := l.partial
	if t.DeliveryID.Set && t.DeliveryID.N != p.id {
		return wire.Errorf(wire.InvalidField,
			"delivery-id of continuation transfer (%d) differs from delivery-id on first transfer (%d)", t.DeliveryID.N, p.id)
	}
	if p.settled && t.Settled.Set && !m.settled {
		return wire.Errorf(wire.InvalidField, "field 'settled' of continuation transfer (false) differs from "+
			"(interpreted) field 'settled' on first transfer (true)")
	}
	size := len(p.encoded) + len(t.Payload)
	if err := l.checkSize(size); err != nil {
		return err
	}
	if size > cap(p.encoded) {
		if err := l.grow(size, t.More); err != nil {
			return err
		}
	}
	p.encoded = append(p.encoded, t.Payload...)
	p.settled, p.grown = p.settled || m.settled, p.grown || len(t.Payload) > 0
	if !t.More {
		*m, p.shared = p.incoming, nil
		l.endPartial()
	}
	return nil
}

// grow replaces the buffer of the partial message with one of at least size bytes.
func (l *publisherLink) grow(size int, more bool) error {
	c, p := l.s.conn, l.partial
	budget := &c.srv.opt.Broker.Budgets.PartialBodies
	others := c.partial.bytes - cap(p.encoded)
	if others > 0 && int64(others) >= budget.Limit() && c.srv.LowOnMemory() {
		return wire.Errorf(wire.ResourceLimitExceeded, "low on memory, and this connection has %d bytes of unfinished "+
			"messages; send large messages one at a time", others)
	}
	if more {
		size = int(min(uint64(2*size), l.maxMessageSize))
	}
	var shared *message.Body
	if size >= frontend.MinRefBytes {
		shared = c.srv.bodies.Get(size)
	} else {
		shared = message.NewBody(make([]byte, size))
	}
	c.countPartialBytes(size - cap(p.encoded))
	p.encoded = append(shared.Bytes()[:0:size], p.encoded...)
	p.shared.Release()
	p.shared = shared
	return nil
}

func (c *conn) countPartialBytes(n int) {
	c.partial.bytes += n
	c.srv.opt.Broker.Budgets.PartialBodies.Add(n)
}

func (l *publisherLink) countPartials(n int) {
	w := l.s.conn.out
	w.LockState()
	l.s.partials += n
	w.UnlockBuffered()
}

// endPartial forgets the partial message of an open link, if it has one.
func (l *publisherLink) endPartial() {
	if l.partial != nil {
		l.countPartials(-1)
		l.dropPartial()
	}
}

func (l *publisherLink) dropPartial() {
	if p, c := l.partial, l.s.conn; p != nil {
		l.partial = nil
		c.countPartialBytes(-cap(p.encoded))
		p.shared.Release()
		c.srv.admission.Finished(c.in, c.partial.bytes == 0)
	}
}

// mayGrowMessages reports whether the reader may read more of its partial messages. If not, it is woken later.
func (c *conn) mayGrowMessages() bool {
	if c.partial.bytes == 0 {
		return true
	}
	ok, firstWaiter := c.srv.admission.MayGrow(c.in, &c.srv.opt.Broker.Budgets.PartialBodies)
	if firstWaiter {
		c.srv.WakeAll() // runs dropStalledMessages
	}
	return ok
}

// dropStalledMessages detaches the links whose partial messages make no progress while memory is low. It returns when
// it must run again, or the zero time if it need not.
func (c *conn) dropStalledMessages(now time.Time) (next time.Time) {
	since := c.partial.since
	if c.partial.bytes == 0 || !c.srv.admission.HasWaiters() && !c.srv.LowOnMemory() {
		c.partial.since = time.Time{}
		return next
	}
	if end := since.Add(frontend.StalledBodyTimeout); now.Before(end) {
		return end
	}
	c.partial.since = now
	for _, s := range c.sessions {
		for _, l := range s.sortedLinks() {
			switch l, _ := l.(*publisherLink); {
			case l == nil || l.partial == nil:
			case l.partial.grown || since.IsZero():
				l.partial.grown = false
			default:
				l.fail(wire.Errorf(wire.ResourceLimitExceeded, "low on memory, and a message has not been completed for "+
					"%d s; send large messages one at a time", frontend.StalledBodyTimeout/time.Second))
			}
		}
	}
	return now.Add(frontend.StalledBodyTimeout)
}
