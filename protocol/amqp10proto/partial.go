package amqp10proto

import (
	"bytes"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// A message in several frames does not announce its size, so its buffer doubles as they arrive. These buffers count
// against the node's budget for partial bodies. When the budget is exhausted, all readers but one wait.

// partialMessage is a message whose last frame has not arrived.
type partialMessage struct {
	incoming  // encoded is what has arrived, in shared
	progress  frontend.Progress
	mayFinish bool // an alarm's allowance ran out in this message, and nothing else would free its memory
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
	p.settled = p.settled || m.settled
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
	others := c.base.PartialBytes() - cap(p.encoded)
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
	c.base.CountPartial(size - cap(p.encoded))
	p.encoded = append(shared.Bytes()[:0:size], p.encoded...)
	p.shared.Release()
	p.shared = shared
	return nil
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
		c.base.CountPartial(-cap(p.encoded))
		p.shared.Release()
	}
}

// dropSlowMessages detaches the links whose partial messages arrive too slowly. It returns when it must run again, or
// the zero time if it need not.
func (c *conn) dropSlowMessages(now time.Time) (next time.Time) {
	if !c.base.WatchesBodies() {
		return next
	}
	for _, s := range c.sessions {
		for _, l := range s.sortedLinks() {
			if l, ok := l.(*publisherLink); ok && l.partial != nil {
				at, err := c.base.CheckBody(&l.partial.progress, now, uint64(len(l.partial.encoded)))
				if next = frontend.Earlier(next, at); err != nil {
					l.fail(wire.Errorf(wire.ResourceLimitExceeded, "%s", frontend.ErrSlowBody.Text))
				}
			}
		}
	}
	return next
}
