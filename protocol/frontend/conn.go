package frontend

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/internal/locality"
	"github.com/leveretmq/leveret/internal/nonblock"
)

// Handler is the protocol's side of one connection.
type Handler interface {
	// Serve runs on the connection's reader goroutine, after the TLS handshake. It handles the client's frames until
	// the connection must close, and returns the cause. That includes any error of a read or a stall.
	Serve() (cause error)
	// Close follows Serve. It commits what has been read, releases the consumers, publishers and session, and encodes
	// the cause for the client. The socket is then closed, and unwritten output is lost unless Close has called
	// Conn.HangUp.
	Close(cause error)
	// HandleWakeup does the protocol's own work that no frame causes, such as requests from other goroutines. It runs
	// on the reader, inside a read or a stall, after Socket.Wake or when the time next has come. The zero time means
	// only when woken. An error is returned by the read or the stall.
	HandleWakeup(now time.Time) (next time.Time, err error)

	// The following methods are called by other goroutines.

	// Describe fills in the fields of v that only the protocol knows: the mechanism, the client
	// properties, the negotiated limits, the number of channels, and a State other than "running".
	// Like the two methods below, it is called only after Conn.MarkOpen.
	Describe(v *ConnectionView)
	// Channels describes all publishers and consumers, in views that refer to v as their connection. A protocol
	// without channels returns one view with the Number 0.
	Channels(v *ConnectionView) []*ChannelView
	// CancelConsumer asks the reader to cancel a consumer, and reports whether it exists.
	CancelConsumer(channel uint16, tag, reason string) bool
}

// CloseHandshaker is a Handler that closes as RabbitMQ does for AMQP 0-9-1: it keeps reading frames until the client
// has confirmed the close.
type CloseHandshaker interface {
	// StartClose gets the cause from a check, possibly in the middle of a frame. It either calls Conn.BeginClose and
	// returns nil, or returns the error for the read.
	StartClose(cause error) error
	// LogClosed replaces the closing log line, because Serve does not return the cause of a close handshake.
	LogClosed(cause error)
}

// Conn is the protocol-independent part of a client connection. The Acceptor creates it and passes
// it to Options.NewHandler. Only the reader may call its methods, except for Name, Socket, Writer,
// LocalAddr, IsTLS and those that say otherwise.
type Conn struct {
	acceptor *Acceptor
	handler  Handler
	nc       net.Conn
	in       *Socket
	out      *Writer
	name     string
	since    time.Time // when the connection was accepted
	unread   []byte    // see TakeUnread
	clientID string    // see SetClientID
	label    string    // see SetClientName
	version  string    // see SetVersion

	lifecycle
	session   *broker.Session // nil before OpenSession
	heartbeat heartbeat
	read      Progress // of the output
	partial   partialBodies
	rechecks  rechecks
	requeues  requeueRequests

	delayedAcks delayedAcks

	interruption atomic.Pointer[fault.Hit] // see Interrupt

	// Other goroutines may read the next three once listed is true, because they no longer change.
	user, vhost string
	peerHost    string
	listed      atomic.Bool // between MarkOpen and MarkClosed
}

func (a *Acceptor) newConn(nc net.Conn) *Conn {
	c := &Conn{
		acceptor: a, nc: nc, in: newSocket(nc, &a.wakes), since: time.Now(),
		name: nc.RemoteAddr().String() + " -> " + nc.LocalAddr().String(),
	}
	c.out = newWriter(nc, &a.segments, &a.opt.Broker.Budgets.Output, nonblock.NewWriter(nc).Write)
	c.in.flush, c.in.onInput = c.beforeRead, c.afterRead
	c.handler = a.opt.NewHandler(c)
	c.in.onWakeup = c.wakeup
	return c
}

// Name returns the connection's name, which is "client address -> server address" as in RabbitMQ.
func (c *Conn) Name() string { return c.name }

// Socket returns the read side of the connection.
func (c *Conn) Socket() *Socket { return c.in }

// Writer returns the write side of the connection.
func (c *Conn) Writer() *Writer { return c.out }

// LocalAddr returns the address to which the client has connected.
func (c *Conn) LocalAddr() net.Addr { return c.nc.LocalAddr() }

// IsTLS reports whether the connection uses TLS.
func (c *Conn) IsTLS() bool {
	_, secure := c.nc.(*tls.Conn)
	return secure
}

// place returns where the client's address is. Connections other than TCP, such as pipes in tests, count as local.
func (c *Conn) place() locality.Place {
	if a, ok := c.nc.RemoteAddr().(*net.TCPAddr); ok {
		return locality.OfAddress(a.AddrPort().Addr())
	}
	return locality.Place{IsLocal: true}
}

// reverseDNSTimeout limits how long a slow name server can delay a new connection.
const reverseDNSTimeout = 2 * time.Second

// lookUpPeer finds the client's host name by reverse DNS, for ConnectionView.PeerHost.
func (c *Conn) lookUpPeer() {
	a, ok := c.nc.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(c.acceptor.ctx, reverseDNSTimeout)
	defer cancel()
	if names, _ := net.DefaultResolver.LookupAddr(ctx, a.IP.String()); len(names) > 0 { // else the address is shown
		c.peerHost = strings.TrimSuffix(names[0], ".")
	}
}

// SetClientID sets the MQTT client ID that the login and the session's permission checks use. The reader calls it
// before the login.
func (c *Conn) SetClientID(id string) { c.clientID = id }

// SetClientName sets the name that the client has given its connection. The reader calls it before OpenSession.
func (c *Conn) SetClientName(name string) { c.label = name }

// SetVersion sets the version of the protocol that the client uses, such as "5-0". Listings and events append it to
// Options.Protocol. The reader calls it before OpenSession.
func (c *Conn) SetVersion(version string) { c.version = version }

// versionedProtocol returns the protocol with the version from SetVersion, or "" if there is none.
func (c *Conn) versionedProtocol() string {
	if c.version == "" {
		return ""
	}
	return c.acceptor.opt.Protocol + " " + c.version
}

// SetLoginVHost sets the virtual host that the client has selected before its login. It appears in the log, and the
// HTTP backend gets it together with a client ID.
func (c *Conn) SetLoginVHost(vhost string) { c.vhost = vhost }

var errCrossSiteCertificate = errors.New("the client certificate is not accepted")

func (c *Conn) login(attempt broker.LoginAttempt) (*broker.User, error) {
	if c.session == nil {
		c.user = attempt.User // for the log, if the login fails
	}
	if end := c.handshakeEnd.Swap(nil); end != nil { // time spent in a backend does not count against the client
		defer func(left time.Duration) {
			c.handshakeEnd.Store(new(time.Now().Add(left)))
			c.in.interrupt()
		}(time.Until(*end))
	}
	var page pageTrust
	from := c.place()
	if c.IsWebSocket() {
		page, from = c.in.ws.page, c.in.ws.from
	}
	if attempt.Preauthenticated && page.crossSite {
		return nil, page.explain(errCrossSiteCertificate)
	}
	attempt.Loopback, attempt.Public = from.IsLocal, from.IsPublic
	if c.clientID != "" {
		attempt.ClientID, attempt.VHost = c.clientID, c.vhost
	}
	user, err := c.acceptor.opt.Broker.Auth.Login(c.acceptor.ctx, attempt)
	if err != nil && page.foreign != "" && (c.place().IsLocal || page.crossSite) {
		err = page.explain(err)
	} else if from.Why != "" && (errors.Is(err, broker.ErrLoopback) || errors.Is(err, broker.ErrPublicGuest)) {
		err = fmt.Errorf("%w (%s)", err, from.Why)
	}
	return user, err
}

// OpenSession opens the connection's session in a virtual host. The broker checks the user's access
// and the connection limits, and later closes the connection if, for example, the virtual host is
// deleted. The caller must close the session.
func (c *Conn) OpenSession(user *broker.User, vhost string) (*broker.Session, error) {
	c.user, c.vhost = user.Name(), vhost
	session, err := c.acceptor.opt.Broker.OpenSession(broker.SessionOptions{
		User: user, VHost: vhost, Name: c.name, Context: c.acceptor.ctx, Close: c.forceClose,
		ClientID: c.clientID, ClientName: c.label, Protocol: c.versionedProtocol(), AccessChanged: c.Recheck,
	})
	c.session = session
	return session, err
}

// MarkOpen ends the handshake and lists the connection in the Registry. It is called once, after OpenSession. From
// then on, the state that Handler.Describe reads must be constant or synchronized.
func (c *Conn) MarkOpen() {
	c.opened = true
	c.handshakeEnd.Store(nil)
	c.in.Wake() // for checkExpiry
	c.listed.Store(true)
	c.in.quiesce.start()
	c.acceptor.counters.opened.Add(1)
}

// MarkClosed removes the connection from the Registry's lists and adds its traffic to the totals.
// Call it before the client can notice the close, so that a client that sees its connection closed
// no longer finds it listed. Further calls have no effect.
func (c *Conn) MarkClosed() {
	t := &c.acceptor.closedTraffic
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.listed.Swap(false) {
		c.acceptor.counters.closed.Add(1)
		n := c.traffic()
		n.Pending = 0 // it will not be written
		addTraffic(t.byVHost, c.vhost, n)
	}
}

// CountChannelOpened counts a new channel in the churn statistics.
func (c *Conn) CountChannelOpened() { c.acceptor.counters.channelsOpened.Add(1) }

// CountChannelClosed counts a closed channel in the churn statistics.
func (c *Conn) CountChannelClosed() { c.acceptor.counters.channelsClosed.Add(1) }

// DisableReset makes closing the socket an orderly TCP shutdown. Otherwise the listener's linger
// option may turn it into a reset (see server.Sockets), and the client could lose the last output.
func (c *Conn) DisableReset() {
	if tcp, ok := belowTLS(c.nc).(interface{ SetLinger(sec int) error }); ok {
		_ = tcp.SetLinger(-1) // an error means that the socket is already closed
	}
}

// closeWrite closes the server's side of the socket. It returns false if the transport cannot be
// half-closed. TCP, TLS and Unix sockets can. TLS waits at most timeout for space for its close_notify alert.
func (c *Conn) closeWrite(timeout time.Duration) bool {
	half, ok := c.nc.(interface{ CloseWrite() error })
	if ok {
		_ = half.CloseWrite() // the next read reports a failed socket
	}
	if c.in.secure.hasUnsent() { // no output follows that would send the alert
		c.nc.SetWriteDeadline(time.Now().Add(timeout))
		_ = c.in.secure.send()
	}
	return ok
}

// traffic returns what the connection has transferred.
func (c *Conn) traffic() WireCounts {
	n := c.out.counts()
	n.Received, n.Reads = c.in.received.bytes.Load(), c.in.received.reads.Load()
	return n
}

// view describes a connection that has been listed. Any goroutine may call it.
func (c *Conn) view() *ConnectionView {
	v := &ConnectionView{
		Name: c.name, Protocol: cmp.Or(c.versionedProtocol(), c.acceptor.opt.Protocol),
		User: c.user, VHost: c.vhost, State: "running",
		Peer: c.nc.RemoteAddr(), Local: c.nc.LocalAddr(), Since: c.since, Wire: c.traffic(), PeerHost: c.peerHost,
	}
	if t, ok := c.nc.(interface{ ConnectionState() tls.ConnectionState }); ok {
		state := t.ConnectionState()
		v.TLS = &state
	}
	c.handler.Describe(v)
	return v
}

// HasCertificate reports whether the client has presented a TLS certificate.
func (c *Conn) HasCertificate() bool { return c.certificate() != nil }

// CertificateName returns the part of the client's certificate that n selects. It returns false if the client has no
// certificate, or the certificate has no such part.
func (c *Conn) CertificateName(n CertificateName) (string, bool) {
	cert := c.certificate()
	if cert == nil {
		return "", false
	}
	name, err := n.of(cert)
	return name, err == nil
}
