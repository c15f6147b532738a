package transport

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"testing/iotest"

	"github.com/leveretmq/leveret/internal/testkit"
)

// filledBody returns size bytes that all have the value byte(seq).
func filledBody(seq, size int) []byte {
	return bytes.Repeat([]byte{byte(seq)}, size)
}

func appending(body []byte) func([]byte) []byte {
	return func(dst []byte) []byte { return append(dst, body...) }
}

// drain returns all unsent bytes of a queue, taken in writes of about limit bytes.
func drain(l *sendQueue, limit int) []byte {
	var out []byte
	for l.unsentBytes() > 0 {
		bufs, _ := l.take(nil, limit)
		for _, b := range bufs {
			out = append(out, b...)
		}
	}
	return out
}

// readAll parses the frames of one lane from r and returns the reassembled bodies.
func readAll(t *testing.T, r io.Reader) (bodies [][]byte, frames int) {
	t.Helper()
	in := newFrameReader(r)
	var a reassembler
	for {
		f, ok, err := in.next()
		if err != nil {
			t.Fatal(err)
		}
		if !ok {
			if err = in.fill(); err != nil {
				if in.start != in.end {
					t.Fatalf("incomplete frame at the end: %v", err)
				}
				return bodies, frames
			}
			continue
		}
		frames++
		body, complete, err := a.add(f)
		if err != nil {
			t.Fatal(err)
		}
		if complete {
			bodies = append(bodies, bytes.Clone(body))
		}
	}
}

// Bodies around every size threshold survive encoding and parsing.
func TestFramesOfAllSizes(t *testing.T) {
	sizes := []int{0, 1, 200, minChunkFree, chunkSize - headerSize, chunkSize - headerSize + 1, chunkSize / 2,
		chunkSize,
		maxFragmentSize - 1, maxFragmentSize, maxFragmentSize + 1, 3 * maxFragmentSize, 3*maxFragmentSize + 1}
	for _, size := range sizes {
		l := sendQueue{lane: laneSequenced}
		for n := range 5 {
			l.add(7, appending(filledBody(n, size)))
			l.add(7, appending(filledBody(n, 3)))
		}
		got, frames := readAll(t, bytes.NewReader(drain(&l, 1)))
		if len(got) != 10 || uint64(frames) != l.lastSeq {
			t.Fatalf("size %d: %d bodies in %d frames, but lastSeq is %d", size, len(got), frames, l.lastSeq)
		}
		for n, body := range got {
			if want := filledBody(n/2, []int{size, 3}[n%2]); !bytes.Equal(body, want) {
				t.Errorf("size %d: body %d (%d bytes) differs from what was sent", size, n, len(body))
			}
		}
	}
}

// TestSendQueueMatchesModel compares a sendQueue with a plain list of frames while frames are
// added, written and acknowledged in random order, and connections break.
//
//tier:slow
func TestSendQueueMatchesModel(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 200, 30) {
		random := rand.New(rand.NewPCG(seed, 1))
		l := sendQueue{lane: laneSequenced}
		var received [][]byte // each frame as it was first written
		size := map[uint64]int{}
		acknowledged, next := uint64(0), uint64(1)
		for range 300 {
			switch random.IntN(5) {
			case 0, 1:
				n := random.IntN(400)
				if random.IntN(30) == 0 {
					n = random.IntN(700 << 10)
				}
				l.add(1, appending(filledBody(int(l.lastSeq), n)))
			case 2:
				bufs, taken := l.take(nil, 1+random.IntN(100<<10))
				if n := totalSize(bufs); n != taken {
					t.Fatalf("seed %d: take returned %d bytes but reported %d", seed, n, taken)
				}
				for _, b := range bufs {
					for ; len(b) > 0; next++ {
						n := frameSize(b)
						if next <= uint64(len(received)) && !bytes.Equal(received[next-1], b[:n]) {
							t.Fatalf("seed %d: frame %d changed when it was resent", seed, next)
						} else if next > uint64(len(received)) {
							received = append(received, bytes.Clone(b[:n]))
							size[next] = n
						}
						b = b[n:]
					}
				}
			case 3:
				if len(received) > 0 {
					seq := uint64(random.IntN(len(received) + 1)) // may be a stale acknowledgment
					acknowledged = max(acknowledged, seq)
					l.ack(seq)
					if l.skipped != (next <= acknowledged) {
						t.Fatalf("seed %d: frame %d is next, %d is acknowledged, skipped is %t", seed, next,
							acknowledged, l.skipped)
					}
					if l.skipped {
						next = l.rewind()
					}
					l.recycleReleased()
				}
			case 4:
				if random.IntN(5) == 0 {
					if next = l.rewind(); next != acknowledged+1 {
						t.Fatalf("seed %d: rewind returned %d, but %d is acknowledged", seed, next, acknowledged)
					}
				}
			}
			queued := int(l.end)
			for n := uint64(1); n <= acknowledged; n++ {
				queued -= size[n]
			}
			if l.queuedBytes() != queued {
				t.Fatalf("seed %d: %d bytes are queued, but queuedBytes returned %d", seed, queued, l.queuedBytes())
			}
		}
	}
}

func totalSize(bufs net.Buffers) (n int) {
	for _, b := range bufs {
		n += len(b)
	}
	return n
}

// If the first fragments were lost with an earlier connection, the remaining ones are dropped.
func TestFragmentsWithoutFirstAreDropped(t *testing.T) {
	l := sendQueue{lane: laneLossy}
	l.add(1, appending(filledBody(1, 3*maxFragmentSize)))
	l.take(nil, 1)
	l.add(1, appending(filledBody(2, 10)))
	if got, _ := readAll(t, bytes.NewReader(drain(&l, 1))); len(got) != 1 || !bytes.Equal(got[0], filledBody(2, 10)) {
		t.Errorf("received %d bodies, want only the second one", len(got))
	}
}

func TestCorruptFramesAreRejected(t *testing.T) {
	l := sendQueue{lane: laneSequenced}
	l.add(1, appending([]byte("hello")))
	good := drain(&l, 100)
	for n := range good {
		b := bytes.Clone(good)
		b[n] ^= 0x10
		if f, size, err := parseFrame(b); size > 0 && err == nil {
			t.Errorf("corruption of byte %d was not detected: %+v", n, f)
		}
	}
	if _, _, err := parseFrame([]byte{0, 0xff, 0xff, 0xff, 1, 0, 0, 0, 0}); !errors.Is(err, errFrameTooLong) {
		t.Errorf("a length of 16 MiB: %v", err)
	}
}

// FuzzFrames checks that arbitrary input, read one byte at a time, yields frames or an error, and
// that the buffer grows only in proportion to the input.
func FuzzFrames(f *testing.F) {
	l := sendQueue{lane: laneSequenced}
	l.add(1, appending([]byte("hello")))
	f.Add(drain(&l, 100))
	f.Add(appendControl(appendControl(nil, controlNextSeq, 1), controlAck, 1<<60))
	f.Add([]byte{0xff, 3, 0xff, 0xff, 0, 0, 0, 0, 0, 1, 2, 3})
	f.Fuzz(func(t *testing.T, b []byte) {
		in := newFrameReader(iotest.OneByteReader(bytes.NewReader(b)))
		var a [numLanes]reassembler
		for {
			f, ok, err := in.next()
			if err != nil {
				return
			}
			if ok {
				f.controlSeq()
				if _, _, err = a[f.lane].add(f); err != nil {
					return
				}
				continue
			}
			if in.fill() != nil {
				break
			}
		}
		if len(in.buf) > max(32<<10, 2*len(b)) {
			t.Errorf("read %d bytes but allocated %d", len(b), len(in.buf))
		}
	})
}

// FuzzHello checks that any Hello that parses survives a round trip through encode.
func FuzzHello(f *testing.F) {
	f.Add((&Hello{Purpose: ForFrames, ClusterID: "c", Name: "n", Address: "a:1", NodeID: 3, Incarnation: 4,
		DiskGeneration: 5}).encode(MaxProtocol))
	longest := string(bytes.Repeat([]byte{'x'}, maxStringLength))
	f.Add((&Hello{Purpose: ForFrames, ClusterID: longest, Name: longest, Address: longest}).encode(MaxProtocol))
	f.Add([]byte(magic + "\x01\x01\xff\xff"))
	f.Fuzz(func(t *testing.T, b []byte) {
		hello, _, err := readHello(bytes.NewReader(b), MaxProtocol)
		if err != nil {
			return
		}
		hello.Protocol = MaxProtocol // encode always offers this node's own versions
		again, _, err := readHello(bytes.NewReader(hello.encode(MaxProtocol)), MaxProtocol)
		if err != nil || again != hello {
			t.Errorf("%+v became %+v, %v", hello, again, err)
		}
	})
}

// FuzzHandshakeResult fuzzes the result that a dialer reads at the end of the handshake.
func FuzzHandshakeResult(f *testing.F) {
	var b bytes.Buffer
	if err := writeResult(&b, make([]byte, 32), appendResult(nil, refuse(ReasonDuplicateName, "no"))); err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		_, result, err := readResult(bytes.NewReader(b))
		if err != nil {
			return
		}
		if r, err := parseResult(result); err == nil && len(r.Text) > maxHelloSize {
			t.Errorf("refusal text of %d bytes", len(r.Text))
		}
	})
}
