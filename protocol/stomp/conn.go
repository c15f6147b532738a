package stomp

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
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

	input    input
	cycle    readCycle
	backlog  backlog
	declared declaredQueues
	tx       transactions
	names    []byte // the unescaped names of the frame that is being handled
	replyTo  string // the connection's address for direct replies, if it has subscribed to them
	logged   int    // errors that did not close the connection

	// See authorize.go.
	deferred     *frontend.Deferred[lane] // nil unless permission checks may wait
	plannedQueue string                   // of the SUBSCRIBE that waits

	blocked   atomic.Bool // an alarm blocks a frame
	congested atomic.Bool // another node cannot keep up with the connection's publishes

	// Guarded by the lock.
	subs     subscriptions
	receipts receipts
	muted    bool // the connection accepts no deliveries
}

// Serve implements frontend.Handler.
func (c *conn) Serve() error {
	if err := c.upgrade(); err != nil {
		return err
	}
	err := c.readFrames()
	err = c.deferred.Finish(err)
	if errors.Is(err, io.EOF) && len(c.backlog.frames) > 0 {
		c.abandon()
		if blockedErr := c.drainBacklog(); blockedErr != nil {
			err = blockedErr
		}
	}
	return err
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
		if id, ok := f.Get(wire.Transaction); ok && c.tx.byID[string(id)] != nil {
			c.tx.byID[string(id)].incomplete = true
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

// HandleWakeup implements frontend.Handler.
func (c *conn) HandleWakeup(time.Time) (next time.Time, err error) {
	c.endCancelled()
	if c.input.reading && (c.canRunBacklog() || c.deferred.Ready()) {
		return next, errUnblocked
	}
	if c.base.IsStalled() && c.blocked.Load() {
		var gone bool
		if gone, err = c.base.CheckClient(); gone {
			c.abandon()
		}
	}
	return next, err
}
