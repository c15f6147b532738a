package amqp10proto

import (
	"bytes"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// maxOutboxBytes is the size of a session's outbox from which direct replies are dropped and management requests fail.
const maxOutboxBytes = 16 << 20

// outbox holds what waits for the client to open its session window. Queues keep their own messages meanwhile, so it
// holds the rest of at most one delivery, followed by direct replies, management responses and the flows that must not
// overtake them. It counts against the node's budget for unread output.
type outbox struct {
	items []outgoing
	bytes int
	read  frontend.Progress
}

// checkUnread returns an error if the client keeps a memory alarm raised, by not reading or by not opening a window.
func (c *conn) checkUnread(now time.Time) (next time.Time, err error) {
	if !c.srv.LowOnMemory() {
		return next, nil
	}
	c.out.LockState()
	defer c.out.Unlock()
	for _, s := range c.sessions {
		waiting := s.outbox.bytes >= broker.TightLimit
		due, err := c.base.CheckUnread(&s.outbox.read, now, waiting, uint64(s.nextOutgoingID))
		if next = frontend.Earlier(next, due); err != nil {
			return next, err
		}
	}
	return next, nil
}

// outgoing is the unsent part of a message, or a flow.
type outgoing struct {
	link    *link
	head    wire.TransferHead
	parts   [3][]byte     // what precedes the body, the body, and what follows it
	shared  *message.Body // the memory of the body, or nil
	flow    *wire.Flow
	counted int  // bytes in outbox.bytes
	needsID bool // see beginDeliveryLocked
}

func (o *outgoing) size() int { return len(o.parts[0]) + len(o.parts[1]) + len(o.parts[2]) }

// canSendLocked reports whether a transfer could be sent now.
func (s *session) canSendLocked() bool { return s.remoteWindow > 0 && len(s.outbox.items) == 0 }

// maxTrackedDeliveries is the number of a session's unsettled deliveries from which those of streams are no longer
// tracked. Their outcomes only count in the statistics, and no consumer timeout makes a client send them.
const maxTrackedDeliveries = 1 << 16

// beginDeliveryLocked takes a credit and a delivery ID. id is the queue's ID of an unsettled delivery.
//
// A reply that must wait in the outbox gets its delivery ID only with its first frame. Its link may be detached before
// that, and clients refuse a gap in the IDs.
func (l *consumerLink) beginDeliveryLocked(id uint64) (needsID bool) {
	l.credit--
	l.deliveryCount++
	switch u := &l.s.unsettled; {
	case !l.s.canSendLocked(): // never the case for a queue's delivery
		return true
	case l.settleMode == wire.SettleSettled, u.Len() >= maxTrackedDeliveries && l.consumer.Queue().IsStream():
		u.NextTag()
	default:
		u.Push(l.handle, id)
		l.unsettled++
	}
	return false
}

func (l *consumerLink) nextHeadLocked() wire.TransferHead {
	return wire.TransferHead{Channel: l.s.channel, Handle: l.handle, DeliveryID: uint32(l.s.unsettled.LastTag()),
		Settled: l.settleMode == wire.SettleSettled}
}

// sendLocked sends a message, for which the link must have credit. It fails only if the message exceeds the client's
// size limit.
func (l *consumerLink) sendLocked(m *convert.Stored, shared *message.Body, id uint64) error {
	s, head := l.s, l.nextHeadLocked()
	seg := s.conn.out.SegmentLocked()
	start := len(seg.Bytes())
	b, at, body := convert.AppendDelivery(head.Append(seg.Bytes()), m)
	payload := start + wire.TransferHeadSize
	size := len(b) - payload + len(body)
	if err := l.checkSize(size); err != nil {
		return err
	}
	needsID := l.beginDeliveryLocked(id)
	if at == len(b) && size <= s.conn.peer.maxPayload && !needsID {
		wire.FinishTransfer(b[start:], size, false)
		seg.Extend(b)
		appendBody(seg, body, shared)
		s.remoteWindow--
		s.nextOutgoingID++
		return nil
	}
	around := bytes.Clone(b[payload:])
	parts := [3][]byte{around[:at-payload], body, around[at-payload:]}
	s.transmitLocked(outgoing{link: &l.link, head: head, parts: parts, shared: shared, needsID: needsID})
	return nil
}

func appendBody(seg *frontend.Segment, piece []byte, shared *message.Body) {
	if shared != nil && len(piece) >= frontend.MinRefBytes {
		seg.AppendRef(piece, shared)
	} else {
		seg.Extend(append(seg.Bytes(), piece...))
	}
}

// transmitLocked sends as much of a message as the window allows, and keeps the rest. It takes over all but the body.
func (s *session) transmitLocked(o outgoing) {
	if len(s.outbox.items) == 0 && s.sendFramesLocked(&o) {
		return
	}
	if o.shared != nil {
		o.shared.Retain()
	} else {
		o.parts[1] = bytes.Clone(o.parts[1])
	}
	o.counted = o.size() + frameOverhead
	s.countOutboxLocked(o.counted)
	s.outbox.items = append(s.outbox.items, o)
}

// sendFramesLocked sends frames of o while the window is open, and reports whether it has sent the last one.
func (s *session) sendFramesLocked(o *outgoing) (done bool) {
	for ; !done && s.remoteWindow > 0; s.remoteWindow, s.nextOutgoingID = s.remoteWindow-1, s.nextOutgoingID+1 {
		seg, size := s.conn.out.SegmentLocked(), min(o.size(), s.conn.peer.maxPayload)
		if o.needsID {
			o.head.DeliveryID, o.needsID = uint32(s.unsettled.NextTag()-1), false
		}
		done = size == o.size()
		b := o.head.Append(seg.Bytes())
		wire.FinishTransfer(b[len(seg.Bytes()):], size, !done)
		seg.Extend(b)
		for i, shared := range [...]*message.Body{nil, o.shared, nil} {
			n := min(size, len(o.parts[i]))
			appendBody(seg, o.parts[i][:n], shared)
			o.parts[i], size = o.parts[i][n:], size-n
		}
	}
	return done
}

// sendInOrderLocked sends a link's flow after the transfers that its delivery count includes. A link has at most one
// flow in the outbox, which reports what the flows that it replaces would have.
func (s *session) sendInOrderLocked(l *link, f *wire.Flow) {
	if !slices.ContainsFunc(s.outbox.items, func(o outgoing) bool { return o.link == l }) {
		s.sendFlowLocked(f)
		return
	}
	s.outbox.items = slices.DeleteFunc(s.outbox.items, func(o outgoing) bool {
		if o.link != l || o.flow == nil {
			return false
		}
		if f.Drain = f.Drain || o.flow.Drain && f.LinkCredit.N == 0; f.Properties == nil {
			f.Properties = o.flow.Properties
		}
		return true
	})
	s.outbox.items = append(s.outbox.items, outgoing{link: l, flow: f})
}

// sendOutboxLocked sends what the window allows.
func (s *session) sendOutboxLocked() {
	for len(s.outbox.items) > 0 {
		o := &s.outbox.items[0]
		if o.flow != nil {
			s.sendFlowLocked(o.flow)
		} else if !s.sendFramesLocked(o) {
			return
		}
		s.forgetLocked(o)
		*o, s.outbox.items = outgoing{}, s.outbox.items[1:]
	}
}

// dropOutboxLocked drops what a closed link has not sent.
func (s *session) dropOutboxLocked(l *link) {
	s.outbox.items = slices.DeleteFunc(s.outbox.items, func(o outgoing) bool {
		if o.link == l {
			s.forgetLocked(&o)
		}
		return o.link == l
	})
}

func (s *session) forgetLocked(o *outgoing) {
	o.shared.Release()
	s.countOutboxLocked(-o.counted)
}

func (s *session) countOutboxLocked(n int) {
	s.outbox.bytes += n
	s.conn.srv.opt.Broker.Budgets.Output.Add(n)
}
