package entries

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"io"
	"strconv"
	"sync"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// Codec is the compression of a sub-batch. The values are those of the stream protocol.
type Codec uint8

// The codecs. The Go and Java clients write the framed formats of Snappy and LZ4. The other clients
// leave these two to a codec that the application registers, so a bare block is accepted too.
const (
	None Codec = iota
	Gzip
	Snappy
	LZ4
	Zstd
)

// codecs holds the name of each codec, and the most output that its format can encode in one byte.
// The ratio keeps a few bytes from claiming a large buffer.
var codecs = [...]struct {
	name     string
	maxRatio uint64
}{
	None:   {"none", 1},
	Gzip:   {"gzip", 1032},    // a match of 258 bytes in 2 bits
	Snappy: {"snappy", 22},    // a copy of 64 bytes in 3 bytes
	LZ4:    {"lz4", 255},      // each length byte adds 255 bytes to a match
	Zstd:   {"zstd", 1 << 15}, // a run of 128 KiB in a block of 4 bytes
}

// String returns the name of the codec in lower case.
func (c Codec) String() string {
	if int(c) < len(codecs) {
		return codecs[c].name
	}
	return "codec " + strconv.Itoa(int(c))
}

const (
	// smallSize is the largest sub-batch that takes a small slot and a pooled buffer.
	smallSize = 2 << 20
	// slack is the spare room in an output buffer. It reveals data beyond the declared size, and it
	// lets zstd use its fast copy loops.
	slack = 64
	// maxZstdWindow is the window of zstd's highest level. The output buffer serves as the window, so
	// a large window costs no memory.
	maxZstdWindow = 128 << 20
	// maxSnappyChunk limits a compressed chunk. A chunk holds at most 64 KiB of data, but the format lets
	// it be larger than its data, which snappy.NewReader allows by only a few bytes.
	maxSnappyChunk = 128 << 10

	snappyMagic = "\xff\x06\x00\x00sNaPpY"
	lz4Magic    = "\x04\x22\x4d\x18"
)

// A decompression holds a slot until its output has been read. The slots limit the output buffers of
// the process to 8*smallSize + 2*MaxUncompressedSize, and the decoders to 10; the largest decoder,
// for LZ4, has two blocks of 4 MiB. Small sub-batches never wait for large ones.
var (
	smallSlots = make(chan struct{}, 8)
	largeSlots = make(chan struct{}, 2)
	decoders   = sync.Pool{New: func() any { return new(decoder) }}
)

var (
	errLonger   = errors.New("the data is longer than the declared uncompressed size")
	errLZ4Frame = errors.New("the frame is truncated, or followed by bytes that are not a frame")
)

// decoder holds the reusable state of one decompression. It creates each codec's reader on first use.
type decoder struct {
	slots  chan struct{} // where the decoder holds a slot
	input  bytes.Reader
	output []byte // at most smallSize+slack bytes
	gzip   *gzip.Reader
	snappy *snappy.Reader
	lz4    *lz4.Reader
	zstd   *zstd.Decoder
}

// acquireDecoder waits for a slot for size bytes of output. The caller must call release.
func acquireDecoder(size int) *decoder {
	slots := smallSlots
	if size > smallSize {
		slots = largeSlots
	}
	slots <- struct{}{}
	d := decoders.Get().(*decoder)
	d.slots = slots
	return d
}

func (d *decoder) release() {
	slots := d.slots
	d.input.Reset(nil)
	if slots == largeSlots {
		d.zstd = nil // it points to its last output, which the pool would keep alive
	}
	decoders.Put(d)
	<-slots
}

// decompress returns the uncompressed form of data, which is valid until release. size has passed
// checkHeader. The caller compares it with the length of the result.
func (d *decoder) decompress(c Codec, data []byte, size int) ([]byte, error) {
	out := d.buffer(size + slack)
	d.input.Reset(data)
	switch c {
	case Gzip:
		return d.readGzip(out)
	case Snappy:
		return d.readSnappy(out, data)
	case LZ4:
		return d.readLZ4(out, data)
	}
	return d.readZstd(out, data)
}

// buffer returns a slice whose length and capacity are n.
func (d *decoder) buffer(n int) []byte {
	if n > smallSize+slack {
		return make([]byte, n)
	}
	if n > len(d.output) {
		d.output = make([]byte, min(2*n, smallSize+slack))
	}
	return d.output[:n:n]
}

func (d *decoder) readGzip(out []byte) ([]byte, error) {
	if d.gzip == nil {
		d.gzip = new(gzip.Reader)
	}
	if err := d.gzip.Reset(&d.input); err != nil {
		return nil, err
	}
	return readAll(out, d.gzip)
}

func (d *decoder) readSnappy(out, data []byte) ([]byte, error) {
	if !bytes.HasPrefix(data, []byte(snappyMagic)) {
		return readSnappyBlock(out, data)
	}
	if d.snappy == nil {
		d.snappy = s2.NewReader(nil, s2.ReaderMaxBlockSize(maxSnappyChunk))
	}
	d.snappy.Reset(&d.input)
	return readAll(out, d.snappy)
}

func readSnappyBlock(out, block []byte) ([]byte, error) {
	// DecodeStrict would allocate whatever length the block declares.
	if n, err := snappy.DecodedLen(block); err == nil && n > len(out) {
		return nil, errLonger
	}
	return snappy.DecodeStrict(out, block)
}

func (d *decoder) readLZ4(out, data []byte) ([]byte, error) {
	if !bytes.HasPrefix(data, []byte(lz4Magic)) {
		n, err := lz4.UncompressBlock(data, out)
		if err != nil {
			return nil, err
		}
		return out[:n], nil
	}
	if !isLZ4Frames(data) {
		return nil, errLZ4Frame
	}
	if d.lz4 == nil {
		d.lz4 = lz4.NewReader(nil)
	}
	d.lz4.Reset(&d.input)
	defer d.lz4.Reset(nil) // returns the block buffers to the library's pool
	return readAll(out, d.lz4)
}

// isLZ4Frames reports whether data consists of complete frames in the current format. The library
// would continue with frames in the legacy format, for which its buffers are twice as large and its
// recursion has no limit.
func isLZ4Frames(data []byte) bool {
	const blockChecksum, contentSize, contentChecksum, dictionaryID = 0x10, 0x08, 0x04, 0x01
	for len(data) > 0 {
		if len(data) < 7 || string(data[:4]) != lz4Magic {
			return false
		}
		optional := func(flag byte, size uint64) uint64 {
			if data[4]&flag == 0 {
				return 0
			}
			return size
		}
		at := 7 + optional(contentSize, 8) + optional(dictionaryID, 4)
		for {
			if at+4 > uint64(len(data)) {
				return false
			}
			block := binary.LittleEndian.Uint32(data[at:])
			if block == 0 {
				break
			}
			at += 4 + uint64(block&^(1<<31)) + optional(blockChecksum, 4)
		}
		if at += 4 + optional(contentChecksum, 4); at > uint64(len(data)) {
			return false
		}
		data = data[at:]
	}
	return true
}

func (d *decoder) readZstd(out, data []byte) (_ []byte, err error) {
	if d.zstd == nil {
		// A Decoder that is used only through DecodeAll starts no goroutines and needs no Close.
		d.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecodeAllCapLimit(true),
			zstd.WithDecoderMaxWindow(maxZstdWindow), zstd.WithDecoderMaxMemory(maxZstdWindow))
		if err != nil {
			return nil, err
		}
	}
	if out, err = d.zstd.DecodeAll(data, out[:0]); errors.Is(err, zstd.ErrDecoderSizeExceeded) {
		return nil, errLonger
	}
	return out, err
}

// readAll reads r to its end, where the readers verify their checksums. It fails if out fills up.
func readAll(out []byte, r io.Reader) ([]byte, error) {
	for n := 0; n < len(out); {
		read, err := r.Read(out[n:])
		if n += read; errors.Is(err, io.EOF) {
			return out[:n], nil
		} else if err != nil {
			return nil, err
		}
	}
	return nil, errLonger
}
