package streamproto

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

var errNoResponse = errors.New("the client did not respond to ConsumerUpdate in time")

// violation is an error of the client that the server reports with a Close frame.
type violation struct {
	code   wire.Code
	reason string
}

func (v *violation) Error() string { return v.reason }

// errBadFrame is the error for a frame that cannot be decoded or is not allowed.
func errBadFrame(key wire.Key, cause error) error {
	return &violation{wire.UnknownFrame, fmt.Sprintf("unknown frame: command %v: %v", key, cause)}
}

// conn is one connection, and implements frontend.Handler. The reader goroutine owns its fields,
// unless they are constant, atomic or guarded by a mutex.
type conn struct {
	srv    *Server
	base   *frontend.Conn
	in     *frontend.Socket
	out    *frontend.Writer
	log    *slog.Logger
	frames frameReader

	ctx    context.Context // cancelled when the connection closes
	cancel context.CancelFunc

	// The handshake sets these. They are constant once the connection is open.
	peer        peer
	session     *broker.Session // nil before Open
	asksBackend bool            // see broker.Session.AsksBackend

	// See authorize.go.
	deferred *frontend.Deferred[lane]
	declared map[lane]string // the stream that the latest frame has named for a publisher or subscription ID
	renewed  <-chan struct{} // closed when the latest new secret has been checked; nil if there was none

	searches atomic.Int32 // the running ResolveOffsetSpec commands

	handling bool   // a command is in progress, so events must wait
	closeID  uint32 // the correlation ID of the client's Close

	handles       map[string]*streamHandle // by stream name
	handlesDue    time.Time                // when maintainHandles must run; zero means that it need not
	updates       map[uint32]consumerUpdate
	lastID        uint64 // numbers the server's requests and the members of consumer groups
	staged        []*publisher
	offsetDropped bool // a dropped StoreOffset has been logged

	unconfirmed    atomic.Int64  // bytes of the appends that are in flight
	confirmed      chan struct{} // has capacity 1; signalled when unconfirmed falls below its limit
	deliverVersion atomic.Uint32
	blocked        atomic.Bool // an alarm blocks the connection's publishes

	// mu guards the next three fields for Describe. Only the reader writes them, so it reads them
	// without mu.
	mu            sync.Mutex
	tuned         tuning
	publishers    map[uint8]*publisher
	subscriptions map[uint8]*subscription

	eventsMu sync.Mutex // guards events; taken last, because callbacks of the leader hold its locks
	events   []func()
}

func newConn(s *Server, base *frontend.Conn) *conn {
	c := &conn{
		srv: s, base: base, in: base.Socket(), out: base.Writer(), confirmed: make(chan struct{}, 1),
		log:     s.opt.Logger.With("domain", "connection", "connection", base.Name()),
		handles: map[string]*streamHandle{}, updates: map[uint32]consumerUpdate{},
		publishers: map[uint8]*publisher{}, subscriptions: map[uint8]*subscription{},
	}
	c.frames.base, c.frames.budget = base, &s.opt.Broker.Budgets.PartialBodies
	c.deliverVersion.Store(1)
	c.deferred = frontend.NewDeferred[lane](base, c.appendStaged)
	return c
}

// Serve implements frontend.Handler.
func (c *conn) Serve() (err error) {
	c.ctx, c.cancel = context.WithCancel(c.srv.Context())
	for err == nil {
		if err = c.handleNextFrame(); err == errDeferredReady || err == nil && !c.deferred.Empty() {
			err = c.deferred.Run()
		}
	}
	return c.deferred.Finish(err)
}

// handleNextFrame reads and handles one frame. An error closes the connection.
func (c *conn) handleNextFrame() error {
	f, err := c.readFrame()
	if err != nil {
		return err
	}
	if c.asksBackend {
		return c.handleOrDefer(f)
	}
	return c.handleFrame(f)
}

func (c *conn) handleFrame(f frame) error {
	if f.key == wire.Publish && c.session != nil {
		return c.publish(f, false)
	}
	r, err := wire.ParseRequest(f.key, f.version, f.fields)
	switch {
	case err != nil:
		return errBadFrame(f.key, err)
	case r.Key == wire.Heartbeat:
		return nil
	case r.Key == wire.Credit && c.session != nil:
		c.credit(r.ID, r.Credit)
		return nil
	}
	return c.handleCommand(r)
}

// handleCommand handles a frame that is not on the path of a message. The command takes effect after
// all earlier publishes.
func (c *conn) handleCommand(r wire.Request) error {
	c.appendStaged()
	handle := commands[r.Key]
	if c.session == nil {
		handle = handshakeCommands[r.Key]
	}
	if handle == nil {
		return errBadFrame(r.Key, errors.New("not allowed at this stage of the connection"))
	}
	c.handling = true
	err := handle(c, &r)
	c.handling = false
	if err != nil {
		return err
	}
	c.runEvents()
	return c.base.AwaitOutput()
}

// commands holds the handlers for an open connection. An error from a handler closes the connection.
var commands = map[wire.Key]func(*conn, *wire.Request) error{
	wire.DeclarePublisher:               (*conn).declarePublisher,
	wire.QueryPublisherSequence:         (*conn).querySequence,
	wire.DeletePublisher:                (*conn).deletePublisher,
	wire.Subscribe:                      (*conn).subscribe,
	wire.StoreOffset:                    (*conn).storeOffset,
	wire.QueryOffset:                    (*conn).queryOffset,
	wire.Unsubscribe:                    (*conn).unsubscribe,
	wire.Create:                         (*conn).create,
	wire.Delete:                         (*conn).delete,
	wire.Metadata:                       (*conn).metadata,
	wire.SASLAuthenticate:               (*conn).reauthenticate,
	wire.Tune:                           (*conn).tune,
	wire.Close:                          (*conn).closeByClient,
	wire.Route:                          (*conn).route,
	wire.Partitions:                     (*conn).partitions,
	wire.ConsumerUpdate | wire.Response: (*conn).consumerUpdated,
	wire.ExchangeCommandVersions:        (*conn).exchangeVersions,
	wire.StreamStats:                    (*conn).streamStats,
	wire.CreateSuperStream:              (*conn).createSuperStream,
	wire.DeleteSuperStream:              (*conn).deleteSuperStream,
	wire.ResolveOffsetSpec:              (*conn).resolveOffsetSpec,
}

// send appends a frame, which the reader's next flush writes. Only the reader may call it.
func (c *conn) send(key wire.Key, fields func(wire.Frame) wire.Frame) {
	s := c.out.Lock()
	s.Extend(fields(wire.Begin(s.Bytes(), key, 1)).End())
	c.out.UnlockBuffered()
}

// respond sends the response to r. fields appends what follows the code, and may be nil.
func (c *conn) respond(r *wire.Request, code wire.Code, fields func(wire.Frame) wire.Frame) {
	c.srv.countError(code)
	c.send(r.Key|wire.Response, func(f wire.Frame) wire.Frame {
		if f = f.Uint32(r.Correlation).Code(code); fields != nil {
			f = fields(f)
		}
		return f
	})
}

// post makes the reader run event between two commands. Any goroutine may call it, with any lock
// held. Events that are left when the connection closes do not run.
func (c *conn) post(event func()) {
	c.eventsMu.Lock()
	c.events = append(c.events, event)
	c.eventsMu.Unlock()
	c.in.Wake()
}

func (c *conn) runEvents() {
	c.eventsMu.Lock()
	events := c.events
	c.events = nil
	c.eventsMu.Unlock()
	for _, event := range events {
		event()
	}
}

// commandTimeout limits the context of a command that waits for other nodes.
const commandTimeout = 30 * time.Second

// await is frontend.Conn.Await with a command's context.
func (c *conn) await(f func(ctx context.Context)) error {
	return c.awaitClosed(c.base.Go(func() {
		ctx, cancel := context.WithTimeout(c.ctx, commandTimeout)
		defer cancel()
		f(ctx)
	}))
}

// awaitClosed stalls until done is closed.
func (c *conn) awaitClosed(done <-chan struct{}) error {
	if frontend.IsDone(done) {
		return nil
	}
	c.appendStaged()
	return c.base.AwaitOperation(done)
}

// HandleWakeup implements frontend.Handler.
func (c *conn) HandleWakeup(now time.Time) (next time.Time, err error) {
	if !c.handling {
		c.runEvents()
		c.maintainHandles(now)
		next = c.handlesDue
	} else if !c.handlesDue.IsZero() {
		next = now.Add(handleCheckInterval)
	}
	updateDue, err := c.checkConsumerUpdates(now)
	if err == nil && c.frames.reading && c.deferred.Ready() {
		err = errDeferredReady
	}
	return frontend.Earlier(next, updateDue), err
}

func (c *conn) closeByClient(r *wire.Request) error {
	c.closeID = r.Correlation
	return frontend.ErrClosedByClient // Close responds, once the client's last frames have taken effect
}

// release frees what the connection has in the broker.
func (c *conn) release() {
	c.appendStaged()
	for _, s := range c.subscriptions {
		s.stopDelivery()
	}
	c.drainHandles()
	c.base.MarkClosed()
	for _, h := range c.handles {
		if h.close(); h.offsets.count() > 0 {
			c.base.Go(h.storeRemainingOffsets)
		}
	}
	c.frames.resize(0)
	if c.session != nil {
		c.session.Close()
	}
}

// Close implements frontend.Handler.
//
// Like RabbitMQ, the server sends Close only for a protocol violation. Client libraries take that
// frame as final, but reconnect after a socket that is simply closed, which is what a shutdown or an
// operator should cause.
func (c *conn) Close(cause error) {
	publishes := len(c.publishers) > 0
	c.release()
	c.cancel()
	v, violated := errors.AsType[*violation](cause)
	switch {
	case violated:
		c.srv.countError(v.code)
		c.send(wire.Close, func(f wire.Frame) wire.Frame {
			return f.Uint32(c.nextRequestID()).Code(v.code).Text(v.reason)
		})
	case cause == frontend.ErrClosedByClient:
		c.respond(&wire.Request{Key: wire.Close, Correlation: c.closeID}, wire.OK, nil)
	case publishes: // a reset could discard confirms
		c.base.HangUp(lastConfirmsTimeout)
		return
	default:
		c.out.WaitDrained(0, lastConfirmsTimeout)
		return
	}
	c.base.HangUp(c.base.Timeouts().Close)
}

// lastConfirmsTimeout is how long a connection that ends without a last frame may take to write its
// remaining output.
const lastConfirmsTimeout = time.Second

func (c *conn) nextRequestID() uint32 {
	c.lastID++
	return uint32(c.lastID)
}
