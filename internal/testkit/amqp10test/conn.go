// Package amqp10test is an AMQP 1.0 client for tests. Unlike a client library, it leaves messages encoded and grants
// no credit of its own accord, so a test sees every byte and decides about every flow.
//
// All methods are safe for concurrent use. An error that the server has sent wraps a *wire.Error.
package amqp10test

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// maxFrameBytes is the server's default limit.
const maxFrameBytes = 128 << 10

var (
	// ErrLogin means that the SASL outcome was a failure.
	ErrLogin = errors.New("login refused")
	// ErrTimeout means that the server has not sent what a call waited for.
	ErrTimeout = errors.New("timed out waiting for the server")
)

// Options configures a connection.
type Options struct {
	User, Password string
	VHost          string        // "" means the server's default
	Timeout        time.Duration // of each wait for the server; 0 means a minute
}

// Guest logs in as the default user.
var Guest = Options{User: "guest", Password: "guest"}

// Conn is an open connection. It sends no heartbeats.
type Conn struct {
	nc      net.Conn
	timeout time.Duration
	done    chan struct{} // closed when the reader has exited

	writeMu sync.Mutex // orders the writes; taken before mu, which the reader needs while a write blocks

	mu       sync.Mutex    // guards the following fields, and those of all sessions and links
	changed  chan struct{} // closed and replaced after each frame
	err      error         // why the connection has ended
	sessions []*Session    // by channel
}

// Dial opens a connection to a TCP address.
func Dial(address string, o Options) (*Conn, error) {
	nc, err := testkit.Dial(address)
	if err != nil {
		return nil, err
	}
	return Open(nc, o)
}

// Open logs in with PLAIN. It closes nc if it fails.
func Open(nc net.Conn, o Options) (*Conn, error) {
	c := &Conn{nc: nc, timeout: cmp.Or(o.Timeout, time.Minute), done: make(chan struct{}), changed: make(chan struct{})}
	r := wire.NewReader(nc, nil, maxFrameBytes)
	_ = nc.SetDeadline(time.Now().Add(c.timeout)) // a broken socket fails below
	if err := handshake(nc, r, &o); err != nil {
		_ = nc.Close()
		return nil, err
	}
	_ = nc.SetDeadline(time.Time{})
	go c.read(r) // ends with the socket
	return c, nil
}

func handshake(nc net.Conn, r *wire.Reader, o *Options) error {
	// exchange sends a protocol header and a frame, and returns the server's frame with the given number.
	exchange := func(request []byte, frames int) (f wire.Frame, err error) {
		if _, err = nc.Write(request); err == nil {
			_, err = r.Header()
		}
		for ; frames > 0 && err == nil; frames-- {
			f, err = r.Next()
		}
		return f, err
	}
	f, err := exchange(wire.AppendSASLInit([]byte(wire.SASLHeader), "PLAIN", []byte("\x00"+o.User+"\x00"+o.Password)), 2)
	if err != nil {
		return err
	}
	if outcome, err := wire.ParseSASLOutcome(f.Body); err != nil || outcome != wire.SASLOK {
		return cmp.Or(err, ErrLogin)
	}
	open := wire.Open{ContainerID: "test", MaxFrameSize: wire.Some(maxFrameBytes)}
	if o.VHost != "" {
		open.Hostname = "vhost:" + o.VHost
	}
	if f, err = exchange(open.Append([]byte(wire.AMQPHeader)), 1); err == nil {
		err = open.Parse(f.Body)
	}
	if err != nil || !open.Properties.Lookup("amqp:connection-establishment-failed").Bool() {
		return err
	}
	if f, err = r.Next(); err != nil {
		return err
	}
	return parseEnd("connection closed", f.Body)
}

// parseEnd returns the error for an end or a close.
func parseEnd(event string, body []byte) error {
	reason, err := wire.ParseEnd(body)
	return cmp.Or(err, ended(event, reason))
}

func ended(event string, reason *wire.Error) error {
	if reason == nil {
		return errors.New(event)
	}
	return fmt.Errorf("%s: %w", event, reason)
}

// Condition returns the condition of an error that the server has sent, or "" for any other error.
func Condition(err error) string {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e.Condition
	}
	return ""
}

func (c *Conn) read(r *wire.Reader) {
	defer close(c.done)
	defer c.nc.Close()
	defer r.Close()
	for {
		f, err := r.Next()
		c.mu.Lock()
		switch {
		case err != nil || len(f.Body) == 0:
		case wire.Code(f.Body) == wire.CodeClose:
			err = parseEnd("connection closed", f.Body)
		case int(f.Channel) >= len(c.sessions):
			err = fmt.Errorf("the server sent a frame on the unused channel %d", f.Channel)
		default:
			err = c.sessions[f.Channel].handle(f.Body)
		}
		c.err = err
		close(c.changed)
		c.changed = make(chan struct{})
		c.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// write sends the frames that build returns, which runs with mu held. The reader reports a failed socket.
func (c *Conn) write(build func() []byte) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	c.mu.Lock()
	frames := build()
	c.mu.Unlock()
	if len(frames) > 0 {
		_, _ = c.nc.Write(frames)
	}
}

// await waits until done returns true or failure returns an error. Both run with mu held.
func (c *Conn) await(timeout time.Duration, failure func() error, done func() bool) error {
	expired := time.After(timeout)
	for {
		c.mu.Lock()
		ok, err, changed := done(), failure(), c.changed
		c.mu.Unlock()
		if ok {
			return nil
		} else if err != nil {
			return err
		}
		select {
		case <-changed:
		case <-expired:
			return ErrTimeout
		}
	}
}

// Wait returns why the connection has ended, once it has.
func (c *Conn) Wait() error {
	<-c.done
	return c.err
}

// Close closes the connection. It waits for the server's close, which shows that the server has released the links.
func (c *Conn) Close() {
	defer time.AfterFunc(c.timeout, func() { _ = c.nc.Close() }).Stop()
	c.write(func() []byte { return wire.AppendClose(nil, nil) })
	<-c.done
}

// Session is a session whose own incoming window never closes.
type Session struct {
	c       *Conn
	channel uint16

	err                                      error   // why the server has ended the session
	links                                    []*Link // by handle
	nextIncoming, nextOutgoing, nextDelivery uint32
	window                                   uint32 // transfer frames that the server still takes
	flows                                    int    // received flows without a link
	outcomes                                 map[uint32]wire.State
	requests, responses                      *Link // see Request
}

// Begin begins a session. The methods of the session report a failure.
func (c *Conn) Begin() *Session {
	s := &Session{c: c, outcomes: map[uint32]wire.State{}}
	c.write(func() []byte {
		s.channel, c.sessions = uint16(len(c.sessions)), append(c.sessions, s)
		return (&wire.Begin{IncomingWindow: math.MaxInt32, OutgoingWindow: math.MaxInt32}).Append(nil, s.channel)
	})
	return s
}

func (s *Session) failure() error { return cmp.Or(s.err, s.c.err) }

// flow returns the session's part of a flow.
func (s *Session) flow() wire.Flow {
	return wire.Flow{NextIncomingID: wire.Some(s.nextIncoming), IncomingWindow: math.MaxInt32,
		NextOutgoingID: s.nextOutgoing, OutgoingWindow: math.MaxInt32}
}

// Window asks the server how many transfer frames it takes. The server has then read all earlier frames.
func (s *Session) Window() (frames int, err error) {
	var before int
	s.c.write(func() []byte {
		f := s.flow()
		f.Echo, before = true, s.flows
		return f.Append(nil, s.channel)
	})
	err = s.c.await(s.c.timeout, s.failure, func() bool {
		frames = int(s.window)
		return s.flows > before
	})
	return frames, err
}

// handle handles a frame. An error ends the connection.
func (s *Session) handle(body []byte) (err error) {
	// The server uses the client's handles.
	onLink := func(handle uint32, parseErr error, f func(l *Link) error) error {
		if parseErr != nil || int(handle) >= len(s.links) {
			return cmp.Or(parseErr, fmt.Errorf("the server used the unknown handle %d", handle))
		}
		return f(s.links[handle])
	}
	switch code := wire.Code(body); code {
	case wire.CodeBegin:
		var b wire.Begin
		err = b.Parse(body)
		s.nextIncoming, s.window = b.NextOutgoingID, b.IncomingWindow
	case wire.CodeAttach:
		var a wire.Attach
		err = a.Parse(body)
		return onLink(a.Handle, err, func(l *Link) error { return l.handleAttach(&a) })
	case wire.CodeFlow:
		var f wire.Flow
		err = f.Parse(body)
		if s.window = wire.Remaining(f.NextIncomingID.N, f.IncomingWindow, s.nextOutgoing); f.Handle.Set {
			return onLink(f.Handle.N, err, func(l *Link) error { return l.handleFlow(&f) })
		}
		s.flows++
	case wire.CodeTransfer:
		var t wire.Transfer
		err = t.Parse(body)
		s.nextIncoming++
		return onLink(t.Handle, err, func(l *Link) error { return l.handleTransfer(&t) })
	case wire.CodeDisposition:
		var d wire.Disposition
		err = d.Parse(body)
		for id := d.First; id <= d.Last; id++ {
			s.outcomes[id] = d.State
		}
	case wire.CodeDetach:
		var d wire.Detach
		err = d.Parse(body)
		return onLink(d.Handle, err, func(l *Link) error {
			l.err = ended("link detached", d.Error)
			return nil
		})
	case wire.CodeEnd:
		s.err = parseEnd("session ended", body)
	default:
		err = fmt.Errorf("the server sent %s", wire.Name(code))
	}
	return err
}
