package server

import (
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// limitListener limits the number of concurrent connections. As in RabbitMQ, further clients wait
// in the kernel's accept queue until a connection is closed.
type limitListener struct {
	net.Listener
	slots  chan struct{} // a semaphore with one element per open connection
	closed chan struct{} // closed by Close
	stop   sync.Once
}

// limitConnections limits l to maxConns concurrent connections. 0 means no limit.
func limitConnections(l net.Listener, maxConns int) net.Listener {
	if maxConns <= 0 {
		return l
	}
	return &limitListener{Listener: l, slots: make(chan struct{}, maxConns), closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *limitListener) Accept() (net.Conn, error) {
	select {
	case l.slots <- struct{}{}:
	case <-l.closed:
		return nil, net.ErrClosed
	}
	c, err := l.Listener.Accept()
	if err != nil {
		<-l.slots
		return nil, err
	}
	return &limitedConn{Conn: c, listener: l}, nil
}

// Close implements net.Listener.
func (l *limitListener) Close() error {
	l.stop.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

type limitedConn struct {
	net.Conn
	listener *limitListener
	release  sync.Once
}

// Close closes the connection and frees its slot.
func (c *limitedConn) Close() error {
	err := c.Conn.Close()
	c.release.Do(func() { <-c.listener.slots })
	return err
}

// refusingListener closes new connections while too many are open. Several listeners may share one
// count.
type refusingListener struct {
	net.Listener // returns only *net.TCPConn and *proxiedConn
	limit        int64
	open         *atomic.Int64
	log          *slog.Logger
	warning      string    // logged when a connection is refused
	lastWarning  time.Time // accessed only by Accept
}

// Accept implements net.Listener.
func (l *refusingListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if l.open.Add(1) <= l.limit {
			p, proxied := c.(*proxiedConn)
			if !proxied {
				p = &proxiedConn{c.(*net.TCPConn), c.RemoteAddr(), c.LocalAddr()}
			}
			return &countedConn{proxiedConn: p, open: l.open}, nil
		}
		l.open.Add(-1)
		_ = c.Close()
		if now := time.Now(); now.Sub(l.lastWarning) > refusalLogInterval {
			l.lastWarning = now
			l.log.Warn(l.warning, "listener", l.Addr().String(), "limit", l.limit)
		}
	}
}

// countedConn embeds a concrete type, so that the raw socket stays reachable.
type countedConn struct {
	*proxiedConn
	open    *atomic.Int64
	release sync.Once
}

// Close closes the connection. It frees the slot first, so that a client can reconnect as soon as it
// notices the close.
func (c *countedConn) Close() error {
	c.release.Do(func() { c.open.Add(-1) })
	return c.proxiedConn.Close()
}
