package remotestream

import (
	"bytes"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/stream"
)

// An append that does not fit on the disk waits in memory, and the later requests of its session wait behind it. The
// disk alarm stops their publisher. The end of the session discards them, because the other node has then failed them.

// spacePollInterval is how often a session checks whether its first waiting append fits.
const spacePollInterval = 250 * time.Millisecond

// request is an operation of an open session.
type request struct {
	op   byte
	args []byte
}

func (s *server) fits(r request) bool { return r.op != opAppend || s.backend.HasDiskSpace(len(r.args)) }

// postpone reports whether a request has to wait, and then keeps a copy. It leaves the caller's reader as it is.
func (c *servedSession) postpone(leader stream.Leader, op byte, in codec.Reader) bool {
	s, r := c.server, request{op, in.Rest()}
	fits := s.fits(r)
	s.mu.Lock()
	defer s.mu.Unlock()
	if op == opClose || fits && len(c.waiting) == 0 {
		return false
	}
	if c.waiting = append(c.waiting, request{op, bytes.Clone(r.args)}); len(c.waiting) == 1 {
		s.tasks.Go(func() { c.handleWaiting(leader) })
	}
	return true
}

// handleWaiting returns when no request is left, or the session has ended.
func (c *servedSession) handleWaiting(leader stream.Leader) {
	s := c.server
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(c.waiting) > 0 && s.sessions[c.number] == c {
		r := c.waiting[0]
		s.mu.Unlock()
		fits := s.fits(r)
		if fits {
			c.handle(leader, r.op, new(codec.NewReader(r.args)), new(stream.Append))
		} else {
			clocks.Sleep(spacePollInterval, s.ctx.Done())
		}
		if s.mu.Lock(); fits {
			c.waiting[0], c.waiting = request{}, c.waiting[1:]
		}
	}
}
