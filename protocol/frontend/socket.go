package frontend

import (
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/leveretmq/leveret/internal/nonblock"
)

// ErrIdle interrupts a Read between two frames of a connection that has become idle. The reader
// should release its read buffer and call Wait. See SetBetweenFrames.
var ErrIdle = errors.New("frontend: idle")

// longAgo is a read deadline in the past, which interrupts a read.
var longAgo = time.Unix(1, 0)

// Socket is the read side of a connection. Only the connection's reader goroutine may use it,
// except for Wake.
//
// The read deadline interrupts the reader for three reasons, so that a connection needs no timer of
// its own: another goroutine has work for the reader (Wake), a heartbeat or timeout is due, or the
// connection has become idle. Each interruption runs the checks and Handler.HandleWakeup on the reader.
//
// A socket is cold (idle) or warm (busy). A cold socket waits for data without a read buffer, which
// costs two more system calls for each read. A warm socket waits in Read with its buffer. A socket
// becomes warm after warmReads reads within coldAfter, and cold again after coldAfter without data.
type Socket struct {
	nc       net.Conn
	raw      syscall.RawConn // if nil, Wait reads one byte instead of peeking
	secure   *tlsSocket      // may be nil
	read     func([]byte) (int, error)
	onWakeup func() (next time.Time, err error) // Conn.wakeup
	flush    func()                             // writes the reader's output before the reader waits
	onInput  func()                             // follows each read that returns data

	// Owned by the reader.
	heard         bool      // data has arrived since the last takeHeard
	active        bool      // data has arrived since the last checkIdle
	betweenFrames bool      // Read may return ErrIdle
	stalled       bool      // onWakeup runs for a reader that has stopped reading
	next          time.Time // when onWakeup must run again
	cold          bool
	hasFirst      bool // Wait or HasInput has read a byte into first, which the next Read returns
	first         [1]byte
	coldAt        time.Time // when a warm socket becomes cold if no data arrives
	coldReads     readCount
	received      traffic
	ws            *webSocket // nil unless the connection uses WebSocket

	quiesce quiesce
	woken   chan struct{}  // has capacity 1; wakes a reader that waits outside Read
	wakes   *atomic.Uint64 // counts the calls of Wake; shared by the sockets of an Acceptor

	mu      sync.Mutex // guards pending and the read deadline
	pending bool       // the reader was interrupted and has not run onWakeup since
}

// readCount counts the reads of a cold socket since a point in time.
type readCount struct {
	n     int
	since time.Time
}

// traffic counts the bytes received and the reads that returned them.
type traffic struct{ bytes, reads atomic.Uint64 }

const (
	coldAfter = 200 * time.Millisecond
	warmReads = 8
)

// newSocket returns the read side of nc, which counts the calls of Wake in wakes.
func newSocket(nc net.Conn, wakes *atomic.Uint64) *Socket {
	s := &Socket{nc: nc, secure: tlsSocketOf(nc), wakes: wakes, woken: make(chan struct{}, 1), flush: func() {},
		onInput: func() {}, cold: true}
	if s.secure != nil {
		s.read = s.secure.read
	} else {
		s.read = nonblock.NewReader(nc).Read
	}
	if sc, ok := nc.(syscall.Conn); ok && canPeek {
		if raw, err := sc.SyscallConn(); err == nil {
			s.raw = raw
		}
	}
	return s
}

// belowTLS returns the connection that nc wraps if nc uses TLS, and nc itself otherwise.
func belowTLS(nc net.Conn) net.Conn {
	if wrapper, ok := nc.(interface{ NetConn() net.Conn }); ok {
		return belowTLS(wrapper.NetConn())
	}
	return nc
}

// rawConn returns the system's socket below nc, which may use TLS, or nil if there is none.
func rawConn(nc net.Conn) syscall.RawConn {
	if sc, ok := belowTLS(nc).(syscall.Conn); ok {
		if raw, err := sc.SyscallConn(); err == nil {
			return raw
		}
	}
	return nil
}

// IsReset reports whether err means that the client has reset the connection.
func IsReset(err error) bool { return errors.Is(err, errReset) }

// Wake makes the reader run Handler.HandleWakeup soon. Any goroutine may call it, with any lock
// held.
func (s *Socket) Wake() {
	s.wakes.Add(1)
	s.interrupt()
}

// interrupt is like Wake, but does not count as work for Registry.Settle.
func (s *Socket) interrupt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending {
		return
	}
	s.pending = true
	s.nc.SetReadDeadline(longAgo)
	Signal(s.woken)
}

// suspendWakeups keeps Wake from interrupting reads until resumeWakeups. The reader must not call
// Read or Wait in between.
func (s *Socket) suspendWakeups() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = true // interrupt does nothing while this is set
	s.nc.SetReadDeadline(time.Time{})
}

// resumeWakeups ends suspendWakeups. It interrupts the next read, in case Wake has been called.
func (s *Socket) resumeWakeups() {
	s.mu.Lock()
	s.pending = false
	s.mu.Unlock()
	s.interrupt()
}

// SetBetweenFrames tells the socket whether the reader is waiting for the start of a frame. Only
// then may Read return ErrIdle. A protocol that keeps its read buffer never calls it.
func (s *Socket) SetBetweenFrames(between bool) { s.betweenFrames = between }

// takeHeard reports whether data has arrived since the last call. It serves heartbeat checks.
func (s *Socket) takeHeard() bool {
	heard := s.heard
	s.heard = false
	return heard
}

// Read reads the available data like a net.Conn. Before it waits, it flushes the connection's
// Writer. While it waits, it handles wake-ups, and returns their error.
func (s *Socket) Read(b []byte) (int, error) {
	if s.ws != nil {
		return s.ws.read(b)
	}
	return s.readRaw(b)
}

// readRaw is Read below WebSocket.
func (s *Socket) readRaw(b []byte) (int, error) {
	if s.hasFirst && len(b) > 0 {
		s.hasFirst = false
		n := copy(b, s.first[:])
		if s.secure != nil {
			n += s.secure.readArrived(b[n:])
		}
		s.countReceived(n)
		return n, nil
	}
	for {
		s.flush()
		n, err := s.read(b)
		if n > 0 {
			s.countReceived(n)
			return n, nil
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			err = s.runWakeup()
		}
		if err != nil {
			return 0, err
		}
	}
}

func (s *Socket) countReceived(n int) {
	s.heard, s.active = true, true
	s.received.bytes.Add(uint64(n))
	s.received.reads.Add(1)
	s.onInput()
}

// Wait blocks until data can be read, if the socket is cold. The caller needs no read buffer until
// then. For a warm socket Wait returns immediately, and Read blocks instead.
func (s *Socket) Wait() error {
	for s.cold && !s.hasFirst && (s.ws == nil || !s.ws.ready()) {
		s.flush()
		err := s.awaitReadable()
		if err == nil {
			s.countRead()
			return nil
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			err = s.runWakeup()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitReadable blocks until data can be read.
func (s *Socket) awaitReadable() error {
	if s.raw != nil {
		return s.raw.Read(readable) // calls readable until it returns true
	}
	n, err := s.read(s.first[:])
	if s.hasFirst = n > 0; s.hasFirst {
		s.heard, s.active = true, true
		return nil
	}
	return err
}

// countRead counts a read of a cold socket, and makes the socket warm if reads are frequent.
func (s *Socket) countRead() {
	if s.coldReads.n++; s.coldReads.n < warmReads {
		return
	}
	now := time.Now()
	s.cold = now.Sub(s.coldReads.since) > coldAfter
	s.coldReads = readCount{since: now}
	if !s.cold {
		s.coldAt = now.Add(coldAfter)
		s.setDeadline(s.coldAt) // for checkIdle
	}
}

// setDeadline sets the read deadline, unless an interruption is pending.
func (s *Socket) setDeadline(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.pending {
		s.nc.SetReadDeadline(t)
	}
}

// runWakeup runs onWakeup and sets the next read deadline.
func (s *Socket) runWakeup() error {
	s.mu.Lock()
	s.pending = false
	s.mu.Unlock()
	next, err := s.onWakeup()
	if err != nil {
		return err
	}
	next = Earlier(next, s.reportQuiet())
	s.next = next
	idle := s.checkIdle(&next)
	s.setDeadline(next)
	if idle {
		return ErrIdle
	}
	return nil
}

// checkIdle makes a warm socket cold and returns true if no data has arrived for coldAfter.
// Otherwise it lowers *next to the time of the next check.
func (s *Socket) checkIdle(next *time.Time) (idle bool) {
	if s.cold {
		return false
	}
	now, active := time.Now(), s.active
	s.active = false
	switch {
	case active || !s.betweenFrames || s.stalled:
		s.coldAt = now.Add(coldAfter)
	case !now.Before(s.coldAt):
		s.cold = true
		return true
	}
	*next = Earlier(*next, s.coldAt)
	return false
}

// Earlier returns the earlier of two times, where the zero time means never. It combines the
// deadlines of Handler.HandleWakeup.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
