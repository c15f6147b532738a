package stomp

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

var (
	errDisconnected = errors.New("the client sent DISCONNECT")
	errTimeout      = errors.New("timed out waiting for the client")
)

// conn is one connection, and implements frontend.Handler. The reader owns the fields that name no other guard.
type conn struct {
	srv      *Server
	acceptor *frontend.Acceptor
	base     *frontend.Conn
	in       *frontend.Socket
	out      *frontend.Writer
	web      bool // the client connects with WebSocket

	// The following fields do not change once the connection is open.
	peer      peer
	session   *broker.Session // nil until the login
	publisher *broker.Publisher
	confirmer *frontend.Confirmer

	closing   bool      // no further frame is handled
	deadline  time.Time // of the login, or of the wait for a client that is leaving; zero means none
	expires   time.Time // when the credentials expire; zero means never
	heartbeat heartbeat
	input     input
	cycle     readCycle
	backlog   backlog
	declared  declaredQueues
	tx        transactions
	names     []byte // the unescaped names of the frame that is being handled
	replyTo   string // the connection's address for direct replies, if it has subscribed to them
	logged    int    // errors that did not close the connection

	failure   atomic.Pointer[error] // the first reason for which another goroutine wants the connection closed
	blocked   atomic.Bool           // an alarm blocks a frame
	congested atomic.Bool           // another node cannot keep up with the connection's publishes

	// Guarded by the lock.
	subs     subscriptions
	receipts receipts
	muted    bool // the connection accepts no deliveries
}

// Serve implements frontend.Handler.
func (c *conn) Serve() {
	if err := c.handshake(); err != nil {
		c.logClosed(err)
		c.hangUp() // a refused upgrade has a response
		return
	}
	err := c.readFrames()
	if errors.Is(err, io.EOF) && len(c.backlog.frames) > 0 {
		c.abandon()
		if blockedErr := c.drainBacklog(); blockedErr != nil {
			err = blockedErr
		}
	}
	c.close(err)
}

// handle handles a frame. An error closes the connection.
func (c *conn) handle(f *wire.Frame) error {
	if c.peer.version == version10 {
		f.TrimValues()
	}
	err := c.dispatch(f)
	if err == nil {
		return nil
	}
	if e, ok := err.(*errorFrame); ok && !e.fatal {
		c.logRefused(e)
		c.sendError(e)
		if id, ok := f.Get(wire.Transaction); ok && c.backlog.abandoned {
			c.abort(string(id)) // its ACKs fail because the messages are requeued, so it must not commit the rest
		}
		return nil
	}
	return err
}

func (c *conn) dispatch(f *wire.Frame) (err error) {
	if c.session == nil {
		return c.handleBeforeLogin(f)
	}
	switch string(f.Command) {
	case "SEND":
		return c.send(f) // its receipt waits for the confirm
	case "ACK":
		err = c.acknowledge(f, false)
	case "NACK":
		err = c.acknowledge(f, true)
	case "SUBSCRIBE":
		return c.subscribe(f) // its receipt precedes the deliveries
	case "UNSUBSCRIBE":
		err = c.unsubscribe(f)
	case "BEGIN", "COMMIT", "ABORT":
		err = c.transact(f)
	case "DISCONNECT":
		return c.disconnect(f)
	case "CONNECT", "STOMP":
		return fatal("Illegal command", "The connection is already logged in")
	default:
		return refuse("Bad command", "Could not interpret command %s\n", quote(f.Command))
	}
	if err == nil {
		c.sendReceipt(f)
	}
	return err
}

// fail asks the reader to close the connection. Any goroutine may call it, with any lock held.
func (c *conn) fail(err error) {
	c.failure.CompareAndSwap(nil, &err)
	c.in.Wake()
}

// ForceClose implements frontend.Handler.
func (c *conn) ForceClose(err *message.Error) { c.fail(err) }

// setTimeout sets the deadline after which HandleWakeup closes the connection.
func (c *conn) setTimeout(d time.Duration) {
	c.deadline = time.Now().Add(d)
	c.in.Wake()
}

// HandleWakeup implements frontend.Handler.
func (c *conn) HandleWakeup() (next time.Time, err error) {
	now := time.Now()
	if !c.deadline.IsZero() && !now.Before(c.deadline) {
		return next, errTimeout
	}
	if c.closing {
		return c.deadline, nil
	}
	if failure := c.failure.Load(); failure != nil {
		return next, *failure
	}
	if !c.expires.IsZero() && !now.Before(c.expires) {
		return next, message.Errorf(message.ConnectionForced, "credential expired")
	}
	c.endCancelled()
	if c.input.reading && c.canRunBacklog() {
		return next, errUnblocked
	}
	unread, unreadErr := c.base.CheckUnreadOutput(now)
	stalled, stalledErr := c.checkLargeFrame(now)
	beat, beatErr := c.checkHeartbeats(now)
	for _, t := range [...]time.Time{c.deadline, c.expires, unread, stalled, beat} {
		next = frontend.Earlier(next, t)
	}
	return next, errors.Join(unreadErr, stalledErr, beatErr)
}
