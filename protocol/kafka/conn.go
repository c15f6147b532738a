package kafka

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
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/message"
)

// Reasons for closing a connection.
var (
	errRefused          = errors.New("the login or the virtual host was refused")
	errExpired          = errors.New("credential expired")
	errHandshakeTimeout = errors.New("the client did not log in in time")
	errIdle             = errors.New("the connection was idle")
)

// conn is one connection, and implements frontend.Handler. Only the reader goroutine uses in, out and
// the fields that are marked as its own. The others belong to the current handler, unless they are
// constant, atomic or guarded by a mutex.
type conn struct {
	srv  *Server
	base *frontend.Conn
	in   *frontend.Socket
	out  *frontend.Writer
	log  *slog.Logger
	ctx  context.Context // cancelled when the connection closes

	login   login
	session *broker.Session // nil before the login, and constant afterwards
	vhost   string          // constant after the login

	clientID   string // of the current request
	caughtUp   bool   // the current request has waited for the cluster's metadata
	catchUpErr error  // why that wait has failed
	warned     bool   // see warnOnce

	partitions  partitionCache
	rotateFetch bool // the last Fetch has had to leave out partitions
	pipeline    pipeline

	// The reader's own fields.
	refusals refusals
	requests requestReader
	handlers sync.WaitGroup // the goroutines of await
	open     bool           // the reader has seen the login succeed
	deadline time.Time      // of the login, or of the wait for the client to disconnect
	expires  time.Time      // when the credentials expire; zero means never
	idle     idleCheck

	blocked atomic.Bool // an alarm blocks the connection's publishes
	forced  atomic.Pointer[message.Error]

	mu     sync.Mutex // guards client for Describe
	client clientInfo
}

// clientInfo is what a client has said about itself.
type clientInfo struct{ id, software, version string }

// maxClientText limits each field of a clientInfo.
const maxClientText = 255

func newConn(s *Server, base *frontend.Conn) *conn {
	c := &conn{srv: s, base: base, in: base.Socket(), out: base.Writer(),
		log: s.opt.Logger.With("domain", "connection", "connection", base.Name())}
	c.pipeline.answered, c.pipeline.budget = make(chan struct{}, 1), &s.opt.Broker.Budgets.Unconfirmed
	c.requests.budget = &s.opt.Broker.Budgets.PartialBodies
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
		var request []byte
		if request, err = c.readRequest(); err == nil {
			err = c.handleRequest(request)
			c.idle.active = true
		}
		if err == nil {
			err = c.awaitClientRead()
		}
	}
	cancel()
	c.handlers.Wait()
	c.base.MarkClosed()
	c.releaseBuffer()
	c.pipeline.finish()
	c.release()
	c.logClosed(err)
	c.disconnect(err)
}

// release frees what the connection has in the broker.
func (c *conn) release() {
	c.partitions.close()
	if c.session != nil {
		c.session.Close()
	}
}

// lastResponsesTimeout is how long a closing connection may take to write its remaining output.
const lastResponsesTimeout = time.Second

// disconnect closes the socket. The protocol has no way to tell the client why.
func (c *conn) disconnect(err error) {
	defer c.out.Close()
	switch {
	case errors.Is(err, errRefused):
		c.setDeadline(c.srv.opt.SilentClose)
	case c.out.WaitDrained(0, lastResponsesTimeout) && c.pipeline.used && c.base.CloseWrite():
		// Closing a socket with unread requests would reset it, and could discard the acknowledgements.
		c.setDeadline(lastResponsesTimeout)
	default:
		return
	}
	c.base.DisableReset()
	_, _ = io.Copy(io.Discard, c.in) // the socket is closed next, whatever has ended the copy
}

// setDeadline closes the connection after d.
func (c *conn) setDeadline(d time.Duration) {
	c.deadline = time.Now().Add(d)
	c.in.Wake()
}

// HandleWakeup implements frontend.Handler. A handler may be running.
func (c *conn) HandleWakeup() (next time.Time, err error) {
	now := time.Now()
	switch forced := c.forced.Swap(nil); {
	case forced != nil:
		return next, forced
	case isDue(c.deadline, now):
		return next, errHandshakeTimeout
	case isDue(c.expires, now):
		return next, errExpired
	}
	idleDue, idleErr := c.idle.check(now, c.srv.opt.IdleTimeout)
	unreadDue, unreadErr := c.base.CheckUnreadOutput(now)
	requestDue, requestErr := c.checkPartialRequest(now)
	for _, t := range [...]time.Time{c.deadline, c.expires, idleDue, unreadDue, requestDue} {
		next = frontend.Earlier(next, t)
	}
	return next, cmp.Or(c.pipeline.failed(), idleErr, unreadErr, requestErr)
}

// isDue reports whether t has come. The zero time means never.
func isDue(t, now time.Time) bool { return !t.IsZero() && !now.Before(t) }

// idleCheck detects an idle connection without reading the clock for each request.
type idleCheck struct {
	active bool // since the last check, a request was completed or the server kept the client waiting
	since  time.Time
}

// check returns errIdle after timeout without activity, and otherwise when to check again.
func (i *idleCheck) check(now time.Time, timeout time.Duration) (next time.Time, err error) {
	if i.active || i.since.IsZero() {
		*i = idleCheck{since: now}
	}
	if now.Sub(i.since) >= timeout {
		return next, errIdle
	}
	return frontend.Earlier(i.since.Add(timeout), now.Add(timeout/8)), nil
}

// ForceClose implements frontend.Handler.
func (c *conn) ForceClose(err *message.Error) {
	c.forced.Store(err)
	c.in.Wake()
}

// noteClientID records the client ID of a request.
func (c *conn) noteClientID(id []byte) {
	if id = id[:min(len(id), maxClientText)]; string(id) != c.clientID {
		c.clientID = string(id)
		c.mu.Lock()
		c.client.id = truncate(c.clientID, maxClientText)
		c.mu.Unlock()
	}
}

// clientHost returns the client's IP address, or "" if the transport has none.
func (c *conn) clientHost() string {
	address, _, _ := strings.Cut(c.base.Name(), " ")
	ip, _, _ := net.SplitHostPort(address)
	return ip
}

// Describe implements frontend.Handler. The client ID serves as the connection's name.
func (c *conn) Describe(v *frontend.ConnectionView) {
	c.mu.Lock()
	client := c.client
	c.mu.Unlock()
	v.Mechanism = c.login.mechanism
	for _, p := range [...][2]string{
		{"connection_name", client.id}, {"client_id", client.id}, {"product", client.software}, {"version", client.version},
	} {
		if p[1] != "" {
			v.Properties = append(v.Properties, message.Field{Name: p[0], Value: p[1]})
		}
	}
	if c.blocked.Load() {
		v.State = "blocked"
	}
}

// CancelConsumer implements frontend.Handler. It concerns only the consumers of channels.
func (c *conn) CancelConsumer(uint16, string, string) bool { return false }

// warnOnce logs the first refusal of the connection. Clients retry, and would otherwise fill the log.
func (c *conn) warnOnce(event string, attrs ...any) {
	if !c.warned {
		c.warned = true
		c.log.Warn("Kafka "+event+"; further refusals on this connection are not logged",
			append(attrs, "client_id", c.clientID)...)
	}
}

// logClosed logs the end of the connection, at a level that depends on the reason. The protocol has no
// closing handshake, so a closed socket is the normal end.
func (c *conn) logClosed(err error) {
	level, reason := slog.LevelWarn, err.Error()
	disconnected := errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) || frontend.IsReset(err)
	_, forced := errors.AsType[*message.Error](err)
	switch {
	case disconnected && c.session == nil: // most likely a health check of the port
		level = slog.LevelDebug
	case disconnected:
		level, reason = slog.LevelInfo, "closed by the client"
	case forced, errors.Is(err, errRefused), errors.Is(err, errIdle):
		level = slog.LevelInfo
	}
	c.log.Log(context.Background(), level, "closing Kafka connection", "reason", reason)
}
