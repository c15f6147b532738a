package quorum

import (
	"encoding/binary"
	"sync"
)

// loopback is the Sender through which a node sends frames to itself, so that local clients take
// the same path as remote ones. Frames are handled in order, by one goroutine at a time. That is
// usually the goroutine of run. Waking it costs more than handling a small frame, so a goroutine that
// holds no conflicting lock can take its place; see drain and ifIdle.
type loopback struct {
	handle func(kind byte, body []byte) error

	mu          sync.Mutex // guards the fields below
	changed     sync.Cond  // wakes run
	queued      *buffer    // frames, each with a length of 4 bytes and its kind; nil if there are none
	draining    bool       // a goroutine is handling frames
	deferrals   int        // goroutines between deferWakeup and drain
	inlineCalls int        // calls of ifIdle in progress
	closed      bool
}

// buffer is a byte slice from bufferPool.
type buffer struct{ b []byte }

var bufferPool = sync.Pool{New: func() any { return new(buffer) }}

// The capacities of the buffers that are reused.
const (
	minPooledBuffer = 128
	maxPooledBuffer = 8 << 20
)

func getBuffer() *buffer { return bufferPool.Get().(*buffer) }

func (b *buffer) recycle() {
	if b.b = b.b[:0]; cap(b.b) >= minPooledBuffer && cap(b.b) <= maxPooledBuffer {
		bufferPool.Put(b)
	}
}

func newLoopback(handle func(kind byte, body []byte) error) *loopback {
	l := &loopback{handle: handle}
	l.changed.L = &l.mu
	return l
}

// Send implements Sender.
func (l *loopback) Send(kind byte, encode func(dst []byte) []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return errUndeliverable
	}
	if l.queued == nil {
		l.queued = getBuffer()
	}
	start := len(l.queued.b)
	b := encode(append(l.queued.b, 0, 0, 0, 0, kind))
	binary.LittleEndian.PutUint32(b[start:], uint32(len(b)-start))
	if l.queued.b = b; l.deferrals == 0 && !l.draining {
		l.changed.Signal()
	}
	return nil
}

// deferWakeup announces a call of drain, so that Send need not wake run. The caller must not block
// in between.
func (l *loopback) deferWakeup() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deferrals++
}

// maxInlineWorkBytes is the size of the frames or entries above which a goroutine that has other duties
// leaves them to the loopback's goroutine or to the driver.
const maxInlineWorkBytes = 16 << 10

// drain handles the frames that are queued now if they are small, and leaves all others to run. The
// caller must hold no lock.
func (l *loopback) drain() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deferrals--
	if l.queued != nil && len(l.queued.b) <= maxInlineWorkBytes {
		l.drainLocked()
	}
	if l.queued != nil && !l.draining || l.closed {
		l.changed.Signal()
	}
}

// ifIdle calls f and returns true if all frames have been handled. f can then handle a frame of its
// own without overtaking one.
func (l *loopback) ifIdle(f func()) bool {
	l.mu.Lock()
	if l.queued != nil || l.draining || l.closed {
		l.mu.Unlock()
		return false
	}
	l.inlineCalls++
	l.mu.Unlock()
	f()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.inlineCalls--; l.closed {
		l.changed.Signal()
	}
	return true
}

// run handles frames until the loopback is closed and no goroutine handles a frame any more.
func (l *loopback) run() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for !l.closed || l.queued != nil || l.draining || l.inlineCalls > 0 {
		if !l.drainLocked() {
			l.changed.Wait()
		}
	}
}

// drainLocked handles the queued frames, with l.mu released. It returns false if there are none, or
// if another goroutine is handling frames.
func (l *loopback) drainLocked() bool {
	frames := l.queued
	if frames == nil || l.draining {
		return false
	}
	l.queued, l.draining = nil, true
	l.mu.Unlock()
	for b := frames.b; len(b) > 0; {
		size := binary.LittleEndian.Uint32(b)
		if err := l.handle(b[4], b[5:size:size]); err != nil {
			panic(err) // this node encoded the frame itself
		}
		b = b[size:]
	}
	frames.recycle()
	l.mu.Lock()
	l.draining = false
	return true
}

func (l *loopback) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.changed.Signal()
}
