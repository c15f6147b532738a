package amqp10proto

import (
	"time"

	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// A consumer's attach waits for seconds while its queue has no leader, and clients repeat it until it succeeds. The
// session's other links must not wait with it, so their frames overtake an attach that is slow. A prompt attach keeps
// its place, because a client may rely on the order, as when it subscribes to a stream and then publishes to it.

// slowAttach is how long an attach holds up its session.
const slowAttach = 250 * time.Millisecond

// overtakeIfSlow applies to the attach that await has just started. An attach that may create a queue or a binding is
// never overtaken, because the messages that follow it may need them.
func (s *session) overtakeIfSlow(a *wire.Attach) (stopTimer func() bool) {
	if source, _ := wire.ParseSource(a.Source); !a.Receiver || !isV2(source.Address) { // resolve reports the error
		return func() bool { return false }
	}
	p := s.conn.parked[s.channel]
	operation := p.operations
	return time.AfterFunc(slowAttach, func() {
		s.conn.post(func() error {
			if !p.waiting || p.operations != operation {
				return nil
			}
			p.slow = true
			return s.overtake(p)
		})
	}).Stop
}

// overtake handles the deferred frames of attached links, and moves those of links that are not attached yet to p.held.
// It stops at any other frame, which keeps its place before all that follow.
func (s *session) overtake(p *parkedChannel) (err error) {
	c := s.conn
	for err == nil && c.running && !s.ended && len(p.frames) > 0 {
		body := p.frames[0]
		var flow wire.Flow
		var pass bool
		switch wire.Code(body) { // dispatch reports a malformed frame, now or later
		case wire.CodeAttach:
		case wire.CodeDisposition:
			pass = true
		case wire.CodeDetach:
			var d wire.Detach
			pass = d.Parse(body) != nil || s.knows(d.Handle)
		case wire.CodeFlow:
			if pass = flow.Parse(body) != nil || !flow.Handle.Set || s.links[flow.Handle.N] != nil; !pass {
				s.applyFlow(&wire.Flow{NextIncomingID: flow.NextIncomingID, IncomingWindow: flow.IncomingWindow,
					OutgoingWindow: flow.OutgoingWindow}, nil)
			}
		case wire.CodeTransfer:
			var t wire.Transfer
			if pass = t.Parse(body) == nil && s.knows(t.Handle); !pass {
				return nil
			}
			if l := s.links[t.Handle]; l != nil && l.common().management {
				return nil // a channel runs one operation at a time
			}
		default:
			return nil
		}
		if p.frames[0], p.frames = nil, p.frames[1:]; pass {
			c.parkedBytes -= len(body) + frameOverhead
			err = c.dispatch(s.channel, body)
		} else {
			p.held = append(p.held, body)
		}
	}
	return err
}

// knows reports whether a handle belongs to a link that the client has not detached.
func (s *session) knows(handle uint32) bool {
	_, ok := s.links[handle]
	return ok
}

// dispatchHeld handles a frame that others have overtaken. The session's windows in a flow are out of date by now.
func (c *conn) dispatchHeld(channel uint16, body []byte) error {
	s := c.sessions[channel]
	var f wire.Flow
	if s == nil || wire.Code(body) != wire.CodeFlow || f.Parse(body) != nil {
		return c.dispatch(channel, body)
	}
	if l := s.lookUp(f.Handle.N); l != nil {
		c.out.LockState()
		defer c.out.UnlockBuffered()
		l.flowLocked(&f)
	}
	return nil
}
