// Package client is the AMQP 1.0 client with which shovels reach other brokers. It leaves messages encoded, so a
// forwarded message keeps every byte, and its Handler can stop it from reading, so the caller decides how much memory
// deliveries use. docs/internals/decisions.md says why no library is used.
//
// A connection has one session with one link, which either sends or receives. The failure of either ends the
// connection. Deliveries are numbered from 1 in both directions, and these tags never wrap around.
package client

import (
	"errors"
	"math"
	"net"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

const (
	maxFrameBytes = 128 << 10     // in both directions; it bounds what one frame makes the client allocate
	flushBytes    = 64 << 10      // Send writes to the socket when this much is buffered
	sessionWindow = math.MaxInt32 // link credit and Handler.WaitForSpace limit the deliveries instead
	replyTimeout  = time.Second   // for the server to confirm a close or a cancel

	minHeartbeatInterval = 10 * time.Millisecond
)

// ErrClosed is the error of a connection that the client has closed.
var ErrClosed = errors.New("connection closed")

// Handler receives what the server sends. Only WaitForSpace may block.
type Handler interface {
	// WaitForSpace is called before a delivery in several frames grows to size bytes. The handler must make it return
	// before it closes the connection. Deliver may wait in the same way.
	WaitForSpace(size int)
	// Deliver passes an unchecked message. encoded is valid only during the call, unless owned is true.
	Deliver(tag uint64, encoded []byte, owned bool)
	// Cancelled follows the last delivery after Conn.Cancel. It may be called twice.
	Cancelled()

	// Settled reports the outcome of the sent messages from first to last. A server may report a message twice.
	// state.Code is 0 if the server has settled them without an outcome.
	Settled(first, last uint64, state wire.State)
	// Credited reports that Send may succeed again.
	Credited()
	// Blocked reports why Send is waiting in the middle of a message, or that it continues if reason is empty.
	Blocked(reason string)

	// Failed is called once, when the connection has ended.
	Failed(err error)
}

// Conn is an open connection. Abort and Err are safe for concurrent use; one goroutine may call the other methods.
type Conn struct {
	// FromStream is set if the source offers the capabilities of a stream, as in Leveret and since RabbitMQ 4.2.
	// OffsetIgnored is set if the source does not apply Link.StreamOffset.
	FromStream, OffsetIgnored bool

	socket  net.Conn // TLS or TCP
	tcp     net.Conn // closing it never waits for the peer, unlike closing a TLS connection
	handler Handler
	link    Link

	maxFrame       int    // for the frames that the client sends
	maxMessageSize uint64 // for the messages that it sends; 0 means no limit

	wg       sync.WaitGroup // tracks the reader and keepAlive
	done     chan struct{}  // closed when the reader has exited
	detached signal         // the server has confirmed the client's detach
	needFlow signal         // the reader asks keepAlive to send a flow, because it must never wait for a write
	opened   signal         // the server's session window may have opened

	writeMu iolock.Mutex // guards out and writes to the socket, which may block; taken before mu
	out     []byte

	mu      sync.Mutex // guards the following fields
	err     error      // why the connection ended; nil while it is open
	closing bool       // the client has sent its detach

	// The flow control of the session, in transfer frames, and of the link, in messages.
	nextIncoming, nextOutgoing, remoteWindow uint32
	deliveryCount, credit                    uint32

	sent uint64 // the tag of the last message that Send has taken; its delivery ID is one less

	prefetch    uint32      // 0 unless the client is consuming
	unsettled   []uint32    // the delivery IDs that are not accepted yet
	tags        []uint64    // their tags, in ascending order
	received    uint64      // the last tag
	cancelTimer *time.Timer // non-nil after Cancel
}

// signal wakes one goroutine.
type signal chan struct{}

func (s signal) notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// write sends the frames that add appends. add runs with mu held, so frames are sent in the order of their state.
func (c *Conn) write(add func(dst []byte) []byte) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	c.mu.Lock()
	c.out = add(c.out)
	c.mu.Unlock()
	c.flushLocked()
}

// Flush writes the buffered messages. Handler.Failed reports write errors.
func (c *Conn) Flush() {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	c.flushLocked()
}

// flushLocked writes out. After an error it lets the reader end the connection, because the server may have sent the
// reason before it closed its socket.
func (c *Conn) flushLocked() {
	if len(c.out) == 0 {
		return
	}
	if _, err := c.socket.Write(c.out); err != nil {
		_ = c.tcp.SetReadDeadline(time.Now().Add(replyTimeout))
	}
	c.out = c.out[:0]
}

// appendFlowLocked appends the state of the session and the link. A receiver first renews its credit.
func (c *Conn) appendFlowLocked(dst []byte, echo bool) []byte {
	if c.closing {
		return dst
	}
	if c.link.Receiver {
		c.credit = c.prefetch - min(c.prefetch, uint32(len(c.unsettled)))
	}
	f := wire.Flow{NextIncomingID: wire.Some(c.nextIncoming), IncomingWindow: sessionWindow,
		NextOutgoingID: c.nextOutgoing, OutgoingWindow: sessionWindow, Handle: wire.Some(0),
		DeliveryCount: wire.Some(c.deliveryCount), LinkCredit: wire.Some(c.credit), Echo: echo}
	return f.Append(dst, 0)
}

// keepAlive sends heartbeats, unless the server's idle timeout is 0, and the flows that the reader asks for.
func (c *Conn) keepAlive(idleTimeout time.Duration) {
	var ticks <-chan time.Time
	if idleTimeout > 0 {
		ticks = time.Tick(max(idleTimeout/2, minHeartbeatInterval))
	}
	for {
		select {
		case <-ticks:
			c.write(wire.AppendHeartbeat)
		case <-c.needFlow:
			c.write(func(b []byte) []byte { return c.appendFlowLocked(b, false) })
		case <-c.done:
			return
		}
	}
}

// Err returns why the connection has ended, or nil if it is open.
func (c *Conn) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// Abort closes the socket, which ends all blocked calls. The first error is kept.
func (c *Conn) Abort(err error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	if c.cancelTimer != nil {
		c.cancelTimer.Stop()
	}
	c.mu.Unlock()
	_ = c.tcp.Close()
}

// Close closes the connection and waits for its goroutines. The server requeues the messages that were not accepted.
// If Close returns nil, the server has processed all calls of Accept.
func (c *Conn) Close() (err error) {
	timer := time.AfterFunc(replyTimeout, func() { c.Abort(errors.New("the server did not confirm the close")) })
	defer timer.Stop()
	c.write(func(b []byte) []byte {
		c.closing = true
		b = appendDispositions(b, c.unsettled, wire.Released)
		return (&wire.Detach{Closed: true}).Append(b, 0)
	})
	select {
	case <-c.detached:
		c.write(func(b []byte) []byte { return wire.AppendClose(wire.AppendEnd(b, 0, nil), nil) })
	case <-c.done:
		err = c.Err()
	}
	c.wg.Wait()
	return err
}
