package mqtt

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
	"github.com/leveretmq/leveret/queue"
)

// A PUBACK or PUBREC is a publisher confirm. For a retained message, it also waits until that is stored. MQTT requires
// these packets in the order of the publishes.

// refusalDelay is how long a 3.x client stays connected after one of its messages was refused. Those versions have no
// negative acknowledgement, and clients send a message again only when they reconnect. The delay slows down that loop.
const refusalDelay = 5 * time.Second

// acks holds the publishes with QoS 1 or 2 that have not been acknowledged. The lock guards it.
type acks struct {
	pending  []pendingAck
	head     int             // the index of the oldest entry
	cursor   int             // the index of the oldest entry that may lack its confirm
	removed  uint64          // how many entries were removed from the front of pending; an index plus this is stable
	received map[uint16]bool // the packet IDs of QoS 2 messages, until PUBREL

	retainedBytes int       // passed to the store and not done
	readerWaits   bool      // until the backlog has shrunk
	refusedAt     time.Time // when a message of a 3.x client was first refused
	warned        bool      // the failure of a retained message has been logged
	stopped       bool
}

type pendingAck struct {
	number    uint64 // the publisher's; 0 if no confirm is expected
	id        uint16
	qos       byte
	code      wire.Code
	duplicate bool // of a QoS 2 message that has been received
	retaining bool
}

// noteReceived adds a packet ID to a.received, and reports whether it was there.
func (a *acks) noteReceived(id uint16) (duplicate bool) {
	if a.received == nil {
		a.received = map[uint16]bool{}
	}
	duplicate, a.received[id] = a.received[id], true
	return duplicate
}

// expectAck records a message that is about to be published. It returns false for a duplicate, which must not be.
func (in *inbound) expectAck(pub *wire.Publish) bool {
	a, w := &in.acks, in.conn.out
	p := pendingAck{number: in.publisher.NextConfirmTag(), id: pub.PacketID, qos: pub.QoS}
	w.LockState()
	defer w.UnlockBuffered()
	if p.qos == 2 {
		p.duplicate = a.noteReceived(p.id)
	}
	if a.head > 0 && len(a.pending) == cap(a.pending) {
		a.pending, a.removed = slices.Delete(a.pending, 0, a.head), a.removed+uint64(a.head)
		a.head, a.cursor = 0, a.cursor-a.head
	}
	if p.duplicate {
		p.number = 0
	}
	if a.pending = append(a.pending, p); p.duplicate {
		in.sendAcksLocked()
	}
	return !p.duplicate
}

// cancelAck undoes expectAck for a message that the publisher did not take. If unauthorized is set, the client is told.
func (in *inbound) cancelAck(unauthorized bool) {
	a, w := &in.acks, in.conn.out
	w.LockState()
	defer w.UnlockBuffered()
	p := &a.pending[len(a.pending)-1]
	if p.number, p.code = 0, wire.ImplementationSpecificError; unauthorized {
		p.code = wire.NotAuthorized
	}
	in.sendAcksLocked()
}

// Return implements broker.Returner for the message that is being published.
func (in *inbound) Return(message.Code, string, queue.Content) {
	a, w := &in.acks, in.conn.out
	w.LockState()
	defer w.UnlockBuffered()
	if p := &a.pending[len(a.pending)-1]; p.code == wire.Success {
		p.code = wire.NoMatchingSubscribers
	}
}

// retain passes the message that is being published to the store.
func (in *inbound) retain(pub *wire.Publish, m queue.Content) {
	c, a := in.conn, &in.acks
	size, acked := m.Size(), pub.QoS > 0
	c.out.LockState()
	a.retainedBytes += size
	position := a.removed + uint64(len(a.pending)) - 1
	if acked {
		a.pending[len(a.pending)-1].retaining = true
	}
	c.out.UnlockBuffered()
	c.srv.opt.State.Retain(c.client.vhost, pub.Topic, m, c.fenceFor(pub.Topic, false), func(err error) {
		c.out.LockState()
		a.retainedBytes -= size
		if acked {
			p := &a.pending[position-a.removed]
			if p.retaining = false; err != nil {
				p.code = codeOf(err, wire.ImplementationSpecificError)
			}
		}
		warn := err != nil && !a.warned
		a.warned = a.warned || warn
		in.sendAcksLocked()
		c.out.Unlock()
		if warn {
			c.warn("cannot retain the message of an MQTT client", err)
		}
	})
}

// awaitRetained waits until the retained messages of a closed connection are stored. They could otherwise replace the
// newer ones that the client publishes through another node.
func (c *conn) awaitRetained(ctx context.Context) {
	for c.inbound != nil {
		c.out.LockState()
		stored := c.inbound.acks.retainedBytes == 0
		c.out.UnlockBuffered()
		if stored {
			return
		}
		if !clocks.Sleep(10*time.Millisecond, ctx.Done()) {
			return
		}
	}
}

// confirmLocked handles the confirms of the messages up to the publisher's number last.
func (in *inbound) confirmLocked(_ *frontend.Segment, last uint64, _, ack bool) {
	a := &in.acks
	for ; a.cursor < len(a.pending) && a.pending[a.cursor].number <= last; a.cursor++ {
		if p := &a.pending[a.cursor]; p.number != 0 {
			if p.number = 0; !ack {
				p.code = wire.ImplementationSpecificError
			}
		}
	}
	in.sendAcksLocked()
}

// sendAcksLocked acknowledges the oldest messages, as far as they are stored.
func (in *inbound) sendAcksLocked() {
	c, a := in.conn, &in.acks
	for ; !a.stopped && a.head < len(a.pending); a.head++ {
		p := &a.pending[a.head]
		if p.number != 0 || p.retaining {
			break
		}
		// RabbitMQ acknowledges the unauthorized message of a 3.x client, since sending it again would not help.
		failed := p.code >= wire.UnspecifiedError && (c.client.version == wire.V5 || p.code != wire.NotAuthorized)
		if failed && p.qos == 2 {
			delete(a.received, p.id)
		}
		switch {
		case failed && c.client.version < wire.V5:
			if a.refusedAt.IsZero() {
				a.refusedAt = time.Now()
				c.in.Wake()
			}
		case p.duplicate && !a.received[p.id]: // the original has failed, or is complete
		case p.qos == 2:
			if j := c.journal; j != nil && failed {
				j.removeReceipt(p.id)
			} else if j != nil {
				j.confirmReceipt(p.id)
			}
			c.sendAckLocked(wire.TypePubrec, p.id, p.code)
		default:
			c.sendAckLocked(wire.TypePuback, p.id, p.code)
		}
	}
	if a.cursor = max(a.cursor, a.head); a.readerWaits && !a.backloggedLocked() {
		a.readerWaits = false
		c.in.Wake()
	}
}

// checkRefusal closes the connection of a 3.x client once refusalDelay has passed.
func (c *conn) checkRefusal(now time.Time) (next time.Time, err error) {
	if c.inbound == nil {
		return next, nil
	}
	c.out.LockState()
	at := c.inbound.acks.refusedAt
	c.out.UnlockBuffered()
	if at.IsZero() {
		return next, nil
	}
	if next = at.Add(refusalDelay); now.Before(next) {
		return next, nil
	}
	return next, errors.New("a message was refused because a queue is full or unavailable, or could not be retained; " +
		"the client can send it again after it has reconnected")
}
