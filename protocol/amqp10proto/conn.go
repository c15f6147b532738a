package amqp10proto

import (
	"errors"
	"io"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// conn is one connection, and implements frontend.Handler. The reader owns the fields that name no other guard.
type conn struct {
	srv  *server
	base *frontend.Conn
	in   *frontend.Socket
	out  *frontend.Writer
	r    *wire.Reader

	// The following fields do not change once the connection is open.
	peer   peer
	broker *broker.Session
	faults *connFaults // nil unless the node is in testing mode

	running  bool // between open and close
	renewals int  // how often the client has replaced its token
	cycle    readCycle

	lastSession *session // saves a map lookup for most frames; may have ended

	parked      map[uint16]*parkedChannel // see await.go
	parkedBytes int
	operations  int // the calls of session.await whose finish function has not run
	requests    requests

	allowance alarmUsage // see alarm.go
	consumers int        // attached links that consume from a queue

	// The reader changes the following fields with the lock held.
	sessions map[uint16]*session
	alarmed  bool
}

// peer is what the server knows about a client.
type peer struct {
	user, vhost, mechanism string
	account                *broker.User
	containerID            string
	properties             message.Table
	channelMax             uint16
	idleTimeout            time.Duration // 0 means that the client needs no heartbeats
	maxPayload             int           // bytes of a message in one frame to the client
}

// Serve implements frontend.Handler.
func (c *conn) Serve() error {
	c.r = wire.NewReader(c.in, c.base.TakeUnread(), c.srv.opt.InitialFrameMax)
	if err := c.handshake(); err != nil {
		return err
	}
	err := c.readFrames()
	if err == frontend.ErrClosedByClient || errors.Is(err, io.EOF) {
		c.flush()
		// Deferred frames may hold messages. The connection ends even if the wait fails.
		_ = c.base.Stall(nil, func() bool { return len(c.parked) > 0 })
	}
	return err
}

// readFrames handles frames until the connection must close. A *wire.Error is the reason to tell the client.
func (c *conn) readFrames() error {
	for {
		if !c.r.Buffered() {
			if err := c.endRead(); err != nil {
				return err
			}
			c.in.SetBetweenFrames(c.r.Empty())
		}
		f, err := c.r.Next()
		c.in.SetBetweenFrames(false)
		if err == nil {
			err = c.handle(f)
		}
		if err != nil && err != frontend.ErrIdle {
			return err
		}
	}
}

func (c *conn) handle(f wire.Frame) error {
	c.cycle.bytes += len(f.Body)
	switch {
	case f.Type != wire.FrameAMQP:
		return wire.Errorf(wire.FramingError, "unexpected frame type %d", f.Type)
	case len(f.Body) == 0:
		return nil
	case f.Channel > c.peer.channelMax:
		return wire.Errorf(wire.FramingError, "channel number (%d) exceeds maximum channel number (%d)",
			f.Channel, c.peer.channelMax)
	case wire.Code(f.Body) == wire.CodeClose:
		reason, err := wire.ParseEnd(f.Body)
		if err != nil {
			return err
		}
		if reason != nil {
			c.warn("AMQP 1.0 client closed its connection with an error", reason)
		}
		return frontend.ErrClosedByClient
	case len(c.parked) > 0 && c.parked[f.Channel] != nil:
		c.deferFrame(f)
		return nil
	}
	return c.dispatch(f.Channel, f.Body)
}

// dispatch handles a frame of a session. It never waits, so it may run inside HandleWakeup.
func (c *conn) dispatch(channel uint16, body []byte) error {
	code, s := wire.Code(body), c.lastSession
	if s == nil || s.channel != channel || s.ended {
		s = c.sessions[channel]
		c.lastSession = s
	}
	switch {
	case code == wire.CodeOpen:
		return wire.Errorf(wire.IllegalState, "the connection is already open")
	case code < wire.CodeBegin || code > wire.CodeEnd:
		return wire.Errorf(wire.DecodeError, "expected a performative, got %s", wire.Name(code))
	case code == wire.CodeBegin:
		return c.begin(channel, body)
	case s == nil: // the client has not yet seen that the server ended the session
		return nil
	}
	return s.handle(code, body)
}

// Close implements frontend.Handler.
func (c *conn) Close(cause error) {
	defer c.r.Close()
	if !c.running {
		return // handshake has told the client
	}
	defer func() { c.countParked(-c.parkedBytes) }()
	c.running = false
	c.base.MarkClosed()
	c.flush()
	c.releaseSessions()
	c.stopFaults()
	_ = c.runRequests() // the connection closes in any case
	// The exclusive queues are deleted before the reply, so that a client that reconnects finds their names free.
	if c.operations == 0 {
		c.broker.Close()
	} else {
		c.broker.DeleteExclusiveQueues()
		defer c.broker.Close()
		defer c.finishAwaited()
	}
	if reason := closeReason(cause); reason != nil || cause == frontend.ErrClosedByClient {
		c.send(func(b []byte) []byte { return wire.AppendClose(b, reason) })
		c.linger(reason != nil)
	} else if errors.Is(cause, io.EOF) {
		c.out.WaitDrained(0, time.Second)
	}
	c.out.Close()
}

// linger waits until the client has closed the socket or, if untilClose is set, has sent its close. Closing a socket
// with unread data would send a TCP reset, which could make the client lose the server's last frames.
func (c *conn) linger(untilClose bool) {
	c.base.DisableReset()
	c.base.BeginClose(c.base.Timeouts().Close)
	for {
		f, err := c.r.Next()
		if _, malformed := errors.AsType[*wire.Error](err); malformed {
			c.base.HangUp(c.base.Timeouts().Close)
			return
		}
		if err != nil || untilClose && wire.Code(f.Body) == wire.CodeClose {
			c.out.WaitDrained(0, time.Second)
			return
		}
	}
}

// send appends frames, which the reader's next flush writes.
func (c *conn) send(appendFrames func([]byte) []byte) {
	s := c.out.Lock()
	s.Extend(appendFrames(s.Bytes()))
	c.out.UnlockBuffered()
}

// HandleWakeup implements frontend.Handler.
func (c *conn) HandleWakeup(now time.Time) (next time.Time, err error) {
	if err := c.runRequests(); err != nil || !c.running {
		return next, err
	}
	if err := c.handleInterruption(); err != nil {
		return next, err
	}
	c.followAlarm()
	if next, err = c.resumeHeld(now); err != nil {
		return next, err
	}
	next = frontend.Earlier(next, c.dropSlowMessages(now))
	c.flush()
	unread, err := c.checkUnread(now)
	return frontend.Earlier(next, unread), err
}
