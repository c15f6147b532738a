package client

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// reader is the read side of a connection. Only the goroutine of run uses it after the handshake.
type reader struct {
	c       *Conn
	frames  *wire.Reader
	timeout time.Duration // how long the server may send nothing; 0 means no limit

	// The delivery that is being received.
	receiving bool
	id        uint32
	partial   []byte
}

func newReader(c *Conn) *reader {
	r := &reader{c: c}
	r.frames = wire.NewReader(waiter{bufio.NewReaderSize(r, wire.MinFrameSize)}, nil, maxFrameBytes)
	return r
}

// waiter reads into a small buffer first, so that an idle connection does not hold a large one.
type waiter struct{ *bufio.Reader }

// Wait blocks until data can be read.
func (w waiter) Wait() error {
	_, err := w.Peek(1)
	return err
}

// Read reads from the socket, and fails if the server sends nothing for the timeout.
func (r *reader) Read(b []byte) (int, error) {
	if r.timeout > 0 {
		_ = r.c.tcp.SetReadDeadline(time.Now().Add(r.timeout))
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
		var f wire.Frame
		if f, err = r.frames.Next(); err == nil && len(f.Body) > 0 {
			err = r.dispatch(f.Body)
		}
	}
	r.frames.Close()
	r.c.Abort(err)
	r.c.handler.Failed(r.c.Err())
	close(r.c.done)
}

// dispatch handles a performative. An error ends the connection.
func (r *reader) dispatch(body []byte) error {
	switch code := wire.Code(body); {
	case code == wire.CodeTransfer && r.c.link.Receiver:
		return r.transfer(body)
	case code == wire.CodeDisposition:
		return r.disposition(body)
	case code == wire.CodeFlow:
		return r.flow(body)
	case code == wire.CodeDetach:
		var d wire.Detach
		if err := d.Parse(body); err != nil {
			return err
		}
		return r.ended(code, "detached the link", d.Error)
	case code == wire.CodeEnd, code == wire.CodeClose:
		reason, err := wire.ParseEnd(body)
		if err != nil {
			return err
		}
		if code == wire.CodeEnd {
			return r.ended(code, "ended the session", reason)
		}
		return r.ended(code, "closed the connection", reason)
	default:
		return fmt.Errorf("the server sent an unexpected frame: %s", wire.Name(code))
	}
}

// ended handles a detach, an end or a close, which is either a failure or the reply to Conn.Close.
func (r *reader) ended(code uint64, event string, reason *wire.Error) error {
	c := r.c
	c.mu.Lock()
	closing := c.closing
	c.mu.Unlock()
	if closing && reason == nil {
		if code == wire.CodeDetach {
			c.detached.notify()
		} else if code == wire.CodeClose {
			return ErrClosed
		}
		return nil
	}
	if !closing && c.writeMu.TryLock() { // otherwise the close would have to wait for the server
		_ = c.tcp.SetWriteDeadline(time.Now().Add(replyTimeout))
		c.out = wire.AppendClose(c.out, nil)
		c.flushLocked()
		c.writeMu.Unlock()
	}
	return errors.New("the server " + event + Reason(reason))
}

// Reason returns a colon and the text of a server's error, shortened for a status or a log, or "" if e is nil.
func Reason(e *wire.Error) string {
	if e == nil {
		return ""
	}
	return ": " + cmp.Or(wire.Errorf("", "%v", e).Description, "no reason given")
}

func (r *reader) flow(body []byte) error {
	var f wire.Flow
	if err := f.Parse(body); err != nil {
		return err
	}
	c := r.c
	c.mu.Lock()
	c.remoteWindow = wire.Remaining(f.NextIncomingID.N, f.IncomingWindow, c.nextOutgoing)
	if f.Handle.Set && f.LinkCredit.Set && !c.link.Receiver {
		c.credit = wire.Remaining(f.DeliveryCount.N, f.LinkCredit.N, c.deliveryCount)
	}
	cancelled := c.cancelTimer != nil && f.Handle.Set && f.LinkCredit.N == 0
	c.mu.Unlock()
	if f.Echo {
		c.needFlow.notify()
	}
	if cancelled {
		c.handler.Cancelled()
	} else if !c.link.Receiver {
		c.opened.notify()
		c.handler.Credited()
	}
	return nil
}
