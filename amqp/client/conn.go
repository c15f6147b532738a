// Package client is the AMQP 0-9-1 client with which shovels and federation links reach other brokers. It leaves
// properties encoded, so a forwarded message keeps every byte, and its Handler can stop it from reading, so the
// caller decides how much memory deliveries use. docs/internals/decisions.md says why no library is used.
//
// A connection has one data channel for consuming or publishing, whose failure ends the connection. Declarations
// use a control channel, which is reopened after an error.
package client

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/message"
)

const (
	dataChannel  = 1
	classBasic   = 60
	classConfirm = 85

	flushBytes   = 64 << 10    // Publish writes to the socket when this much is buffered
	closeTimeout = time.Second // for the server to confirm a close
)

// ErrClosed is the error of a connection that the client has closed.
var ErrClosed = errors.New("connection closed")

// Delivery is a consumed message. Its slices are valid only during Handler.Deliver.
type Delivery struct {
	Tag         uint64
	Redelivered bool
	Route       []byte // see message.AppendRoute
	Props, Body []byte
	OwnsBody    bool // Body was allocated for this delivery, so the handler may keep it
}

// Handler receives what the server sends on the data channel. The connection's reader calls its methods, in the
// order of the frames, and only WaitForSpace may block.
type Handler interface {
	// WaitForSpace is called before the body of a delivery is read. size includes the route and the properties.
	// The handler must make it return before it closes the connection.
	WaitForSpace(size int)
	Deliver(d *Delivery)
	// ConsumerEnded follows the consumer's last delivery. byServer is false after the client's basic.cancel.
	ConsumerEnded(byServer bool)
	Confirmed(tag uint64, multiple, ack bool)
	// Returned reports an unroutable mandatory message, before its confirm. route and props are valid only during the
	// call. bodySum is the IEEE CRC-32 of the body.
	Returned(route, props []byte, bodySum uint32)
	// Blocked reports connection.blocked, or connection.unblocked if reason is empty.
	Blocked(reason string)
	// Failed is called once, when the connection has ended.
	Failed(err error)
}

// Conn is an open connection. Its methods are safe for concurrent use.
type Conn struct {
	// ServerProperties are those of connection.start.
	ServerProperties message.Table

	socket    net.Conn // TLS or TCP
	tcp       net.Conn // closing it never waits for the peer, unlike closing a TLS connection
	handler   Handler
	frameMax  uint32
	heartbeat time.Duration // 0 if heartbeats are off
	done      chan struct{} // closed when the reader has exited

	writeMu iolock.Mutex // guards out and writes to the socket, which may block; the reader never waits for it
	out     []byte

	callMu      iolock.Mutex // serializes calls, and guards the following fields
	control     uint16       // number of the control channel
	controlOpen bool

	mu      sync.Mutex // guards the following fields
	err     error      // why the connection ended; nil while it is open
	pending pendingCall
	timer   *time.Timer // sends the next heartbeat
}

// pendingCall is a synchronous method that waits for its reply.
type pendingCall struct {
	channel uint16
	reply   chan wire.Method // nil if no call is pending
}

// Call sends methods of one channel, and returns the reply to the last one. The others must have the flag no-wait. A
// refusal is a *message.Error. Call has no timeout of its own, because the reply may be queued behind deliveries for
// which the handler has no space.
func (c *Conn) Call(ctx context.Context, ms ...wire.Method) (wire.Method, error) {
	c.callMu.Lock()
	defer c.callMu.Unlock()
	if class, _ := ms[0].ID(); class == classBasic || class == classConfirm {
		return c.roundTrip(ctx, dataChannel, ms...)
	}
	if !c.controlOpen {
		if _, err := c.callControl(ctx, &wire.ChannelOpen{}); err != nil {
			return nil, err
		}
	}
	return c.callControl(ctx, ms...)
}

// callControl calls methods on the control channel. callMu must be held.
func (c *Conn) callControl(ctx context.Context, ms ...wire.Method) (wire.Method, error) {
	reply, err := c.roundTrip(ctx, c.control, ms...)
	c.controlOpen = err == nil
	if err != nil && ctx.Err() != nil {
		c.control++ // the late reply must not be mistaken for that of the next call
	}
	return reply, err
}

// roundTrip sends ms and waits for the next reply on their channel. callMu must be held.
func (c *Conn) roundTrip(ctx context.Context, channel uint16, ms ...wire.Method) (wire.Method, error) {
	replies := make(chan wire.Method, 1)
	c.mu.Lock()
	c.pending = pendingCall{channel, replies}
	c.mu.Unlock()
	c.send(channel, ms...)
	select {
	case reply := <-replies:
		if closed, ok := reply.(*wire.ChannelClose); ok {
			c.send(channel, &wire.ChannelCloseOk{})
			return nil, replyError(closed.ReplyCode, closed.ReplyText)
		}
		return reply, nil
	case <-c.done:
		return nil, c.Err()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// replyError converts the arguments of channel.close or connection.close.
func replyError(code uint16, text string) error {
	return &message.Error{Code: message.Code(code), Text: strings.TrimPrefix(text, message.Code(code).Name()+" - ")}
}

// Send sends a method on the data channel without waiting for a reply. Handler.Failed reports write errors.
func (c *Conn) Send(m wire.Method) { c.send(dataChannel, m) }

func (c *Conn) send(channel uint16, ms ...wire.Method) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	for _, m := range ms {
		c.out = wire.AppendMethod(c.out, channel, m)
	}
	c.flushLocked()
}

// Publish buffers a mandatory message until Flush. It blocks while the server does not read. It returns an error,
// and sends nothing, if the properties do not fit in a frame. Handler.Failed reports write errors.
func (c *Conn) Publish(route, props, body []byte) error {
	const headerFields = 12 // class, weight and body size
	maxPayload := int(c.frameMax) - wire.FrameOverhead
	if headerFields+len(props) > maxPayload {
		return message.Errorf(message.FrameError, "the message's properties have %d bytes, but frame_max is %d",
			len(props), c.frameMax)
	}
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	c.out = wire.AppendHeader(appendPublish(c.out, route), dataChannel, uint64(len(body)), props)
	for {
		n := min(len(body), maxPayload)
		c.out = wire.AppendBody(c.out, dataChannel, body[:n], c.frameMax)
		if len(c.out) >= flushBytes {
			c.flushLocked()
		}
		if body = body[n:]; len(body) == 0 {
			return nil
		}
	}
}

// appendPublish appends a basic.publish frame with the mandatory flag, without decoding the route.
func appendPublish(dst, route []byte) []byte {
	const methodPublish, mandatory = 40, 1
	dst = message.AppendUint16(append(dst, wire.FrameMethod), dataChannel)
	dst = message.AppendUint32(dst, uint32(6+len(route)+1))
	dst = append(dst, 0, classBasic, 0, methodPublish, 0, 0)
	return append(append(dst, route...), mandatory, wire.FrameEnd)
}

// Flush writes the buffered messages.
func (c *Conn) Flush() {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	c.flushLocked()
}

// flushLocked writes out. After an error it lets the reader end the connection, because the server may have sent
// the reason before it closed its socket.
func (c *Conn) flushLocked() {
	if len(c.out) == 0 {
		return
	}
	if _, err := c.socket.Write(c.out); err != nil {
		_ = c.tcp.SetReadDeadline(time.Now().Add(closeTimeout))
	}
	c.out = c.out[:0]
}

// scheduleHeartbeat arms the timer for the next multiple of half the heartbeat timeout. All connections thus send at
// the same time, which wakes the process once instead of once for each connection.
func (c *Conn) scheduleHeartbeat() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil || c.heartbeat == 0 {
		return
	}
	interval := c.heartbeat / 2
	c.timer = time.AfterFunc(interval-time.Duration(time.Now().UnixNano()).Abs()%interval, func() {
		if c.writeMu.TryLock() { // otherwise another write is in progress, which serves as a heartbeat
			c.out = wire.AppendHeartbeat(c.out)
			c.flushLocked()
			c.writeMu.Unlock()
		}
		c.scheduleHeartbeat()
	})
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
	if c.timer != nil {
		c.timer.Stop()
	}
	c.mu.Unlock()
	_ = c.tcp.Close()
}

// Close closes the connection and waits for its reader. If it returns nil, the server has processed all
// acknowledgements.
func (c *Conn) Close() error {
	timer := time.AfterFunc(closeTimeout, func() { c.Abort(errors.New("the server did not confirm the close")) })
	defer timer.Stop()
	c.callMu.Lock()
	defer c.callMu.Unlock()
	err := c.Err()
	if err == nil {
		_, err = c.roundTrip(context.Background(), dataChannel, &wire.ChannelClose{ReplyCode: 200})
	}
	if err == nil {
		_, _ = c.roundTrip(context.Background(), 0, &wire.ConnectionClose{ReplyCode: 200})
	}
	c.Abort(ErrClosed)
	<-c.done
	return err
}
