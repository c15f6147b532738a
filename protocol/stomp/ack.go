package stomp

import (
	"bytes"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
	"github.com/leveretmq/leveret/queue"
)

// ackMode is the ack header of SUBSCRIBE.
type ackMode uint8

const (
	ackAuto       ackMode = iota
	ackCumulative         // an ACK or NACK also covers the earlier messages of its subscription
	ackIndividual
)

var ackModes = map[string]ackMode{"auto": ackAuto, "client": ackCumulative, "client-individual": ackIndividual}

// ack is a parsed ACK or NACK.
type ack struct {
	sub    *subscription
	number uint64     // the last part of the message ID
	kind   queue.Kind // Settle, Nack or Discard
}

// settlement is what an ack does to consecutive deliveries of a queue.
type settlement struct {
	consumer *queue.Consumer // nil means none
	kind     queue.Kind
	from, to uint64 // the queue's delivery IDs, both inclusive
}

// extend adds the deliveries of next to s, if they continue it.
func (s *settlement) extend(next settlement) bool {
	if s.consumer != next.consumer || s.kind != next.kind || s.to+1 != next.from {
		return false
	}
	s.to = next.to
	return true
}

func (s *settlement) addTo(b *queue.Batch) {
	switch s.kind {
	case queue.Nack:
		b.Nack(s.consumer, s.from, s.to)
	case queue.Discard:
		b.Discard(s.consumer, s.from, s.to)
	default:
		b.Settle(s.consumer, s.from, s.to)
	}
}

// acknowledge handles ACK and NACK.
func (c *conn) acknowledge(f *wire.Frame, negative bool) error {
	a, err := c.parseAck(f)
	if err != nil {
		return err
	}
	if negative && flag(f, "requeue", !c.srv.opt.NackDiscards) {
		a.kind = queue.Nack
	} else if negative {
		a.kind = queue.Discard
	}
	if id, ok := f.Get(wire.Transaction); ok {
		return c.ackInTransaction(id, a)
	}
	c.out.LockState()
	defer c.out.UnlockBuffered()
	err = a.settleLocked(func(s settlement) {
		if !c.cycle.run.extend(s) {
			c.endRun()
			c.cycle.run = s
		}
	})
	if len(c.subs.ended) > 0 && a.sub.unacked.Len() == 0 && c.subs.byTag[a.sub.tag] != a.sub {
		c.subs.forgetSettledLocked()
	}
	return err
}

// endRun moves the latest acknowledgements to the batch of the read cycle.
func (c *conn) endRun() {
	cy := &c.cycle
	if cy.run.consumer == nil {
		return
	}
	if cy.acks == nil {
		cy.acks = queue.NewBatch().Deferrable()
	}
	cy.run.addTo(cy.acks)
	cy.run = settlement{}
}

// parseAck finds the subscription of the message to which ACK or NACK refers.
func (c *conn) parseAck(f *wire.Frame) (a ack, err error) {
	key, name := wire.MessageID, "message-id"
	if c.peer.version == version12 {
		key, name = wire.ID, "id"
	}
	id, ok := f.Get(key)
	if !ok {
		return a, refuse("Missing header", "%s must include the %q header\n", quote(f.Command), name)
	}
	rest, digits, _ := cutLast(id)
	tag, session, hasTag := cutLast(rest)
	number, isNumber := wire.ParseInt(digits)
	if !hasTag || !isNumber || number < 0 {
		return a, refuse("Invalid header", "%s must include a valid %q header\n", quote(f.Command), name)
	}
	// The number of an earlier connection's message would identify a different message here.
	if a.sub = c.subs.byTag[string(tag)]; a.sub == nil || string(session) != c.peer.sessionID {
		return a, refuse("Subscription not found", "Message with id %s has no subscription", quote(id))
	}
	a.number, a.kind = uint64(number), queue.Settle
	for i := len(c.subs.ended) - 1; i >= 0 && a.number <= a.sub.base; i-- { // the client has subscribed again
		if earlier := c.subs.ended[i]; earlier.tag == a.sub.tag {
			a.sub = earlier
		}
	}
	return a, nil
}

// cutLast splits a message ID at its last separator. The ID of a subscription may contain the separator too.
func cutLast(id []byte) (before, after []byte, found bool) {
	for end := len(id); ; {
		if end = bytes.LastIndexByte(id[:end], idSeparator[0]); end < 1 {
			return nil, nil, false
		}
		if id[end-1] == idSeparator[0] {
			return id[:end-1], id[end+1:], true
		}
	}
}

// settleLocked removes the deliveries that a covers from their subscription, and passes each to add.
func (a *ack) settleLocked(add func(settlement)) error {
	sub := a.sub
	from, to, ok := sub.unacked.Span(a.number-sub.base, sub.mode == ackCumulative)
	if !ok || a.number <= sub.base {
		return message.Errorf(message.PreconditionFailed, "unknown delivery tag %d", a.number)
	}
	if a.kind != queue.Settle {
		if err := sub.consumer.Queue().CheckRequeue(); err != nil {
			return err
		}
	}
	for i := from; i <= to; i++ {
		if d := sub.unacked.At(i); d.IsOpen() {
			add(settlement{sub.consumer, a.kind, d.ID(), d.ID()})
			if sub.unacked.Drop(d); a.kind == queue.Settle {
				sub.counts.Acknowledged++
			}
		}
	}
	sub.unacked.Trim()
	return nil
}
