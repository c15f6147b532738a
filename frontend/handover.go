package frontend

import "time"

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
