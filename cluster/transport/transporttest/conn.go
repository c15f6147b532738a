package transporttest

import (
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// pipeSize is how many bytes a pipe buffers before writes block.
const pipeSize = 256 << 10

// pipe is one direction of a connection.
type pipe struct {
	net            *Net
	dir            direction
	writer, reader *Host // nil for the connections of Net.Listen and Net.Dialer

	mu            sync.Mutex // guards the following
	changed       sync.Cond
	segments      []segment
	size          int
	rate          int         // bytes per second; 0 means no limit
	arrival       *time.Timer // wakes the reader when the first segment is due
	blocked       bool        // by Partition or Stall
	readerClosed  bool
	writerClosed  bool // after a reset, not even EOF is delivered
	err           error
	readDeadline  deadline
	writeDeadline deadline
}

// deadline is a read or write deadline.
type deadline struct {
	at    time.Time
	timer *time.Timer // wakes blocked callers
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

// segment is the data of one write and its delivery time. Nil data marks EOF.
type segment struct {
	data []byte
	due  time.Time
}

// wakeAt wakes all blocked readers and writers at the given time.
func (p *pipe) wakeAt(timer **time.Timer, at time.Time) {
	if *timer != nil {
		(*timer).Reset(time.Until(at))
		return
	}
	*timer = time.AfterFunc(time.Until(at), func() {
		p.mu.Lock() // otherwise a goroutine about to wait would miss the broadcast
		defer p.mu.Unlock()
		p.changed.Broadcast()
	})
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		flowing := !p.blocked && !p.writer.isFrozen() && !p.reader.isFrozen() && len(p.segments) > 0
		switch {
		case p.err != nil:
			return 0, p.err
		case p.readerClosed:
			return 0, net.ErrClosed
		case p.readDeadline.passed():
			return 0, os.ErrDeadlineExceeded
		case flowing && !p.segments[0].due.After(time.Now()):
			return p.take(b)
		}
		if flowing {
			p.wakeAt(&p.arrival, p.segments[0].due)
		}
		p.changed.Wait()
	}
}

func (p *pipe) take(b []byte) (int, error) {
	s := &p.segments[0]
	if s.data == nil {
		return 0, io.EOF
	}
	n := copy(b, s.data)
	if s.data = s.data[n:]; len(s.data) == 0 {
		p.segments = p.segments[1:]
	}
	p.size -= n
	p.changed.Broadcast()
	return n, nil
}

func (p *pipe) write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.writerClosed || p.writer.isClosed():
			return 0, net.ErrClosed
		case p.readerClosed && !p.blocked:
			return 0, syscall.ECONNRESET
		case p.writeDeadline.passed():
			return 0, os.ErrDeadlineExceeded
		case p.size < pipeSize || p.writer != nil && p.writer.Unbounded:
			for part := range slices.Chunk(b, pipeSize) { // on a slow link, the first part arrives early
				p.push(slices.Clone(part))
			}
			return len(b), nil
		}
		p.changed.Wait()
	}
}

// push appends a segment. Its delivery time is never before that of earlier segments.
func (p *pipe) push(data []byte) {
	due := time.Now().Add(p.net.delay())
	if n := len(p.segments); n > 0 && due.Before(p.segments[n-1].due) {
		due = p.segments[n-1].due
	}
	if p.rate > 0 {
		due = due.Add(time.Duration(len(data)) * time.Second / time.Duration(p.rate))
	}
	p.segments = append(p.segments, segment{data, due})
	p.size += len(data)
	p.changed.Broadcast()
}

// conn is one end of a connection.
type conn struct {
	in, out       *pipe
	local, remote net.Addr
}

func (c *conn) Read(b []byte) (int, error)  { return c.in.read(b) }
func (c *conn) Write(b []byte) (int, error) { return c.out.write(b) }
func (c *conn) LocalAddr() net.Addr         { return c.local }
func (c *conn) RemoteAddr() net.Addr        { return c.remote }

// SyscallConn lets a node choose sendfile. The error then makes it copy the file ranges, as it does for a full socket.
func (c *conn) SyscallConn() (syscall.RawConn, error) { return nil, errors.ErrUnsupported }

func (c *conn) Close() error {
	c.out.mu.Lock()
	if !c.out.writerClosed {
		c.out.writerClosed = true
		c.out.push(nil)
	}
	c.out.mu.Unlock()
	c.in.mu.Lock()
	c.in.readerClosed = true
	c.in.mu.Unlock()
	c.in.changed.Broadcast()
	c.releasePipes()
	c.out.writer.forget(c)
	return nil
}

// releasePipes removes pipes that are closed at both ends from the network.
func (c *conn) releasePipes() {
	n := c.in.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range []*pipe{c.in, c.out} {
		p.mu.Lock()
		if p.readerClosed && p.writerClosed {
			delete(n.pipes, p)
		}
		p.mu.Unlock()
	}
}

// SetDeadline implements net.Conn.
func (c *conn) SetDeadline(t time.Time) error {
	c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *conn) SetReadDeadline(t time.Time) error { return c.in.setDeadline(&c.in.readDeadline, t) }

// SetWriteDeadline implements net.Conn.
func (c *conn) SetWriteDeadline(t time.Time) error { return c.out.setDeadline(&c.out.writeDeadline, t) }

func (p *pipe) setDeadline(d *deadline, t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
	}
	// No timer is started for a past deadline, because the race detector crashes when two
	// goroutines of a synctest bubble start timers that are already due.
	if d.at = t; !t.IsZero() && !d.passed() {
		p.wakeAt(&d.timer, t)
	}
	p.changed.Broadcast()
	return nil
}
