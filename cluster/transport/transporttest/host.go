package transporttest

import (
	"context"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
)

// Host is one process's access to a Net, with TCP addresses and Unix sockets. It implements
// hostnet.Network. For the faults of a Net, such as Partition, its addresses are its IP addresses
// without a port.
type Host struct {
	// Unbounded makes writes never wait. Client libraries hold a sync.Mutex while they write,
	// and virtual time stands still while another goroutine waits for it.
	Unbounded bool

	net            *Net
	ips            []netip.Addr
	frozen, closed atomic.Bool

	mu      sync.Mutex // guards sockets; taken before Net.mu
	sockets map[io.Closer]bool
}

// Host returns a new process on the machine with the given IPv4 addresses, one for each /24 subnet.
func (n *Net) Host(ips ...string) *Host {
	h := &Host{net: n, sockets: map[io.Closer]bool{}}
	for _, ip := range ips {
		h.ips = append(h.ips, netip.MustParseAddr(ip))
	}
	return h
}

// AddName makes a host name resolve to an IP address.
func (n *Net) AddName(name, ip string) { n.names.Store(name, ip) }

// resolve parses HOST:PORT. The names of the local machine resolve to its first address.
func (h *Host) resolve(address string) (netip.AddrPort, error) {
	name, port, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, err
	}
	switch ip, known := h.net.names.Load(name); {
	case known:
		name = ip.(string)
	case name == "":
		name = "::"
	case name == "localhost" || name == "127.0.0.1":
		name = h.ips[0].String()
	}
	a, err := netip.ParseAddrPort(net.JoinHostPort(name, port))
	if err != nil {
		return a, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	return a, nil
}

func (n *Net) ephemeral(ip netip.Addr) netip.AddrPort {
	const first, count = 32768, 28000
	return netip.AddrPortFrom(ip, uint16(first+n.ports.Add(1)%count))
}

// Listen implements hostnet.Network. A Unix socket replaces an earlier one with the same path.
func (h *Host) Listen(_ context.Context, network, address string) (net.Listener, error) {
	local, keys := net.Addr(&net.UnixAddr{Net: network, Name: address}), []string{address}
	if network != "unix" {
		a, err := h.resolve(address)
		if err != nil {
			return nil, err
		}
		if a.Port() == 0 {
			a = h.net.ephemeral(a.Addr())
		}
		local, keys = net.TCPAddrFromAddrPort(a), nil
		for _, ip := range h.ips {
			if a.Addr() == ip || a.Addr().IsUnspecified() {
				keys = append(keys, netip.AddrPortFrom(ip, a.Port()).String())
			}
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	failure := &net.OpError{Op: "listen", Net: network, Addr: local}
	switch {
	case h.closed.Load():
		failure.Err = net.ErrClosed
	case len(keys) == 0:
		failure.Err = syscall.EADDRNOTAVAIL
	case network != "unix" && slices.ContainsFunc(keys, h.net.isListening):
		failure.Err = syscall.EADDRINUSE
	default:
		l := h.net.listen(h, local, keys...)
		h.sockets[l] = true
		return l, nil
	}
	return nil, failure
}

// DialContext implements hostnet.Network.
func (h *Host) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if network == "unix" {
		path := &net.UnixAddr{Net: network, Name: address}
		return h.net.dial(ctx, h, direction{}, path, path)
	}
	to, err := h.resolve(address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	from := h.ips[max(0, slices.IndexFunc(h.ips, netip.PrefixFrom(to.Addr(), 24).Contains))]
	return h.net.dial(ctx, h, direction{from.String(), to.Addr().String()},
		net.TCPAddrFromAddrPort(h.net.ephemeral(from)), net.TCPAddrFromAddrPort(to))
}

// adopt makes a new connection belong to h, which may be nil. It returns false if h is closed.
func (h *Host) adopt(c *conn) bool {
	if h == nil {
		return true
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed.Load() {
		return false
	}
	h.sockets[c] = true
	return true
}

func (h *Host) forget(socket io.Closer) {
	if h != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.sockets, socket)
	}
}

// Freeze stops or resumes all traffic of the process. As with SIGSTOP, its connections stay open,
// and its ports accept new ones.
func (h *Host) Freeze(frozen bool) {
	if h.frozen.Swap(frozen) {
		h.net.updatePipes(func(*pipe) {})
	}
}

func (h *Host) isClosed() bool { return h != nil && h.closed.Load() }
func (h *Host) isFrozen() bool { return h != nil && h.frozen.Load() }

// Close closes all sockets and refuses new ones, as the kernel does for a process that has exited.
// No write succeeds after the process could have noticed the first closed socket.
func (h *Host) Close() {
	h.closed.Store(true)
	defer h.Freeze(false)
	h.mu.Lock()
	sockets := h.sockets
	h.sockets = nil
	h.mu.Unlock()
	for socket := range sockets {
		_ = socket.Close() // cannot fail
	}
}
