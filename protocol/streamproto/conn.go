package streamproto

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
)

// Reasons for closing a connection.
var (
	errClientClosed     = errors.New("closed by the client")
	errRefused          = errors.New("the login or the virtual host was refused")
	errExpired          = errors.New("credential expired")
	errHandshakeTimeout = errors.New("the client did not complete the handshake in time")
	errNoResponse       = errors.New("the client did not respond to ConsumerUpdate in time")
)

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

	ctx        context.Context // cancelled when the connection closes
	goroutines sync.WaitGroup  // those of await, of deliveries and of connection attempts

	// The handshake sets these. They are constant once the connection is open.
	peer    peer
	session *broker.Session // nil before Open

	deadline  time.Time // of the handshake, or of the wait for the client to disconnect
	expires   time.Time // when the credentials expire; zero means never
	heartbeat heartbeat
	closing   bool   // the connection has released everything, and only waits for the client
	handling  bool   // a command is in progress, so events must wait
	closeID   uint32 // the correlation ID of the client's Close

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
	forced         atomic.Pointer[message.Error]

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
	c.frames.budget = &s.opt.Broker.Budgets.PartialBodies
	c.deliverVersion.Store(1)
	return c
}

// Serve implements frontend.Handler.
func (c *conn) Serve() {
	var cancel context.CancelFunc
	c.ctx, cancel = context.WithCancel(c.srv.Context())
	if c.srv.opt.ReverseDNS {
		c.base.LookUpPeer()
	}
	err := c.base.HandshakeTLS(c.srv.opt.TLSTimeout)
	c.setDeadline(c.srv.opt.HandshakeTimeout)
	for err == nil {
		err = c.handleNextFrame()
	}
	c.release()
	cancel()
	c.logClosed(err)
	c.disconnect(err)
	c.goroutines.Wait()
}

// handleNextFrame reads and handles one frame. An error closes the connection.
func (c *conn) handleNextFrame() error {
	f, err := c.readFrame()
	if err != nil {
		return err
	}
	if f.key == wire.Publish && c.session != nil {
		return c.publish(f)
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
	return c.awaitClientRead()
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

// setDeadline closes the connection after d.
func (c *conn) setDeadline(d time.Duration) {
	c.deadline = time.Now().Add(d)
	c.in.Wake()
}

// HandleWakeup implements frontend.Handler.
func (c *conn) HandleWakeup() (next time.Time, err error) {
	now := time.Now()
	switch forced := c.forced.Swap(nil); {
	case forced != nil:
		return next, forced
	case isDue(c.deadline, now):
		return next, errHandshakeTimeout
	case c.closing:
		return c.deadline, nil
	case isDue(c.expires, now):
		return next, errExpired
	}
	if isDue(c.heartbeat.next, now) {
		c.out.SendHeartbeat(wire.AppendHeartbeat)
		if c.heartbeat.check(now, c.in.TakeHeard()) {
			return next, frontend.ErrNoHeartbeat
		}
	}
	if !c.handling {
		c.runEvents()
		c.maintainHandles(now)
		next = c.handlesDue
	} else if !c.handlesDue.IsZero() {
		next = now.Add(handleCheckInterval)
	}
	updateDue, updateErr := c.checkConsumerUpdates(now)
	unreadDue, unreadErr := c.base.CheckUnreadOutput(now)
	frameDue, frameErr := c.checkPartialFrame(now)
	for _, t := range [...]time.Time{c.deadline, c.expires, c.heartbeat.next, updateDue, unreadDue, frameDue} {
		next = frontend.Earlier(next, t)
	}
	return next, cmp.Or(updateErr, unreadErr, frameErr)
}

// isDue reports whether t has come. The zero time means never.
func isDue(t, now time.Time) bool { return !t.IsZero() && !now.Before(t) }

// ForceClose implements frontend.Handler.
func (c *conn) ForceClose(err *message.Error) {
	c.forced.Store(err)
	c.in.Wake()
}

func (c *conn) closeByClient(r *wire.Request) error {
	c.closeID = r.Correlation
	return errClientClosed // disconnect responds, once the client's last frames have taken effect
}

// release frees what the connection has in the broker.
func (c *conn) release() {
	c.closing = true
	c.appendStaged()
	for _, s := range c.subscriptions {
		s.stopDelivery()
	}
	c.drainHandles()
	c.base.MarkClosed()
	for _, h := range c.handles {
		if h.close(); h.offsets.count() > 0 {
			c.goroutines.Go(h.storeRemainingOffsets)
		}
	}
	c.releaseBuffer()
	if c.session != nil {
		c.session.Close()
	}
}

// disconnect sends the last frame, if err calls for one, and closes the socket.
//
// Like RabbitMQ, the server sends Close only for a protocol violation. Client libraries take that
// frame as final, but reconnect after a socket that is simply closed, which is what a shutdown or an
// operator should cause.
func (c *conn) disconnect(err error) {
	defer c.out.Close()
	opt := &c.srv.opt
	v, violated := errors.AsType[*violation](err)
	switch {
	case violated:
		c.srv.countError(v.code)
		c.send(wire.Close, func(f wire.Frame) wire.Frame {
			return f.Uint32(c.nextRequestID()).Code(v.code).Text(v.reason)
		})
	case errors.Is(err, errClientClosed):
		c.respond(&wire.Request{Key: wire.Close, Correlation: c.closeID}, wire.OK, nil)
	case errors.Is(err, errRefused):
		c.base.DisableReset()
		c.discardInput(opt.SilentClose)
		return
	default:
		c.out.WaitDrained(0, lastConfirmsTimeout)
		return
	}
	c.base.DisableReset()
	// Closing a socket with unread data resets it, and the client could then lose the last frame.
	if c.out.WaitDrained(0, opt.CloseTimeout) && c.base.CloseWrite() {
		c.discardInput(opt.CloseTimeout)
	}
}

// lastConfirmsTimeout is how long a connection that ends without a last frame may take to write its
// remaining output.
const lastConfirmsTimeout = time.Second

// discardInput reads until the client disconnects or the timeout has passed.
func (c *conn) discardInput(timeout time.Duration) {
	c.setDeadline(timeout)
	_, _ = io.Copy(io.Discard, c.in) // the socket is closed next, whatever has ended the copy
}

func (c *conn) nextRequestID() uint32 {
	c.lastID++
	return uint32(c.lastID)
}

// logClosed logs the end of the connection, at a level that depends on the reason.
func (c *conn) logClosed(err error) {
	level, reason := slog.LevelWarn, err.Error()
	disconnected := errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || frontend.IsReset(err)
	_, forced := errors.AsType[*message.Error](err)
	switch {
	case disconnected && c.peer.user == nil: // most likely a health check of the port
		level = slog.LevelDebug
	case disconnected:
		reason = "client unexpectedly closed TCP connection"
	case forced, errors.Is(err, errClientClosed), errors.Is(err, errRefused):
		level = slog.LevelInfo
	}
	c.log.Log(context.Background(), level, "closing stream connection", "reason", reason)
}

// heartbeat times heartbeats and detects a dead client. Like RabbitMQ, it checks the connection twice
// per interval, and gives up after two intervals of silence.
type heartbeat struct {
	interval time.Duration
	next     time.Time // of the next check; zero if heartbeats are disabled
	missed   int       // consecutive checks during which nothing was received
}

// check performs a check that is due, and returns true if the client is dead.
func (h *heartbeat) check(now time.Time, heard bool) (dead bool) {
	h.next = now.Add(h.interval / 2)
	if h.missed++; heard {
		h.missed = 0
	}
	return h.missed >= 4
}
