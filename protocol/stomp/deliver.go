package stomp

import (
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
	"github.com/leveretmq/leveret/queue"
)

// idSeparator joins the three parts of a message ID: the consumer tag, the session and a number.
const idSeparator = "@@"

// prepareFrames encodes the parts that all MESSAGE frames of the subscription share.
func (s *subscription) prepareFrames() {
	b := []byte("MESSAGE\n")
	if id, ok := strings.CutPrefix(s.tag, idTagPrefix); ok {
		b = wire.AppendHeader(b, "subscription", id)
	}
	s.opening = append(b, "destination:"...)
	s.idPrefix = wire.AppendEscaped(nil, s.tag+idSeparator+s.conn.peer.sessionID+idSeparator)
}

// Deliver implements queue.Sink.
func (s *subscription) Deliver(ds []queue.Delivery) (n int) {
	c, q := s.conn, s.consumer.Queue()
	w := c.out
	segment := w.Lock()
	if !c.muted && !w.DiscardingLocked() {
		before, limit := segment.Size(), w.DeliveryLimit()
		for ; n < len(ds) && segment.Size() < limit; n++ {
			s.appendMessageLocked(segment, &ds[n])
		}
		if w.CountDeliveriesLocked(segment.Size() - before); n < len(ds) {
			w.ResumeLaterLocked(s.consumer)
			c.in.Wake() // see frontend.Options.ClientsMustRead
		}
	}
	if s.mode == ackAuto || q.Remote() != nil {
		w.UnlockBuffered() // Flush follows
	} else {
		w.Unlock()
	}
	if c.session.Tracing() {
		c.session.TraceDeliveries(channelNumber, q, ds[:n])
	}
	return n
}

// Flush implements queue.Flusher.
func (s *subscription) Flush(now bool) {
	if w := s.conn.out; s.consumer.Queue().Remote() == nil {
		w.FlushDeliveries(now)
	} else {
		w.FlushRemoteDeliveries()
	}
}

// Admit implements queue.Sink. Subscriptions share no prefetch limit.
func (s *subscription) Admit() bool { return true }

// appendMessageLocked appends a MESSAGE frame.
func (s *subscription) appendMessageLocked(segment *frontend.Segment, d *queue.Delivery) {
	c := s.conn
	c.subs.delivered++
	var tag uint64
	if s.mode == ackAuto {
		tag = s.unacked.NextTag()
		s.counts.NoAck++
	} else {
		tag = s.unacked.Push(0, d.ID)
		s.counts.Delivered++
	}
	exchange, key := message.SplitRoute(d.Route)
	b := appendDestination(append(segment.Bytes(), s.opening...), exchange, key)
	b = append(b, "\nmessage-id:"...)
	idStart := len(b)
	b = append(strconv.AppendUint(append(b, s.idPrefix...), s.base+tag, 10), '\n')
	id := b[idStart:]
	if d.Redelivered {
		b = append(b, "redelivered:true\n"...)
		s.counts.Redelivered++
	} else {
		b = append(b, "redelivered:false\n"...)
	}
	if s.mode != ackAuto && c.peer.version == version12 {
		b = append(append(b, "ack:"...), id...)
	}
	c.endFrameLocked(segment, appendMessageHeaders(b, d.Props), d.Body, d.Shared)
}
