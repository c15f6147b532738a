package transport

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

// HTTP returns the listener for HTTP connections from other nodes. Each connection is a *Conn, so
// http.Server.ConnContext can identify the caller. After the listener is closed, the next call
// returns a new one.
func (t *Transport) HTTP() net.Listener { return t.http.listen() }

// Gossip is like HTTP, but for gossip streams.
func (t *Transport) Gossip() net.Listener { return t.gossip.listen() }

// DialHTTP implements http.Transport.DialContext and returns a *Conn. TLS is
// handled below HTTP, so URLs use the http scheme.
func (t *Transport) DialHTTP(ctx context.Context, _, address string) (net.Conn, error) {
	return t.dialFor(ctx, address, ForHTTP)
}

// DialGossip opens a connection to the Gossip listener of another node.
func (t *Transport) DialGossip(ctx context.Context, address string) (net.Conn, error) {
	return t.dialFor(ctx, address, ForGossip)
}

// dialFor connects to address. If the address belongs to a peer, the connection may be relayed.
func (t *Transport) dialFor(ctx context.Context, address string, purpose Purpose) (net.Conn, error) {
	var c *Conn
	var err error
	if peer := t.peerAt(address); peer != nil {
		c, err = peer.dialPeer(ctx, address, purpose, false)
	} else {
		c, err = t.dial(ctx, address, purpose)
	}
	if err != nil {
		t.logPeerHostMismatch(address, err)
		return nil, err // not a nil *Conn in a non-nil interface
	}
	return c, nil
}

// connDispatcher passes incoming connections of one purpose to the current listener.
type connDispatcher struct {
	addr net.Addr

	mu      sync.Mutex // guards the following
	current *listener
	closed  bool // the Transport is closed
}

// listen returns the current listener, replacing it if its user has closed it. After close it
// returns a closed listener.
func (h *connDispatcher) listen() *listener {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.current == nil || !h.closed && h.current.isClosed() {
		h.current = &listener{addr: h.addr, conns: make(chan net.Conn), closed: make(chan struct{})}
	}
	if h.closed {
		h.current.Close()
	}
	return h.current
}

func (h *connDispatcher) close() {
	h.mu.Lock()
	h.closed = true
	h.mu.Unlock()
	h.listen()
}

// listener is the net.Listener for connections of one purpose.
type listener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *listener) isClosed() bool {
	select {
	case <-l.closed:
		return true
	default:
		return false
	}
}

// errNotAccepting is returned when no listener accepts a connection.
var errNotAccepting = errors.New("this node is not accepting connections for this purpose")

// offer waits up to handshakeTimeout for the listener to accept c.
func (h *connDispatcher) offer(c net.Conn) error {
	l := h.listen()
	timeout := time.NewTimer(handshakeTimeout)
	defer timeout.Stop()
	select {
	case l.conns <- c:
		return nil
	case <-l.closed:
	case <-timeout.C:
	}
	return errNotAccepting
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It does not close the Transport.
func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.addr }
