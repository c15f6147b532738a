package amqp10proto

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

var (
	errClosedByClient = errors.New("closed by the client")
	errTimeout        = errors.New("timed out waiting for the client")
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

	running  bool      // between open and close
	deadline time.Time // of the handshake or of the wait for the client's close
	expires  time.Time // when the credentials expire; zero means never
	renewals int       // how often the client has replaced its token
	idle     idleTimers
	cycle    readCycle
	partial  partialMessages

	lastSession *session // saves a map lookup for most frames; may have ended

	parked      map[uint16]*parkedChannel // see await.go
	parkedBytes int
	work        sync.WaitGroup // the goroutines of session.await
	operations  int            // those whose finish function has not run
	requests    requests
	forced      atomic.Bool // ForceClose has been called, which ends a freeze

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
	maxPayload             int // bytes of a message in one frame to the client
}

// Serve implements frontend.Handler.
func (c *conn) Serve() {
	defer func() { c.countParked(-c.parkedBytes) }()
	c.r = wire.NewReader(c.in, c.base.TakeUnread(), c.srv.opt.InitialFrameMax)
	defer c.r.Close()
	if err := c.handshake(); err != nil {
		c.logClosed(err)
		return
	}
	err := c.readFrames()
	if err == errClosedByClient || errors.Is(err, io.EOF) {
		c.flush()
		// Deferred frames may hold messages. The connection ends even if the wait fails.
		_ = c.stall(func() bool { return len(c.parked) > 0 })
	}
	c.close(err)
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
		return errClosedByClient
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

// close releases the connection's resources and, if the socket still works, exchanges close frames.
func (c *conn) close(cause error) {
	c.running = false
	c.base.MarkClosed()
	c.flush()
	c.releaseSessions()
	c.stopFaults()
	c.srv.admission.Finished(c.in, true)
	// The exclusive queues are deleted before the reply, so that a client that reconnects finds their names free.
	if c.operations == 0 {
		c.broker.Close()
	} else {
		c.broker.DeleteExclusiveQueues()
		defer c.broker.Close()
		defer c.finishAwaited()
	}
	c.logClosed(cause)
	reason, byServer := errors.AsType[*wire.Error](cause)
	if byServer || cause == errClosedByClient {
		c.send(func(b []byte) []byte { return wire.AppendClose(b, reason) })
		c.linger(byServer)
	} else if errors.Is(cause, io.EOF) {
		c.base.DisableReset() // the client has stopped writing, but may still read
		c.out.WaitDrained(0, time.Second)
	}
	c.out.Close()
}

// linger waits until the client has closed the socket or, if untilClose is set, has sent its close. Closing a socket
// with unread data would send a TCP reset, which could make the client lose the server's last frames.
func (c *conn) linger(untilClose bool) {
	c.base.DisableReset()
	c.setTimeout(c.srv.opt.CloseTimeout)
	for {
		f, err := c.r.Next()
		if _, malformed := errors.AsType[*wire.Error](err); malformed {
			c.hangUp()
			return
		}
		if err != nil || untilClose && wire.Code(f.Body) == wire.CodeClose {
			c.out.WaitDrained(0, time.Second)
			return
		}
	}
}

// hangUp closes the server's side of the socket after the pending output, and discards what the client still sends.
func (c *conn) hangUp() {
	c.base.DisableReset()
	c.setTimeout(c.srv.opt.CloseTimeout)
	if c.out.WaitDrained(0, c.srv.opt.CloseTimeout) && c.base.CloseWrite() {
		_, _ = io.Copy(io.Discard, c.in) // ends with the socket or the timeout
	}
}

// send appends frames, which the reader's next flush writes.
func (c *conn) send(appendFrames func([]byte) []byte) {
	s := c.out.Lock()
	s.Extend(appendFrames(s.Bytes()))
	c.out.UnlockBuffered()
}

// setTimeout sets the deadline after which HandleWakeup closes the connection.
func (c *conn) setTimeout(d time.Duration) {
	c.deadline = time.Now().Add(d)
	c.in.Wake()
}

// ForceClose implements frontend.Handler.
func (c *conn) ForceClose(err *message.Error) {
	c.forced.Store(true)
	c.post(func() error {
		if !c.running && c.broker != nil {
			return nil // the connection is closing already
		}
		return wire.Errorf(wire.ConnectionForced, "Connection forced: %q", err.Text)
	})
}

// HandleWakeup implements frontend.Handler.
func (c *conn) HandleWakeup() (next time.Time, err error) {
	if err := c.runRequests(); err != nil {
		return next, err
	}
	if err := c.handleInterruption(); err != nil {
		return next, err
	}
	now := time.Now()
	if !c.running {
		if !c.deadline.IsZero() && !now.Before(c.deadline) {
			return next, errTimeout
		}
		return c.deadline, nil
	}
	if !c.expires.IsZero() && !now.Before(c.expires) {
		return next, wire.Errorf(wire.UnauthorizedAccess, "credential expired")
	}
	c.followAlarm()
	stalled := c.dropStalledMessages(now)
	c.flush()
	unread, err := c.checkUnread(now)
	if err != nil {
		return next, err
	}
	idle, err := c.checkIdle(now)
	return frontend.Earlier(frontend.Earlier(c.expires, stalled), frontend.Earlier(unread, idle)), err
}

// idleTimers sends the heartbeats that the client has asked for, and detects a silent client. The two sides of a
// connection have independent idle timeouts.
type idleTimers struct {
	sendInterval        time.Duration // 0 means that the client needs no heartbeats
	nextSend, nextCheck time.Time     // zero if disabled
	missed              int           // consecutive checks during which nothing was received
}

// maxMissedChecks is the number of checks, half of Options.Heartbeat apart, after which a silent client is closed.
const maxMissedChecks = 4

func (c *conn) checkIdle(now time.Time) (next time.Time, err error) {
	t := &c.idle
	if t.sendInterval > 0 && !now.Before(t.nextSend) {
		t.nextSend = now.Add(t.sendInterval)
		c.out.SendHeartbeat(wire.AppendHeartbeat)
	}
	if interval := c.srv.opt.Heartbeat / 2; interval > 0 && !now.Before(t.nextCheck) {
		if t.nextCheck, t.missed = now.Add(interval), t.missed+1; c.in.TakeHeard() {
			t.missed = 0
		}
		if t.missed >= maxMissedChecks {
			return next, wire.Errorf(wire.ResourceLimitExceeded,
				"no frame received from client within idle timeout threshold")
		}
	}
	return frontend.Earlier(t.nextSend, t.nextCheck), nil
}
