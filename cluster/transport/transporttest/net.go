// Package transporttest provides an in-memory network with delays, partitions, stalls and resets.
// It is for testing code that runs over package transport, and works with the virtual time of
// testing/synctest.
package transporttest

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// Net is an in-memory network. Each address represents one machine.
type Net struct {
	names sync.Map      // from host name to IP address
	ports atomic.Uint32 // counts the ephemeral ports

	mu         sync.Mutex // guards the following
	listeners  map[string]*listener
	pipes      map[*pipe]struct{}
	partitions map[direction]bool
	isolated   map[string]bool
	rates      map[string]int // see LimitBandwidth
	delay      func() time.Duration
}

// direction is an ordered pair of addresses.
type direction struct{ from, to string }

// New returns a network. delay returns the latency of each write; nil means no latency.
func New(delay func() time.Duration) *Net {
	if delay == nil {
		delay = func() time.Duration { return 0 }
	}
	return &Net{listeners: map[string]*listener{}, pipes: map[*pipe]struct{}{}, partitions: map[direction]bool{},
		isolated: map[string]bool{}, rates: map[string]int{}, delay: delay}
}

// Listen accepts connections at an address.
func (n *Net) Listen(address string) net.Listener { return n.listen(nil, addr(address), address) }

// backlog is how many connections can wait for Accept.
const backlog = 1024

func (n *Net) listen(h *Host, address net.Addr, keys ...string) *listener {
	l := &listener{net: n, host: h, address: address, keys: keys, conns: make(chan net.Conn, backlog),
		closed: make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, key := range keys {
		n.listeners[key] = l
	}
	return l
}

func (n *Net) isListening(key string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.listeners[key] != nil
}

// Dialer returns a dial function for the machine at from. Dialing a closed port fails immediately,
// and dialing across a partition blocks until it heals or ctx is done.
func (n *Net) Dialer(from string) func(ctx context.Context, to string) (net.Conn, error) {
	return func(ctx context.Context, to string) (net.Conn, error) {
		return n.dial(ctx, nil, direction{from, to}, addr(from), addr(to))
	}
}

// dial connects h, which may be nil, to the listener at remote. Like TCP, it repeats a lost request every second.
func (n *Net) dial(ctx context.Context, h *Host, dir direction, local, remote net.Addr) (net.Conn, error) {
	for ctx.Err() == nil {
		near, far, err := n.connect(h, dir, local, remote)
		if near != nil {
			if h.adopt(near) && far.out.writer.adopt(far) {
				return near, nil
			}
			err = errors.Join(syscall.ECONNREFUSED, near.Close(), far.Close())
		}
		if err != nil {
			return nil, &net.OpError{Op: "dial", Net: remote.Network(), Addr: remote, Err: err}
		}
		clocks.Sleep(time.Second, ctx.Done())
	}
	return nil, &net.OpError{Op: "dial", Net: remote.Network(), Addr: remote, Err: ctx.Err()}
}

// connect returns both ends of a new connection, or no connection and no error if the request is lost.
func (n *Net) connect(h *Host, dir direction, local, remote net.Addr) (near, far *conn, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l, back := n.listeners[remote.String()], direction{dir.to, dir.from}
	switch {
	case n.isCutLocked(dir) || n.isCutLocked(back) || h.isFrozen() || l != nil && len(l.conns) == backlog:
		return nil, nil, nil
	case l == nil || h.isClosed():
		return nil, nil, syscall.ECONNREFUSED
	}
	out, in := n.newPipeLocked(dir, h, l.host), n.newPipeLocked(back, l.host, h)
	near, far = &conn{in, out, local, remote}, &conn{out, in, remote, local}
	l.conns <- far
	return near, far, nil
}

func (n *Net) newPipeLocked(dir direction, writer, reader *Host) *pipe {
	p := &pipe{net: n, dir: dir, writer: writer, reader: reader, rate: n.rates[dir.to]}
	p.changed.L = &p.mu
	n.pipes[p] = struct{}{}
	return p
}

// Partition blocks or unblocks traffic in one direction. Connections stay open, and data written
// during the partition arrives after it heals, as with TCP.
func (n *Net) Partition(from, to string, blocked bool) {
	n.mu.Lock()
	n.partitions[direction{from, to}] = blocked
	n.mu.Unlock()
	n.updatePipes(func(p *pipe) {
		if p.dir == (direction{from, to}) {
			p.blocked = n.isCutLocked(p.dir)
		}
	})
}

// Isolate is like Partition, for both directions between an address and all others.
func (n *Net) Isolate(address string, isolated bool) {
	n.mu.Lock()
	n.isolated[address] = isolated
	n.mu.Unlock()
	n.updatePipes(func(p *pipe) {
		if p.dir.from == address || p.dir.to == address {
			p.blocked = n.isCutLocked(p.dir)
		}
	})
}

func (n *Net) isCutLocked(d direction) bool {
	return d.from != d.to && (n.partitions[d] || n.isolated[d.from] || n.isolated[d.to])
}

// LimitBandwidth limits the bytes per second that each connection carries to an address. 0 removes the limit.
func (n *Net) LimitBandwidth(to string, rate int) {
	n.mu.Lock()
	n.rates[to] = rate
	n.mu.Unlock()
	n.updatePipes(func(p *pipe) { p.rate = n.rates[p.dir.to] })
}

// Stall blocks the existing connections between two addresses, like a firewall that has dropped
// their state. New connections work.
func (n *Net) Stall(a, b string) {
	n.updatePipes(func(p *pipe) {
		if p.dir == (direction{a, b}) || p.dir == (direction{b, a}) {
			p.blocked = true
		}
	})
}

// Reset breaks the connections between two addresses and discards the data in flight. The machine
// at the first address notices immediately, and the other one only when it writes.
func (n *Net) Reset(at, other string) {
	n.updatePipes(func(p *pipe) {
		switch p.dir {
		case direction{other, at}:
			p.readerClosed, p.err, p.segments = true, syscall.ECONNRESET, nil
		case direction{at, other}:
			p.writerClosed, p.segments = true, nil
		}
	})
}

// updatePipes calls f for each pipe with its lock held, and wakes the pipe's waiters.
func (n *Net) updatePipes(f func(*pipe)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for p := range n.pipes {
		p.mu.Lock()
		f(p)
		p.mu.Unlock()
		p.changed.Broadcast()
	}
}

type addr string

func (addr) Network() string  { return "memory" }
func (a addr) String() string { return string(a) }

type listener struct {
	net     *Net
	host    *Host // may be nil
	address net.Addr
	keys    []string // in Net.listeners
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		l.net.mu.Lock()
		for _, key := range l.keys {
			if l.net.listeners[key] == l {
				delete(l.net.listeners, key)
			}
		}
		l.net.mu.Unlock()
		close(l.closed)
		for {
			select {
			case c := <-l.conns:
				c.Close()
				continue
			default:
			}
			return
		}
	})
	return nil
}

func (l *listener) Addr() net.Addr { return l.address }
