// Package wire encodes and decodes the frames of AMQP 1.0 (parts 2 and 5 of the specification), for both ends of a
// connection. Package amqp10 has the type system and the message format.
//
// Decoded byte slices and Raw values point into the frame. Decoding a transfer, a flow or a disposition does not
// allocate, and encoding appends to the caller's buffer.
package wire

import (
	"encoding/binary"
	"errors"
	"io"
	"sync"
)

// The protocol headers, which precede the SASL frames and the AMQP frames.
const (
	SASLHeader = "AMQP\x03\x01\x00\x00"
	AMQPHeader = "AMQP\x00\x01\x00\x00"
)

// The frame types.
const (
	FrameAMQP = 0
	FrameSASL = 1
)

const (
	// HeaderSize is the size of a frame header and of a protocol header.
	HeaderSize = 8
	// MinFrameSize is the lowest max-frame-size that a peer may demand.
	MinFrameSize = 512
)

// Frame is a received frame. An empty Body is a heartbeat.
type Frame struct {
	Type    uint8
	Channel uint16
	Body    []byte
}

// AppendHeartbeat appends an empty frame.
func AppendHeartbeat(dst []byte) []byte { return append(dst, 0, 0, 0, HeaderSize, 2, FrameAMQP, 0, 0) }

// bufferSize holds a frame of the default max-frame-size.
const bufferSize = 128 << 10

// buffers holds the read buffers that no Reader is using.
var buffers = sync.Pool{New: func() any { return new([bufferSize]byte) }}

// Reader reads frames from a stream. It must be used by one goroutine at a time. After an error of the source, such
// as a timeout, a call can be repeated without losing data.
type Reader struct {
	// MaxFrameSize limits the size of a frame, including its header.
	MaxFrameSize uint32

	src  io.Reader
	wait func() error // nil unless src can wait for data without reading it
	buf  []byte       // nil while no data is buffered
	r, w int          // buf[r:w] has not been consumed
}

// NewReader returns a Reader of unread followed by src. If src has a method Wait() error, which blocks until data
// can be read, an idle Reader holds no buffer.
func NewReader(src io.Reader, unread []byte, maxFrameSize uint32) *Reader {
	r := &Reader{src: src, MaxFrameSize: maxFrameSize, buf: unread, w: len(unread)}
	if w, ok := src.(interface{ Wait() error }); ok {
		r.wait = w.Wait
	}
	return r
}

// Close releases the buffer and discards its data. It does not close the source.
func (r *Reader) Close() {
	if len(r.buf) == bufferSize {
		buffers.Put((*[bufferSize]byte)(r.buf))
	}
	r.buf, r.r, r.w = nil, 0, 0
}

// fill reads until n bytes are buffered. It invalidates the frames that were returned before.
func (r *Reader) fill(n int) error {
	if r.w-r.r >= n {
		return nil
	}
	if r.w == r.r {
		if r.Close(); r.wait != nil {
			if err := r.wait(); err != nil {
				return err
			}
		}
	}
	if n > len(r.buf) || len(r.buf) < bufferSize {
		r.grow(n)
	} else if r.r+n > len(r.buf) {
		r.r, r.w = 0, copy(r.buf, r.buf[r.r:r.w])
	}
	m, err := io.ReadAtLeast(r.src, r.buf[r.w:], n-(r.w-r.r))
	if r.w += m; errors.Is(err, io.EOF) && r.w > r.r {
		return io.ErrUnexpectedEOF
	}
	return err
}

// grow moves the buffered data to a buffer of at least n bytes.
func (r *Reader) grow(n int) {
	var buf []byte
	if n <= bufferSize {
		buf = buffers.Get().(*[bufferSize]byte)[:]
	} else {
		buf = make([]byte, n) // at most MaxFrameSize
	}
	w := copy(buf, r.buf[r.r:r.w])
	r.Close()
	r.buf, r.w = buf, w
}

// Header reads a protocol header.
func (r *Reader) Header() (string, error) {
	if err := r.fill(HeaderSize); err != nil {
		return "", err
	}
	r.r += HeaderSize
	return string(r.buf[r.r-HeaderSize : r.r]), nil
}

// Next returns the next frame, which is valid until the Reader reads from its source again. An *Error means that the
// frame header is malformed, after which no further frame can be read.
func (r *Reader) Next() (f Frame, err error) {
	if err := r.fill(HeaderSize); err != nil {
		return f, err
	}
	h := r.buf[r.r : r.r+HeaderSize]
	size, offset := binary.BigEndian.Uint32(h), 4*uint32(h[4])
	f.Type, f.Channel = h[5], binary.BigEndian.Uint16(h[6:])
	if size > r.MaxFrameSize {
		return f, Errorf(FramingError, "frame size (%d bytes) > maximum frame size (%d bytes)", size, r.MaxFrameSize)
	}
	if offset < HeaderSize || offset > size {
		return f, Errorf(FramingError, "frame of %d bytes has the invalid data offset %d", size, h[4])
	}
	if err := r.fill(int(size)); err != nil {
		return f, err
	}
	end := r.r + int(size)
	f.Body, r.r = r.buf[r.r+int(offset):end:end], end
	return f, nil
}

// Buffered reports whether Next would return without reading from the source.
func (r *Reader) Buffered() bool {
	have := r.w - r.r
	return have >= HeaderSize && uint64(have) >= uint64(binary.BigEndian.Uint32(r.buf[r.r:]))
}

// Empty reports whether no part of a frame is buffered.
func (r *Reader) Empty() bool { return r.w == r.r }
