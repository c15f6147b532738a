package wire

import (
	"bytes"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/leveretmq/leveret/internal/message"
)

// frame returns an encoded frame.
func frame(kind uint8, ch uint16, payload []byte) []byte {
	dst, at := beginFrame(nil, kind, ch)
	return endFrame(append(dst, payload...), at)
}

// pattern returns n bytes whose values depend on their position.
func pattern(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i % 251)
	}
	return b
}

// TestReaderSizes reads frames with sizes around that of the buffer, from sources that split the
// stream in different ways.
func TestReaderSizes(t *testing.T) {
	sizes := []int{0, 1, 7, 8, 4088, 4096, readBufferSize - 9, readBufferSize - 8, readBufferSize - 7,
		readBufferSize - 1, readBufferSize, readBufferSize + 1, 131072, 2 * readBufferSize, 3}
	var stream []byte
	for i, size := range sizes {
		stream = append(stream, frame(FrameBody, uint16(i), pattern(size))...)
	}
	for _, c := range []struct {
		name string
		wrap func(io.Reader) io.Reader
	}{
		{"whole reads", func(r io.Reader) io.Reader { return r }},
		{"one byte at a time", iotest.OneByteReader},
		{"halves", iotest.HalfReader},
		{"data with its error", iotest.DataErrReader},
		{"waiting source", func(r io.Reader) io.Reader { return &waitingReader{Reader: r} }},
	} {
		for _, into := range []bool{false, true} {
			t.Run(c.name, func(t *testing.T) {
				r := NewReader(c.wrap(bytes.NewReader(stream)))
				r.SetFrameMax(131072)
				for i, size := range sizes {
					checkFrame(t, r, into, FrameHead{FrameBody, uint16(i), uint32(size)})
				}
				if _, err := r.Head(); err != io.EOF {
					t.Errorf("after the last frame: %v", err)
				}
			})
		}
	}
}

// readFrame reads one frame, with ReadInto if into is set and otherwise with Payload.
func readFrame(r *Reader, into bool) (h FrameHead, payload []byte, err error) {
	if h, err = r.Head(); err != nil {
		return h, nil, err
	}
	if into {
		payload = make([]byte, h.Size)
		err = r.ReadInto(payload)
	} else {
		payload, err = r.Payload()
	}
	return h, payload, err
}

func checkFrame(t *testing.T, r *Reader, into bool, want FrameHead) {
	t.Helper()
	h, got, err := readFrame(r, into)
	if err != nil || h != want || !bytes.Equal(got, pattern(int(want.Size))) {
		t.Fatalf("frame %+v, error %v, want %+v", h, err, want)
	}
}

// EOF inside a frame is distinguished from EOF between frames.
func TestReaderEndOfStream(t *testing.T) {
	whole := frame(FrameBody, 1, pattern(40))
	for _, into := range []bool{false, true} {
		for n := range len(whole) {
			for _, src := range []io.Reader{bytes.NewReader(whole[:n]),
				&waitingReader{Reader: bytes.NewReader(whole[:n])}} {
				want := io.ErrUnexpectedEOF
				if n == 0 {
					want = io.EOF
				}
				if _, _, err := readFrame(NewReader(src), into); err != want {
					t.Errorf("%d bytes: %v, want %v", n, err, want)
				}
			}
		}
	}
}

// Payloads stay valid while Buffered returns true. The broker relies on that to process a batch of
// publishes before it copies any of them.
func TestReaderPayloadsStayValidWhileBuffered(t *testing.T) {
	var stream []byte
	for i := range 10000 {
		stream = append(stream, frame(FrameMethod, 1, pattern(20+i%50))...)
	}
	r := NewReader(bytes.NewReader(stream))
	var views [][]byte
	batches, frames := 0, 0
	for {
		h, err := r.Head()
		if err == io.EOF {
			break
		}
		view, err := r.Payload()
		if err != nil || h.Channel != 1 {
			t.Fatalf("frame %d: %+v, %v", frames, h, err)
		}
		views = append(views, view)
		if r.Buffered() {
			continue
		}
		for _, view := range views {
			if !bytes.Equal(view, pattern(20+frames%50)) {
				t.Fatalf("view of frame %d changed", frames)
			}
			frames++
		}
		views, batches = views[:0], batches+1
	}
	if frames != 10000 || batches > len(stream)/readBufferSize+2 {
		t.Errorf("%d frames in %d batches", frames, batches)
	}
}

func TestReaderBuffered(t *testing.T) {
	one := frame(FrameMethod, 1, pattern(10))
	for _, c := range []struct {
		name string
		more []byte // what follows one frame in the same read
		want bool
	}{
		{"nothing", nil, false},
		{"part of a frame header", one[:6], false},
		{"a frame header", one[:7], false},
		{"all but the end", one[:len(one)-1], false},
		{"a whole frame", one, true},
		{"a size that would overflow", []byte{3, 0, 1, 0xff, 0xff, 0xff, 0xff, 0}, false},
	} {
		r := NewReader(bytes.NewReader(append(bytes.Clone(one), c.more...)))
		checkFrame(t, r, false, FrameHead{FrameMethod, 1, 10})
		if got := r.Buffered(); got != c.want {
			t.Errorf("%s: %t", c.name, got)
		}
	}
	if NewReader(strings.NewReader("")).Buffered() {
		t.Error("a new Reader has something buffered")
	}
}

// Before SetFrameMax, a frame above InitialFrameMax is rejected without reading its payload.
func TestReaderLimit(t *testing.T) {
	src := bytes.NewReader(frame(FrameMethod, 0, pattern(InitialFrameMax+1)))
	r := NewReader(iotest.OneByteReader(src))
	_, err := r.Head()
	var reply *message.Error
	if !errors.As(err, &reply) || reply.Code != message.FrameError {
		t.Fatalf("error %v", err)
	}
	if read := int(src.Size()) - src.Len(); read != 7 {
		t.Errorf("%d bytes were read for a frame that is refused", read)
	}
	r = NewReader(bytes.NewReader(frame(FrameMethod, 0, pattern(InitialFrameMax))))
	checkFrame(t, r, false, FrameHead{FrameMethod, 0, InitialFrameMax})
}

func TestReaderPeekAndSkip(t *testing.T) {
	stream := "AMQP\x00\x00\x09\x01" + string(frame(FrameBody, 2, pattern(3)))
	r := NewReader(iotest.OneByteReader(strings.NewReader(stream)))
	for range 2 {
		if b, err := r.Peek(8); string(b) != "AMQP\x00\x00\x09\x01" || err != nil {
			t.Fatalf("peeked %q, error %v", b, err)
		}
	}
	r.Skip(8)
	checkFrame(t, r, false, FrameHead{FrameBody, 2, 3})
}

// A read that times out loses no data. Heartbeat timing uses read deadlines.
func TestReaderTimeoutLosesNothing(t *testing.T) {
	whole := frame(FrameBody, 1, pattern(40))
	for n := range len(whole) {
		src := &scriptedReader{parts: [][]byte{whole[:n], nil, whole[n:]}}
		r := NewReader(src)
		timeouts := 0
		var h FrameHead
		var err error
		for h, err = r.Head(); errors.Is(err, os.ErrDeadlineExceeded); h, err = r.Head() {
			timeouts++
		}
		if err != nil || h != (FrameHead{FrameBody, 1, 40}) {
			t.Fatalf("split at %d: head %+v, error %v", n, h, err)
		}
		var got []byte
		for got, err = r.Payload(); errors.Is(err, os.ErrDeadlineExceeded); got, err = r.Payload() {
			timeouts++
		}
		if err != nil || timeouts != 1 || !bytes.Equal(got, pattern(40)) {
			t.Errorf("split at %d: %d timeouts, error %v", n, timeouts, err)
		}
	}
}

// scriptedReader returns one part per read. A nil part is a timeout.
type scriptedReader struct{ parts [][]byte }

func (s *scriptedReader) Read(p []byte) (int, error) {
	for len(s.parts) > 0 && s.parts[0] != nil && len(s.parts[0]) == 0 {
		s.parts = s.parts[1:]
	}
	if len(s.parts) == 0 {
		return 0, io.EOF
	}
	if s.parts[0] == nil {
		s.parts = s.parts[1:]
		return 0, os.ErrDeadlineExceeded
	}
	n := copy(p, s.parts[0])
	s.parts[0] = s.parts[0][n:]
	return n, nil
}

// waitingReader is a source that implements Waiter, like a socket.
type waitingReader struct {
	io.Reader
	waits  int
	onWait func()
	err    error
}

func (w *waitingReader) Wait() error {
	w.waits++
	if w.onWait != nil {
		w.onWait()
	}
	return w.err
}

// An idle connection holds no memory: both the read buffer and the buffer for oversized frames are
// released before the source is asked to wait.
func TestReaderReleasesBuffersWhileWaiting(t *testing.T) {
	stream := append(frame(FrameMethod, 1, pattern(10)), frame(FrameHeader, 1, pattern(2*readBufferSize))...)
	src := &waitingReader{Reader: bytes.NewReader(append(stream, frame(FrameMethod, 1, pattern(10))...))}
	r := NewReader(src)
	r.SetFrameMax(0)
	src.onWait = func() {
		if r.buf != nil || r.largeBuf != nil {
			t.Error("a buffer is held while waiting")
		}
	}
	for _, size := range []int{10, 2 * readBufferSize, 10} {
		head := FrameHead{FrameMethod, 1, uint32(size)}
		if size > readBufferSize {
			head.Type = FrameHeader
		}
		checkFrame(t, r, false, head)
	}
	if _, err := r.Head(); err != io.EOF || src.waits < 2 {
		t.Errorf("error %v after %d waits", err, src.waits)
	}
}

func TestReaderWaitError(t *testing.T) {
	failed := errors.New("woken")
	src := &waitingReader{Reader: bytes.NewReader(frame(FrameMethod, 1, pattern(10))), err: failed}
	r := NewReader(src)
	if _, err := r.Head(); err != failed {
		t.Fatalf("error %v", err)
	}
	src.err = nil
	checkFrame(t, r, false, FrameHead{FrameMethod, 1, 10})
}

// With a source that is not a Waiter, the Reader keeps its buffer until Close. Close is idempotent.
func TestReaderClose(t *testing.T) {
	r := NewReader(bytes.NewReader(append(frame(FrameMethod, 1, pattern(10)), frame(FrameMethod, 2, nil)...)))
	checkFrame(t, r, false, FrameHead{FrameMethod, 1, 10})
	if r.buf == nil {
		t.Error("no buffer while frames are buffered")
	}
	r.Close()
	r.Close()
	if r.buf != nil || r.Buffered() {
		t.Error("the buffer is held after Close")
	}
}

// A large body is read from the source directly into dst, not through the buffer.
func TestReadIntoBypassesBuffer(t *testing.T) {
	src := &countingReader{Reader: bytes.NewReader(frame(FrameBody, 1, pattern(1<<20)))}
	r := NewReader(src)
	r.SetFrameMax(0)
	checkFrame(t, r, true, FrameHead{FrameBody, 1, 1 << 20})
	if src.reads > 3 {
		t.Errorf("%d reads for the frame header, the body and the end marker, want at most 3", src.reads)
	}
}

type countingReader struct {
	io.Reader
	reads int
}

func (c *countingReader) Read(p []byte) (int, error) {
	c.reads++
	return c.Reader.Read(p)
}
