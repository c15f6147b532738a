package frontend

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
)

// Timeouts limits how long a connection waits for its client. A zero field selects the default, and a negative one
// means no wait.
type Timeouts struct {
	TLS          time.Duration // for the TLS handshake; 5 s
	Handshake    time.Duration // from then until MarkOpen, without the time spent in a login; 10 s
	RefusedLogin time.Duration // the delay that slows down password guessing; 3 s
	Close        time.Duration // for a client to read its last frames and disconnect; 5 s
	// Abandoned is how long a stalled reader keeps the frames of a client that has closed its socket. The limit keeps
	// clients in a restart loop from using up the node's file descriptors. The default is a minute.
	Abandoned time.Duration
	// Body is the time in which a partly received message must advance by 256 KiB while memory is scarce. The default
	// is a minute.
	Body time.Duration
}

// The defaults of Timeouts.TLS and Timeouts.Handshake.
const (
	DefaultTLSTimeout       = 5 * time.Second
	DefaultHandshakeTimeout = 10 * time.Second
)

func (t *Timeouts) setDefaults() {
	t.TLS, t.Handshake = cmp.Or(t.TLS, DefaultTLSTimeout), cmp.Or(t.Handshake, DefaultHandshakeTimeout)
	t.RefusedLogin, t.Close = cmp.Or(t.RefusedLogin, 3*time.Second), cmp.Or(t.Close, 5*time.Second)
	t.Abandoned, t.Body = cmp.Or(t.Abandoned, time.Minute), cmp.Or(t.Body, time.Minute)
}

// Routine is a cause for closing a connection that the log does not show as a warning.
type Routine string

// Error implements error.
func (r Routine) Error() string { return string(r) }

// Causes that Handler.Serve returns.
const (
	ErrClosedByClient = Routine("closed by the client")                      // with the protocol's closing frame
	ErrRefused        = Routine("the login or the virtual host was refused") // and the protocol has logged why
	errHandedOver     = Routine("handed over to another protocol")
)

// Forced is the cause when an operator, the broker or Shutdown closes a connection.
type Forced struct{ Reply *message.Error }

// Error implements error.
func (f Forced) Error() string { return f.Reply.Error() }

// Unwrap returns the reply.
func (f Forced) Unwrap() error { return f.Reply }

// IsDisconnect reports whether err means that the client has closed or reset its socket.
func IsDisconnect(err error) bool {
	return isEOF(err) || IsReset(err) || errors.Is(err, net.ErrClosed) // the Writer has closed a failed socket
}

func isEOF(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) }

// lifecycle is the stage of a Conn. The reader owns the fields that are not atomic.
type lifecycle struct {
	opened    bool             // since MarkOpen
	closing   bool             // since Handler.Serve returned, or BeginClose
	abandoned bool             // see Abandon
	deferring bool             // a Deferred has frames, for which a synchronous client waits without heartbeats
	cause     error            // what Handler.Serve returned
	deadline  time.Time        // of a closing or abandoned connection
	goneAt    time.Time        // when a stall first found that the client has closed its socket
	wakeups   uint32           // how often wakeup has begun
	helpers   sync.WaitGroup   // the goroutines of Go
	backend   *backendRequests // nil until backendContext is called

	// A login may run on a helper goroutine.
	handshakeEnd atomic.Pointer[time.Time] // nil during a login, and once the connection is open
	refused      atomic.Bool               // see RefuseLogin

	failure atomic.Pointer[error] // see Fail
}

// run is the reader goroutine.
func (c *Conn) run() {
	if err := c.begin(); err != nil {
		c.logClosed(err)
		return
	}
	if c.cause = c.handler.Serve(); c.cause == errHandedOver {
		return
	}
	c.BeginClose(c.Timeouts().Close)
	c.logClosed(c.cause)
	if isEOF(c.cause) || c.refused.Load() {
		c.DisableReset() // the client may still read
	}
	if c.handler.Close(c.cause); c.backend != nil {
		c.backend.cancel()
	}
	c.CountPartial(-c.partial.bytes)
	if c.owesDelay() {
		c.Drain(c.Timeouts().RefusedLogin)
	}
}

// begin does what precedes the protocol's first frame.
func (c *Conn) begin() error {
	defer c.in.interrupt()            // sets the read deadline
	if c.handshakeEnd.Load() != nil { // after HandOver
		return nil
	}
	if c.acceptor.opt.ReverseDNS {
		c.lookUpPeer()
	}
	err := c.handshakeTLS(c.Timeouts().TLS)
	c.handshakeEnd.Store(new(time.Now().Add(c.Timeouts().Handshake)))
	return err
}

// Timeouts returns Options.Timeouts with the defaults filled in.
func (c *Conn) Timeouts() Timeouts { return c.acceptor.opt.Timeouts }

// HandOver passes the socket to the acceptor of another protocol that shares the port. unread is what the reader has
// received but not handled, and must not change afterwards. The connection must not have written anything.
// Handler.Serve must return the result, and Handler.Close is then not called.
func (c *Conn) HandOver(to *Acceptor, unread []byte) error {
	c.in.suspendWakeups() // permanently, because the read deadline now belongs to the next reader
	c.out.disown()
	next := to.newConn(c.nc)
	next.since, next.peerHost, next.unread = c.since, c.peerHost, unread
	next.handshakeEnd.Store(c.handshakeEnd.Load())
	next.in.received.bytes.Store(c.in.received.bytes.Load())
	next.in.received.reads.Store(c.in.received.reads.Load())
	to.serve(next)
	return errHandedOver
}

// TakeUnread returns the data that arrived before HandOver, once.
func (c *Conn) TakeUnread() (unread []byte) {
	unread, c.unread = c.unread, nil
	return unread
}

// RefuseLogin applies Timeouts.RefusedLogin once: now, or at the close with Options.RefusesImmediately. The
// Authenticator calls it for wrong credentials, and a protocol for its other refusals.
func (c *Conn) RefuseLogin() {
	if c.refused.Swap(true) || c.acceptor.opt.RefusesImmediately {
		return
	}
	c.out.Flush()
	clocks.Sleep(c.Timeouts().RefusedLogin, c.acceptor.ctx.Done())
}

// owesDelay reports whether the socket must stay open because of a refused login.
func (c *Conn) owesDelay() bool { return c.refused.Load() && c.acceptor.opt.RefusesImmediately }

// Renew replaces the session's secret, which may change when the connection expires. It may block, and a helper
// goroutine may call it.
func (c *Conn) Renew(ctx context.Context, secret string) error {
	defer c.in.Wake()
	return c.session.Renew(ctx, secret)
}

// Fail makes the reader close the connection. The first cause counts. Any goroutine may call it, with any lock held.
func (c *Conn) Fail(cause error) {
	c.failure.CompareAndSwap(nil, &cause)
	c.in.Wake()
}

// Failure returns the cause of the first Fail, or nil.
func (c *Conn) Failure() error {
	if cause := c.failure.Load(); cause != nil {
		return *cause
	}
	return nil
}

func (c *Conn) forceClose(reply *message.Error) { c.Fail(Forced{reply}) }

// BeginClose ends the checks and the calls of Handler.HandleWakeup. Reads and stalls return ErrTimeout after timeout.
func (c *Conn) BeginClose(timeout time.Duration) {
	c.closing, c.heartbeat, c.deadline = true, heartbeat{}, time.Now().Add(timeout)
	c.in.Wake()
}

// HangUp is the orderly end of a connection. It writes the pending output, closes the server's side of the socket and
// drains the client's side, waiting at most timeout for each. It does not wait for a client that has timed out.
func (c *Conn) HangUp(timeout time.Duration) {
	if c.owesDelay() || c.cause == ErrHandshakeTimeout || c.cause == errStalledOutput {
		return
	}
	c.MarkClosed()
	c.closeWebSocket()
	c.DisableReset()
	if c.out.WaitDrained(0, timeout) && c.closeWrite(timeout) {
		c.Drain(timeout)
	}
}

// maxAnonymousDrainBytes limits how much Drain reads from a client that has not logged in.
const maxAnonymousDrainBytes = 64 << 20

// Drain discards the client's data until it disconnects or the timeout has passed. Closing a socket with unread data
// would reset it, and the client could lose the server's last frames.
func (c *Conn) Drain(timeout time.Duration) {
	c.MarkClosed()
	c.BeginClose(timeout)
	var in io.Reader = c.in
	if !c.opened {
		in = io.LimitReader(in, maxAnonymousDrainBytes)
	}
	_, _ = io.Copy(io.Discard, in) // the socket is closed next, whatever has ended the copy
}

// Log logs an event with the connection's name and, as far as they are known, its client ID, user and virtual host.
// err may be nil. Other goroutines may call it once the connection is open.
func (c *Conn) Log(level slog.Level, event string, err error, attrs ...any) {
	logger := c.acceptor.opt.Logger.With("domain", "connection") // selects log.connection.level
	if !logger.Enabled(context.Background(), level) {
		return
	}
	all := append([]any{"connection", c.name}, attrs...)
	for _, a := range [...][2]string{{"client_id", c.clientID}, {"user", c.user}, {"vhost", c.vhost}} {
		if a[1] != "" {
			all = append(all, a[0], broker.EscapeForLog(a[1]))
		}
	}
	if err != nil {
		all = append(all, "err", broker.EscapeErrorForLog(err.Error()))
		if cause := errors.Unwrap(err); cause != nil && !strings.Contains(err.Error(), cause.Error()) {
			all = append(all, "cause", broker.EscapeErrorForLog(cause.Error()))
		}
	}
	logger.Log(context.Background(), level, event, all...)
}

var errUnexpectedClose = errors.New("client unexpectedly closed TCP connection") // RabbitMQ's text

// logClosed logs the end of the connection, at a level that depends on the cause.
func (c *Conn) logClosed(cause error) {
	if own, ok := c.handler.(CloseHandshaker); ok {
		own.LogClosed(cause)
		return
	}
	opt, level := &c.acceptor.opt, slog.LevelWarn
	switch gone := IsDisconnect(cause) && !c.refused.Load(); { // a login can fail because its backend disconnects
	case gone && c.user == "": // most likely a health check of the port
		level = slog.LevelDebug
	case gone && opt.CloseIsOptional, cause == ErrClosedByClient:
		level, cause = slog.LevelInfo, nil
	case gone:
		cause = errUnexpectedClose
	case errors.As(cause, new(Routine)), errors.As(cause, new(Forced)):
		level = slog.LevelInfo
	}
	c.Log(level, "closing "+opt.LogName+" connection", cause)
}
