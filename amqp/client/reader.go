package client

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// MaxBodyBytes is the largest body that the client receives. RabbitMQ allows no larger max_message_size.
const MaxBodyBytes = 512 << 20

// initialBodyBytes limits what a content header makes the client allocate before the body arrives.
const initialBodyBytes = 4 << 20

// reader is the read side of a connection. Only the goroutine of run uses it after the handshake.
type reader struct {
	c        *Conn
	frames   *wire.Reader
	delivery Delivery // Route and Props are reused for the next message

	early    []byte // the unread part of earlyBuf
	earlyBuf [512]byte
}

func newReader(c *Conn) *reader {
	r := &reader{c: c}
	r.frames = wire.NewReader(r)
	return r
}

// Wait implements wire.Waiter. It reads into a small buffer, so that an idle connection does not hold a large one.
func (r *reader) Wait() error {
	if len(r.early) > 0 {
		return nil
	}
	n, err := r.Read(r.earlyBuf[:])
	if r.early = r.earlyBuf[:n]; n > 0 {
		return nil
	}
	return err
}

// Read reads from the socket, and fails if the server sends nothing for two heartbeat timeouts.
func (r *reader) Read(b []byte) (int, error) {
	if len(r.early) > 0 {
		n := copy(b, r.early)
		r.early = r.early[n:]
		return n, nil
	}
	if r.c.heartbeat > 0 {
		_ = r.c.tcp.SetReadDeadline(time.Now().Add(2 * r.c.heartbeat))
	}
	n, err := r.c.socket.Read(b)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = errors.New("missed heartbeats from the server")
	case errors.Is(err, io.EOF):
		err = errors.New("the server closed the connection")
	}
	return n, err
}

func (r *reader) run() {
	var err error
	for err == nil {
		err = r.readMethod()
	}
	r.frames.Close()
	r.c.Abort(err)
	r.c.handler.Failed(r.c.Err())
	close(r.c.done)
}

// next returns the next frame that is not a heartbeat.
func (r *reader) next(kind uint8) (channel uint16, payload []byte, err error) {
	for {
		head, err := r.frames.Head()
		if err == nil {
			payload, err = r.frames.Payload()
		}
		switch {
		case err != nil:
			return 0, nil, err
		case head.Type == kind:
			return head.Channel, payload, nil
		case head.Type == wire.FrameMethod && head.Channel != dataChannel:
			// The frames of other channels may be interleaved with a message's content.
			if err := r.parseAndDispatch(head.Channel, payload); err != nil {
				return 0, nil, err
			}
		case head.Type != wire.FrameHeartbeat:
			return 0, nil, fmt.Errorf("the server sent a frame of type %d instead of %d", head.Type, kind)
		}
	}
}

func (r *reader) readMethod() error {
	const methodReturn, methodDeliver = 50, 60
	channel, payload, err := r.next(wire.FrameMethod)
	if err != nil {
		return err
	}
	// These two are decoded here, because their routing key need not be valid UTF-8.
	switch class, method, _ := wire.MethodID(payload); {
	case class == classBasic && method == methodDeliver && channel == dataChannel:
		return r.readDelivery(payload[4:])
	case class == classBasic && method == methodReturn && channel == dataChannel:
		return r.readReturn(payload[4:])
	}
	return r.parseAndDispatch(channel, payload)
}

func (r *reader) parseAndDispatch(channel uint16, payload []byte) error {
	m, err := wire.ParseMethod(payload)
	if err != nil {
		return err
	}
	return r.dispatch(channel, m)
}

// dispatch handles a method without content. An error ends the connection.
func (r *reader) dispatch(channel uint16, m wire.Method) error {
	h := r.c.handler
	switch m := m.(type) {
	case *wire.BasicAck:
		h.Confirmed(m.DeliveryTag, m.Multiple, true)
	case *wire.BasicNack:
		h.Confirmed(m.DeliveryTag, m.Multiple, false)
	case *wire.BasicCancel:
		h.ConsumerEnded(true)
	case *wire.BasicCancelOk:
		h.ConsumerEnded(false)
	case *wire.ConnectionBlocked:
		h.Blocked("the destination blocks publishers: " + m.Reason)
	case *wire.ConnectionUnblocked:
		h.Blocked("")
	case *wire.ConnectionClose:
		r.sendLast(&wire.ConnectionCloseOk{})
		return replyError(m.ReplyCode, m.ReplyText)
	case *wire.ChannelClose:
		if channel == dataChannel {
			r.sendLast(&wire.ConnectionClose{ReplyCode: 200})
			return replyError(m.ReplyCode, m.ReplyText)
		}
		r.reply(channel, m)
	default:
		r.reply(channel, m)
	}
	return nil
}

// sendLast sends the last frame of a connection, unless it would have to wait for the server.
func (r *reader) sendLast(m wire.Method) {
	if c := r.c; c.writeMu.TryLock() {
		defer c.writeMu.Unlock()
		_ = c.tcp.SetWriteDeadline(time.Now().Add(closeTimeout))
		c.out = wire.AppendMethod(c.out, 0, m)
		c.flushLocked()
	}
}

// reply passes m to the pending call. It drops the reply to a call that was cancelled.
func (r *reader) reply(channel uint16, m wire.Method) {
	c := r.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending.reply != nil && c.pending.channel == channel {
		c.pending.reply <- m
		c.pending.reply = nil
	}
}

var errMalformed = errors.New("the server sent a malformed message")

// readDelivery reads basic.deliver. args holds the consumer tag, the delivery tag, the redelivered flag and the
// route.
func (r *reader) readDelivery(args []byte) error {
	d := &r.delivery
	fields := message.NewDecoder(skipShortString(args))
	d.Tag, d.Redelivered = fields.Uint64(), fields.Uint8()&1 != 0
	size, err := r.readHeader(fields.Rest())
	if err != nil {
		return err
	}
	r.c.handler.WaitForSpace(len(d.Route) + len(d.Props) + size)
	d.Body, d.OwnsBody = nil, false
	for len(d.Body) < size {
		part, err := r.readBodyFrame(size - len(d.Body))
		if err != nil {
			return err
		}
		if len(part) == size {
			d.Body = part
			break
		}
		if len(d.Body)+len(part) > cap(d.Body) {
			d.Body = slices.Grow(d.Body, min(size-len(d.Body), max(len(d.Body), initialBodyBytes)))
		}
		d.Body, d.OwnsBody = append(d.Body, part...), true
	}
	r.c.handler.Deliver(d)
	d.Body = nil
	return nil
}

// readReturn reads basic.return and discards the body. args holds the reply code, the reply text and the route.
func (r *reader) readReturn(args []byte) error {
	size, err := r.readHeader(skipShortString(args[min(2, len(args)):]))
	var sum uint32
	for part := []byte(nil); err == nil && size > 0; size -= len(part) {
		part, err = r.readBodyFrame(size)
		sum = crc32.Update(sum, crc32.IEEETable, part)
	}
	if err == nil {
		r.c.handler.Returned(r.delivery.Route, r.delivery.Props, sum)
	}
	return err
}

// readHeader reads a content header, stores route and the properties in r.delivery, and returns the body's size.
func (r *reader) readHeader(route []byte) (size int, err error) {
	d := &r.delivery
	if exchange, key := message.SplitRoute(route); len(exchange)+len(key)+2 != len(route) || exchange == nil {
		return 0, errMalformed
	}
	d.Route = append(d.Route[:0], route...)
	_, payload, err := r.next(wire.FrameHeader)
	if err != nil {
		return 0, err
	}
	h, err := wire.ParseHeader(payload)
	if err != nil {
		return 0, err
	}
	if h.BodySize > MaxBodyBytes {
		return 0, fmt.Errorf("a message has %d bytes, which exceeds the limit of %d", h.BodySize, MaxBodyBytes)
	}
	d.Props = append(d.Props[:0], h.Props...)
	return int(h.BodySize), nil
}

func (r *reader) readBodyFrame(remaining int) ([]byte, error) {
	_, part, err := r.next(wire.FrameBody)
	if err == nil && len(part) > remaining {
		err = errMalformed
	}
	return part, err
}

// skipShortString returns what follows the short string at the start of b, or nil if b is too short.
func skipShortString(b []byte) []byte {
	if len(b) == 0 || len(b) <= int(b[0]) {
		return nil
	}
	return b[1+int(b[0]):]
}
