package amqp10proto

import (
	"math"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// incomingWindow is how many transfer frames a client may send on a session before the server's next flow. It exceeds
// publisherCredit, so that a client that misses the closing of the window runs out of credit before it violates it.
const incomingWindow = 2048

// session is one session. The lock guards its variable fields. Only the reader changes links and ended, so it may read
// those without the lock.
type session struct {
	conn      *conn
	channel   uint16
	handleMax uint32

	links map[uint32]attached       // by handle; nil for a link that the server has detached and the client has not
	slow  map[uint32]*pendingAttach // by handle; owned by the reader; see slow_attach.go
	ended bool

	// The transfers from the client.
	nextIncomingID       uint32
	window               uint32 // what is left of the advertised window
	tolerated            uint32 // at least window; transfers may be on their way when the window closes
	remoteOutgoingWindow uint32
	publishers           int // links that publish to exchanges
	partials             int // messages that have begun and are not complete

	// The transfers to the client.
	nextOutgoingID uint32
	remoteWindow   uint32
	unsettled      frontend.Unacked // a tag is the delivery ID plus 1, without wrapping; a slot is a handle
	outbox         outbox
	refused        []*consumerLink // wait for remoteWindow, in the order of their refusal

	// The totals of detached links.
	published broker.PublishCounts
	delivered broker.DeliverCounts
}

// begin handles the frame that begins a session.
func (c *conn) begin(channel uint16, body []byte) error {
	var begin wire.Begin
	switch err := begin.Parse(body); {
	case err != nil:
		return err
	case c.sessions[channel] != nil:
		return wire.Errorf(wire.IllegalState, "channel %d already has a session", channel)
	case begin.RemoteChannel.Set:
		return wire.Errorf(wire.IllegalState, "begin has a remote-channel, but the server has not begun a session")
	}
	s := &session{conn: c, channel: channel, handleMax: min(begin.HandleMax.Or(math.MaxUint32), c.srv.opt.MaxLinks-1),
		nextIncomingID: begin.NextOutgoingID, window: incomingWindow, tolerated: incomingWindow,
		remoteWindow: begin.IncomingWindow, remoteOutgoingWindow: begin.OutgoingWindow, links: map[uint32]attached{}}
	reply := wire.Begin{RemoteChannel: wire.Some(uint32(channel)), IncomingWindow: s.window,
		OutgoingWindow: math.MaxUint32, HandleMax: wire.Some(s.handleMax)}
	c.send(func(b []byte) []byte {
		if c.sessions == nil {
			c.sessions = make(map[uint16]*session)
		}
		c.sessions[channel] = s
		return reply.Append(b, channel)
	})
	return nil
}

// handle handles a frame. An error closes the connection; errors of the session or a link are handled here.
func (s *session) handle(code uint64, body []byte) error {
	switch code {
	case wire.CodeTransfer:
		return s.transfer(body)
	case wire.CodeDisposition:
		return s.disposition(body)
	case wire.CodeFlow:
		return s.flow(body)
	case wire.CodeAttach:
		return s.attach(body)
	case wire.CodeDetach:
		return s.detach(body)
	}
	reason, err := wire.ParseEnd(body)
	if err != nil {
		return err
	}
	if reason != nil {
		s.conn.warn("AMQP 1.0 client ended a session with an error", reason, "channel", s.channel)
	}
	s.end(nil)
	return nil
}

// fail ends the session because of err.
func (s *session) fail(err error) {
	if !s.ended {
		s.conn.warn("ending AMQP 1.0 session", err, "channel", s.channel)
		s.end(describe(err))
	}
}

func (s *session) end(reason *wire.Error) {
	c := s.conn
	c.flush()
	c.releaseLinks(s.closeLinks(nil))
	c.send(func(b []byte) []byte { return wire.AppendEnd(b, s.channel, reason) })
}

// closeLinks ends the session without a frame, and appends its links to all, for releaseLinks.
func (s *session) closeLinks(all []attached) []attached {
	w := s.conn.out
	w.LockState()
	defer w.UnlockBuffered()
	for _, l := range s.links {
		if l != nil {
			l.closeLocked()
			all = append(all, l)
		}
	}
	s.ended = true
	delete(s.conn.sessions, s.channel)
	return all
}

// releaseSessions ends all sessions without a frame.
func (c *conn) releaseSessions() {
	var all []attached
	for _, s := range c.sessions {
		all = s.closeLinks(all)
	}
	c.releaseLinks(all)
}

// releaseLinks frees what closed links have in the broker. Their consumers are released together, so that the
// remaining consumers of a queue receive the requeued messages in order.
func (c *conn) releaseLinks(all []attached) {
	var consumers []*queue.Consumer
	for _, l := range all {
		if consumer := l.release(); consumer != nil {
			consumers = append(consumers, consumer)
		}
	}
	if len(consumers) > 0 {
		c.broker.Release(consumers...)
	}
	for _, l := range all {
		c.deleteTemporaryQueue(l.common())
	}
}

// lookUp returns the link with a handle. It returns nil if the server has detached the link, or has ended the session
// because the handle is unknown.
func (s *session) lookUp(handle uint32) attached {
	l, known := s.links[handle]
	if !known {
		s.fail(wire.Errorf(wire.UnattachedHandle, "Unattached link handle: %d", handle))
	}
	return l
}

func (s *session) flow(body []byte) error {
	var f wire.Flow
	if err := f.Parse(body); err != nil {
		return err
	}
	var l attached
	if p := s.slow[f.Handle.N]; f.Handle.Set && p != nil {
		p.keepFlow(&f)
	} else if f.Handle.Set {
		if l = s.lookUp(f.Handle.N); s.ended {
			return nil
		}
	}
	s.applyFlow(&f, l)
	return nil
}

// applyFlow applies a flow to the session and, unless l is nil, to its link.
func (s *session) applyFlow(f *wire.Flow, l attached) {
	w := s.conn.out
	w.LockState()
	if seen, sent := f.NextIncomingID.N, s.nextOutgoingID; f.NextIncomingID.Set && int32(seen-sent) > 0 {
		w.UnlockBuffered()
		s.fail(wire.Errorf(wire.WindowViolation, "next-incoming-id from FLOW (%d) leads next-outgoing-id (%d)", seen, sent))
		return
	}
	defer w.UnlockBuffered()
	s.remoteWindow = wire.Remaining(f.NextIncomingID.N, f.IncomingWindow, s.nextOutgoingID)
	s.remoteOutgoingWindow = f.OutgoingWindow
	s.resumeLocked()
	if l != nil {
		l.flowLocked(f)
	} else if f.Echo && !f.Handle.Set {
		s.sendFlowLocked(&wire.Flow{})
	}
}

// resumeLocked sends what has waited for the window, and lets the end of the read resume the links that have. A link
// keeps its place in s.refused until it is resumed, so the links take turns if the first one uses up the window.
func (s *session) resumeLocked() {
	if s.sendOutboxLocked(); s.canSendLocked() {
		for _, l := range s.refused {
			l.touch()
		}
	}
}

// sendFlowLocked fills in the session's part of f and sends it.
func (s *session) sendFlowLocked(f *wire.Flow) {
	s.window = s.openWindowLocked()
	s.tolerated = max(s.tolerated, s.window)
	f.NextIncomingID, f.IncomingWindow = wire.Some(s.nextIncomingID), s.window
	f.NextOutgoingID, f.OutgoingWindow = s.nextOutgoingID, math.MaxUint32
	seg := s.conn.out.SegmentLocked()
	seg.Extend(f.Append(seg.Bytes(), s.channel))
}

// openWindowLocked returns the incoming window that the session should have. An alarm closes the window of a session
// that publishes. A message that has begun may finish frame by frame, because nothing else would free its memory.
func (s *session) openWindowLocked() uint32 {
	if s.conn.alarmed && s.publishers > 0 {
		return uint32(min(s.partials, 1))
	}
	return incomingWindow
}

// updateWindowLocked sends a flow if the window is half used up, or larger than it should be.
func (s *session) updateWindowLocked() {
	open := s.openWindowLocked()
	if s.window > open && s.window > 1 {
		s.tolerated = incomingWindow
	}
	if !s.ended && (s.window > open || open > 0 && s.window <= open/2) {
		s.sendFlowLocked(&wire.Flow{})
	}
}

// followAlarm closes or opens the windows after the node's alarms have changed.
func (c *conn) followAlarm() {
	alarmed := c.srv.Alarm() != "" || c.faults != nil && c.faults.blocks.Load() > 0
	if alarmed == c.alarmed {
		return
	}
	c.out.LockState()
	defer c.out.UnlockBuffered()
	c.alarmed = alarmed
	for _, s := range c.sessions {
		s.updateWindowLocked()
		for _, l := range s.links {
			if p, ok := l.(*publisherLink); ok {
				p.renewLocked()
			}
		}
	}
}
