package conformance

import (
	"bufio"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

const eventBacklog = 4096

// conn is one client socket. A reader goroutine turns its frames into events, and exits when either
// side closes the socket.
type conn struct {
	sock     net.Conn
	codec    *codec
	frameMax atomic.Uint32 // negotiated frame-max; 0 means unlimited
	events   chan event
	ping     pinger
	done     chan struct{} // closed by close
	once     sync.Once
	reader   sync.WaitGroup
}

func dial(c *codec, address string) (*conn, error) {
	sock, err := testkit.Dial(address)
	if err != nil {
		return nil, err
	}
	out := &conn{sock: sock, codec: c, events: make(chan event, eventBacklog),
		ping: pinger{wakeup: make(chan struct{}, 1)}, done: make(chan struct{})}
	out.frameMax.Store(frameMinSize)
	out.reader.Go(out.read)
	return out, nil
}

// close closes the socket without connection.close, and waits for the reader to exit.
func (c *conn) close() {
	c.once.Do(func() { close(c.done) })
	_ = c.sock.Close() // the peer may have closed it already
	c.reader.Wait()
}

// write sends raw bytes. It fails if the broker stops reading, but not if the broker has closed the
// socket: the scenario detects that through the events that it expects.
func (c *conn) write(b []byte) error {
	if err := c.sock.SetWriteDeadline(time.Now().Add(wallTimeout)); err != nil && !errors.Is(err, net.ErrClosed) {
		return err
	}
	if _, err := c.sock.Write(b); errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("the broker did not read for %v", wallTimeout)
	}
	return nil
}

// send writes a method frame, with extra appended to its payload.
func (c *conn) send(ch uint16, name string, args map[string]any, extra []byte) error {
	m := c.codec.byName[name]
	if m == nil {
		return fmt.Errorf("no method %q", name)
	}
	payload, err := c.codec.method(m, args)
	if err != nil {
		return err
	}
	switch name {
	case "connection.tune-ok":
		c.setFrameMax(args["frame-max"])
		c.ping.heartbeats = digits(args["heartbeat"]) != "0"
	case "connection.close":
		c.ping.open.Store(false)
	}
	return c.write(frame{kind: frameMethod, channel: ch, payload: append(payload, extra...)}.append(nil, frameEnd))
}

// setFrameMax records the frame-max of a tune-ok, which limits the size of received frames.
func (c *conn) setFrameMax(v any) {
	var n uint32
	if _, err := fmt.Sscan(digits(v), &n); err == nil && (n == 0 || n >= frameMinSize) {
		c.frameMax.Store(n)
	}
}

// publish writes basic.publish, a content header and as many body frames as needed.
func (c *conn) publish(ch uint16, args, props map[string]any, body []byte) error {
	method, err := c.codec.method(c.codec.byName["basic.publish"], args)
	if err != nil {
		return err
	}
	header, err := c.codec.header(60, 0, uint64(len(body)), props)
	if err != nil {
		return err
	}
	out := frame{kind: frameMethod, channel: ch, payload: method}.append(nil, frameEnd)
	out = frame{kind: frameHeader, channel: ch, payload: header}.append(out, frameEnd)
	chunk := len(body)
	if limit := c.frameMax.Load(); limit != 0 {
		chunk = min(chunk, int(limit-frameOverhead))
	}
	for len(body) > 0 {
		n := min(chunk, len(body))
		out = frame{kind: frameBody, channel: ch, payload: body[:n]}.append(out, frameEnd)
		body = body[n:]
	}
	return c.write(out)
}

// next returns the next event, or an error after the timeout.
func (c *conn) next(timeout time.Duration) (event, error) {
	t := time.NewTimer(timeout)
	defer t.Stop()
	select {
	case e := <-c.events:
		return normalizeForLevel(c.codec.level, c.codec.recorded, e), nil
	case <-t.C:
		return event{}, fmt.Errorf("no event within %v", timeout)
	}
}

// method returns the next event, which must be the named method on channel ch.
func (c *conn) method(ch uint16, name string) (event, error) {
	e, err := c.next(wallTimeout)
	if err != nil {
		return e, fmt.Errorf("waiting for %s: %w", name, err)
	}
	if !e.is(ch, name) {
		return e, fmt.Errorf("waiting for %s on channel %d, got %v", name, ch, e)
	}
	return e, nil
}

// call sends a method and waits for the named reply.
func (c *conn) call(ch uint16, name string, args map[string]any, reply string) (event, error) {
	if err := c.send(ch, name, args, nil); err != nil {
		return event{}, err
	}
	return c.method(ch, reply)
}

func (c *conn) read() {
	r := bufio.NewReader(c.sock)
	in := newAssembler(c.codec)
	for {
		f, err := readFrame(r, c.frameMax.Load())
		if err != nil {
			c.emitFinal(r, err)
			return
		}
		e, complete, err := in.add(f)
		if err != nil {
			c.emitFinal(r, err)
			return
		}
		if complete && !c.ping.intercept(e) && !c.emit(e) {
			return
		}
	}
}

func (c *conn) emit(e event) bool {
	select {
	case c.events <- e:
		c.ping.notify()
		return true
	case <-c.done:
		return false
	}
}

// emitFinal turns the error that ended reading into the final events. A protocol header must be
// followed by the end of the stream.
func (c *conn) emitFinal(r *bufio.Reader, err error) {
	c.ping.open.Store(false)
	var header errProtocolHeader
	var decodeErr decodeError
	switch {
	case errors.As(err, &decodeErr):
		c.emit(event{kind: eventFault, detail: decodeErr.Error()})
		return
	case errors.As(err, &header):
		c.emit(event{kind: eventHeader, detail: hex.EncodeToString(header[:])})
		if _, err := r.ReadByte(); err == nil {
			c.emit(event{kind: eventFault, detail: "bytes after a protocol header"})
			return
		}
	}
	c.emit(event{kind: eventClosed})
}
