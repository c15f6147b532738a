package frontend

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/fault"
	"github.com/leveretmq/leveret/internal/nonblock"
	"github.com/leveretmq/leveret/message"
)

// Handler is the protocol's side of one connection.
type Handler interface {
	// Serve is the connection's reader goroutine. It handles the client's frames until the
	// connection ends, and releases the consumers, publishers and session before it returns. The
	// Acceptor then calls Conn.MarkClosed and Writer.Close, if Serve has not.
	Serve()
	// HandleWakeup does the reader's work that no frame causes, such as timeouts and requests from
	// other goroutines. It runs on the reader, inside Socket.Read, after Socket.Wake or when the time
	// next has come. The zero time means only when woken. An error is returned by the read.
	HandleWakeup() (next time.Time, err error)

	// The following methods are called by other goroutines.

	// ForceClose asks the reader to close the connection with err. It must not block.
	ForceClose(err *message.Error)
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

// Conn is the protocol-independent part of a client connection. The Acceptor creates it and passes
// it to Options.NewHandler. Only the reader may call its methods, except for Name, Socket, Writer,
// LocalAddr, IsTLS, Interrupt and IsInterrupted.
type Conn struct {
	acceptor *Acceptor
	handler  Handler
	nc       net.Conn
	in       *Socket
	out      *Writer
	name     string
	since    time.Time // when the connection was accepted
	read     ReadProgress
	unread   []byte // see TakeUnread
	clientID string // see SetClientID
	version  string // see SetVersion

	ackedAtWrites uint64 // Writer.writes when SkipDelayedAck last took effect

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
	c.in.flush = c.out.Flush
	c.handler = a.opt.NewHandler(c)
	c.in.onWakeup = c.handler.HandleWakeup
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

// isLoopback reports whether the client is on this machine. Connections other than TCP, such as
// pipes in tests, count as loopback.
func (c *Conn) isLoopback() bool {
	a, ok := c.nc.RemoteAddr().(*net.TCPAddr)
	return !ok || a.IP.IsLoopback()
}

// reverseDNSTimeout limits how long a slow name server can delay a new connection.
const reverseDNSTimeout = 2 * time.Second

// LookUpPeer finds the client's host name by reverse DNS, for ConnectionView.PeerHost. The reader
// must call it before MarkOpen.
func (c *Conn) LookUpPeer() {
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

// SetLoginVHost sets the virtual host that an MQTT client has selected, which the HTTP backend gets with the login.
// The reader calls it before the login.
func (c *Conn) SetLoginVHost(vhost string) { c.vhost = vhost }

var errCrossSiteCertificate = errors.New("the client certificate is not accepted")

func (c *Conn) login(attempt broker.LoginAttempt) (*broker.User, error) {
	var page pageTrust
	if c.IsWebSocket() {
		page = c.in.ws.page
	}
	if attempt.Preauthenticated && page.crossSite {
		return nil, page.explain(errCrossSiteCertificate)
	}
	attempt.Loopback = c.isLoopback() && page.foreign == ""
	if c.clientID != "" {
		attempt.ClientID, attempt.VHost = c.clientID, c.vhost
	}
	user, err := c.acceptor.opt.Broker.Auth.Login(c.acceptor.ctx, attempt)
	if err != nil && page.foreign != "" && (c.isLoopback() || page.crossSite) {
		err = page.explain(err)
	}
	return user, err
}

// OpenSession opens the connection's session in a virtual host. The broker checks the user's access
// and the connection limits, and later calls Handler.ForceClose if, for example, the virtual host is
// deleted. The caller must close the session.
func (c *Conn) OpenSession(user *broker.User, vhost string) (*broker.Session, error) {
	session, err := c.acceptor.opt.Broker.OpenSession(broker.SessionOptions{
		User: user, VHost: vhost, Name: c.name, Context: c.acceptor.ctx, Close: c.handler.ForceClose,
		ClientID: c.clientID, Protocol: c.versionedProtocol(),
	})
	if err == nil {
		c.user, c.vhost = user.Name(), vhost
	}
	return session, err
}

// MarkOpen lists the connection in the Registry. It is called once, after OpenSession. From then on,
// the state that Handler.Describe reads must be constant or synchronized.
func (c *Conn) MarkOpen() {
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

// CloseWrite closes the server's side of the socket. It returns false if the transport cannot be
// half-closed. TCP, TLS and Unix sockets can.
func (c *Conn) CloseWrite() bool {
	half, ok := c.nc.(interface{ CloseWrite() error })
	if ok {
		_ = half.CloseWrite() // the next read reports a failed socket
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

// SkipDelayedAck is called after a read to which the server will not respond. After the server has written, its kernel
// expects a response and delays the TCP acknowledgement for 40 ms. A client that uses Nagle's algorithm would hold back
// its next frame for that long. The call makes a system call only if there has been output since the last one.
func (c *Conn) SkipDelayedAck() {
	if n := c.out.counts(); n.Pending == 0 && n.Writes != c.ackedAtWrites {
		c.ackedAtWrites = n.Writes
		c.in.sendAck()
	}
}

// HandOver passes the socket to the acceptor of another protocol that shares the port. unread is what the reader has
// received but not handled, and must not change afterwards. The connection must not have written anything. Its reader
// must return from Handler.Serve without using the socket again.
func (c *Conn) HandOver(to *Acceptor, unread []byte) {
	c.in.suspendWakeups() // permanently, because the read deadline now belongs to the next reader
	c.out.disown()
	next := to.newConn(c.nc)
	next.since, next.peerHost, next.unread = c.since, c.peerHost, unread
	next.in.received.bytes.Store(c.in.received.bytes.Load())
	next.in.received.reads.Store(c.in.received.reads.Load())
	to.serve(next)
}

// TakeUnread returns the data that arrived before HandOver, once.
func (c *Conn) TakeUnread() (unread []byte) {
	unread, c.unread = c.unread, nil
	return unread
}

// Accepted returns when the client connected.
func (c *Conn) Accepted() time.Time { return c.since }
