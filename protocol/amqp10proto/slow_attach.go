package amqp10proto

import (
	"time"

	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// A consumer's attach waits for seconds while its queue has no leader, and clients repeat it until it succeeds. The
// session must not wait with it, so a slow attach continues in the background. A prompt attach keeps its place, because
// a client may rely on the order, as when it subscribes to a stream and then publishes to it.

// slowAttach is how long a consumer's attach holds up its session.
const slowAttach = 250 * time.Millisecond

// pendingAttach is an attach that has no reply yet. The reader owns it.
type pendingAttach struct {
	*wire.Attach
	timer     *time.Timer // nil if the attach must keep its place
	flow      *wire.Flow  // what the client has asked of the link meanwhile
	finished  bool
	abandoned bool // the client has detached the link meanwhile
}

// backgroundIfSlow calls unpark and lists p in s.slow unless it finishes soon. An attach that may create a queue or a
// binding always keeps its place, because the messages that follow it may need them.
func (s *session) backgroundIfSlow(p *pendingAttach, unpark func() error) {
	if source, _ := wire.ParseSource(p.Source); !p.Receiver || !isV2(source.Address) { // resolve reports the error
		return
	}
	p.timer = time.AfterFunc(slowAttach, func() {
		s.conn.post(func() error {
			if p.finished {
				return nil
			}
			if s.slow == nil {
				s.slow = make(map[uint32]*pendingAttach)
			}
			s.slow[p.Handle] = p
			return unpark()
		})
	})
}

// finishPending is called when the broker has responded to p.
func (s *session) finishPending(p *pendingAttach) {
	if p.finished = true; p.timer != nil {
		p.timer.Stop()
	}
	if s.slow[p.Handle] == p {
		delete(s.slow, p.Handle)
	}
}

// keepFlow adds the link's part of f to the flow that applies once the link is attached.
func (p *pendingAttach) keepFlow(f *wire.Flow) {
	if p.flow == nil {
		p.flow = new(wire.Flow)
	}
	if f.LinkCredit.Set {
		p.flow.DeliveryCount, p.flow.LinkCredit = f.DeliveryCount, f.LinkCredit
	}
	p.flow.Drain, p.flow.Echo = f.Drain, p.flow.Echo || f.Echo
}

// abandon responds to the detach of a link whose attach is slow, which frees its handle.
func (s *session) abandon(p *pendingAttach, closed bool) {
	p.abandoned = true
	delete(s.slow, p.Handle)
	s.sendRefusal(p.Attach, wire.Detach{Handle: p.Handle, Closed: closed})
}
