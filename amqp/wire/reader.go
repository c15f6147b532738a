package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
)

// readBufferSize is the size of the read buffer in bytes. A smaller buffer costs more system calls,
// and a larger one gains little.
const readBufferSize = 64 << 10

// Waiter is implemented by sources that can wait for data without reading it. A Reader returns its
// buffer to the pool before it waits, so that idle connections need little memory.
type Waiter interface {
	// Wait blocks until Read would not block. If Read would fail, Wait returns that error.
	Wait() error
}

// FrameHead is the header of a frame.
type FrameHead struct {
	Type    uint8
	Channel uint16
	Size    uint32 // of the payload, in bytes
}

// Reader reads frames from a stream. For each frame call Head, then Payload or
// ReadInto. It must be used by one goroutine at a time.
type Reader struct {
	src      io.Reader
	wait     func() error // nil if src is not a Waiter
	buf      *[readBufferSize]byte
	r, w     int // buf[r:w] has been read from src but not consumed
	head     FrameHead
	frameMax uint32
	largeBuf []byte // for payloads that do not fit in buf
}

// bufferPool holds the read buffers that no Reader is using.
var bufferPool = sync.Pool{New: func() any { return new([readBufferSize]byte) }}

// NewReader returns a Reader that rejects frames above InitialFrameMax until SetFrameMax is called.
// If src is a Waiter, the Reader uses its Wait method.
func NewReader(src io.Reader) *Reader {
	r := &Reader{src: src, frameMax: InitialFrameMax}
	if w, ok := src.(Waiter); ok {
		r.wait = w.Wait
	}
	return r
}

// SetFrameMax sets the negotiated frame_max in bytes; 0 means no limit.
func (r *Reader) SetFrameMax(n uint32) { r.frameMax = n }

// Close returns the buffer to the pool and discards any unconsumed data. It does not close the
// source.
func (r *Reader) Close() {
	if r.buf != nil {
		bufferPool.Put(r.buf)
		r.buf, r.r, r.w = nil, 0, 0
	}
	r.largeBuf = nil
}

// TakeBuffered returns a copy of the unconsumed data, of which there must be some, and calls Close.
func (r *Reader) TakeBuffered() []byte {
	defer r.Close()
	return append([]byte(nil), r.buf[r.r:r.w]...)
}

// fill reads until n bytes are buffered. It may overwrite consumed data, which invalidates slices
// returned earlier.
func (r *Reader) fill(n int) error {
	if r.w == r.r && r.wait != nil {
		r.Close()
		if err := r.wait(); err != nil {
			return err
		}
	}
	if r.buf == nil {
		r.buf = bufferPool.Get().(*[readBufferSize]byte)
	}
	if r.r > 0 && r.r+n > readBufferSize || r.r == r.w {
		r.w = copy(r.buf[:], r.buf[r.r:r.w])
		r.r = 0
	}
	m, err := io.ReadAtLeast(r.src, r.buf[r.w:], n-(r.w-r.r))
	r.w += m
	if errors.Is(err, io.EOF) && r.w > r.r {
		return io.ErrUnexpectedEOF
	}
	return err
}

// Peek returns the next n bytes without consuming them. n must be at most 64 KiB.
func (r *Reader) Peek(n int) ([]byte, error) {
	if r.w-r.r < n {
		if err := r.fill(n); err != nil {
			return nil, err
		}
	}
	return r.buf[r.r : r.r+n], nil
}

// Skip consumes n bytes that Peek has returned.
func (r *Reader) Skip(n int) { r.r += n }

// Head waits for the next frame and returns its header. For a frame above the limit the error is a
// *message.Error with code 501. If the source times out, Head can be called again without losing
// data.
func (r *Reader) Head() (FrameHead, error) {
	b, err := r.Peek(7)
	if err != nil {
		return FrameHead{}, err
	}
	r.head = FrameHead{b[0], binary.BigEndian.Uint16(b[1:]), binary.BigEndian.Uint32(b[3:])}
	// RabbitMQ allows a payload of exactly frame_max bytes.
	if r.frameMax > 0 && r.head.Size > r.frameMax {
		return r.head, badFrame(r.head.Type, nil,
			fmt.Sprintf("{frame_too_large,%d,%d}", r.head.Size, r.frameMax-FrameOverhead))
	}
	r.r += 7
	return r.head, nil
}

// Payload reads the payload of the frame that Head returned last. The result points into the buffer
// and is valid until the Reader next reads from the source. If Buffered returns true, the next
// frame needs no such read.
func (r *Reader) Payload() ([]byte, error) {
	n := int(r.head.Size)
	if n+1 > readBufferSize {
		if cap(r.largeBuf) < n {
			r.largeBuf = make([]byte, n)
		}
		payload := r.largeBuf[:n] // ReadInto may set largeBuf to nil
		return payload, r.ReadInto(payload)
	}
	b, err := r.Peek(n + 1)
	if err != nil {
		return nil, unexpectedEOF(err)
	}
	r.r += n + 1
	return b[:n], r.checkEnd(b[n], b[:n])
}

// ReadInto is like Payload, but for large frames: it reads directly into dst, whose length must be
// the frame's Size.
func (r *Reader) ReadInto(dst []byte) error {
	var n int
	if r.buf != nil {
		n = copy(dst, r.buf[r.r:r.w])
		r.r += n
	}
	if n < len(dst) {
		if _, err := io.ReadFull(r.src, dst[n:]); err != nil {
			return unexpectedEOF(err)
		}
	}
	b, err := r.Peek(1)
	if err != nil {
		return unexpectedEOF(err)
	}
	r.r++
	return r.checkEnd(b[0], dst)
}

// unexpectedEOF converts io.EOF, which inside a frame is an error, to io.ErrUnexpectedEOF.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

func (r *Reader) checkEnd(end byte, payload []byte) error {
	if end == FrameEnd {
		return nil
	}
	return badFrame(r.head.Type, payload, "{invalid_frame_end_marker,"+strconv.Itoa(int(end))+"}")
}

// Buffered reports whether the next frame is completely in the buffer, so that it can be consumed
// without reading from the source.
func (r *Reader) Buffered() bool {
	have := r.w - r.r
	if have < 7 {
		return false
	}
	size := uint64(binary.BigEndian.Uint32(r.buf[r.r+3:]))
	return uint64(have) >= size+FrameOverhead
}
