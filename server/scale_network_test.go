package server_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
)

// meteredHost is one node's access to the in-memory network. It counts the node's traffic, and
// implements hostnet.Network.
type meteredHost struct {
	network *transporttest.Net
	address string
	traffic atomic.Int64                       // bytes that this node has sent and received
	dialed  [transport.ForCLI + 1]atomic.Int64 // bytes in both directions on its outgoing connections, by purpose
	// probes is the bytes of gossip packets that this node has sent. It omits the handshakes of their
	// connections, which happen at random times.
	probes    atomic.Int64
	exchanges atomic.Int64 // the full exchanges of gossip state that this node has started

	mu      sync.Mutex // guards the fields below
	sockets []interface{ Close() error }
	killed  bool
}

// Listen implements hostnet.Network.
func (h *meteredHost) Listen(_ context.Context, _, address string) (net.Listener, error) {
	l := h.network.Listen(address)
	h.own(l)
	return meteredListener{l, h}, nil
}

// DialContext implements hostnet.Network.
func (h *meteredHost) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	c, err := h.network.Dialer(h.address)(ctx, address)
	if err != nil {
		return nil, err
	}
	h.own(c)
	return &meteredConn{Conn: c, host: h, outgoing: true}, nil
}

// own registers a socket for kill, or closes it if the node is already killed.
func (h *meteredHost) own(socket interface{ Close() error }) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.sockets = append(h.sockets, socket); h.killed {
		_ = socket.Close()
	}
}

// kill closes all sockets, as the kernel does for a killed process.
func (h *meteredHost) kill() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.killed = true
	for _, socket := range h.sockets {
		_ = socket.Close()
	}
}

type meteredListener struct {
	net.Listener
	host *meteredHost
}

func (l meteredListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.host.own(c)
	return &meteredConn{Conn: c, host: l.host}, nil
}

type meteredConn struct {
	net.Conn
	host     *meteredHost
	outgoing bool
	writes   atomic.Int64
	purpose  atomic.Int32 // 0 until the dialer has written its transport.Hello
}

const (
	purposeOffset   = 12 // in an encoded transport.Hello
	handshakeWrites = 2  // of the dialer: its Hello and its proof
)

func (c *meteredConn) Write(b []byte) (int, error) {
	switch writes := c.writes.Add(1); {
	case c.outgoing && writes == 1:
		if c.purpose.Store(int32(b[purposeOffset])); transport.Purpose(b[purposeOffset]) == transport.ForGossip {
			c.host.exchanges.Add(1)
		}
	case writes > handshakeWrites && transport.Purpose(c.purpose.Load()) == transport.ForPackets:
		c.host.probes.Add(int64(len(b)))
	}
	return c.count(c.Conn.Write(b))
}

func (c *meteredConn) Read(b []byte) (int, error) { return c.count(c.Conn.Read(b)) }

func (c *meteredConn) count(n int, err error) (int, error) {
	if c.host.traffic.Add(int64(n)); c.outgoing {
		c.host.dialed[c.purpose.Load()].Add(int64(n))
	}
	return n, err
}
