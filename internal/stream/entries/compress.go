package entries

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// minCompressedSize is the size below which compression costs more than it saves.
const minCompressedSize = 256

// Compressor compresses what compaction leaves of a batch. It creates each codec's writer on first use. The zero value
// is ready to use.
type Compressor struct {
	out  bytes.Buffer
	gzip *gzip.Writer
	lz4  *lz4.Writer
	zstd *zstd.Encoder
}

// Compress returns data in the form that Kafka's clients read for codec c, or unchanged with None if that is no
// smaller. The result is valid until the next call.
func (z *Compressor) Compress(c Codec, data []byte) ([]byte, Codec) {
	if c == None || len(data) < minCompressedSize {
		return data, None
	}
	// The options are valid and the output is in memory, so no call can fail.
	switch z.out.Reset(); c {
	case Gzip:
		if z.gzip == nil {
			z.gzip = gzip.NewWriter(nil)
		}
		z.gzip.Reset(&z.out)
		_, _ = z.gzip.Write(data)
		_ = z.gzip.Close()
	case Snappy:
		z.out.Write(snappy.Encode(nil, data))
	case LZ4:
		if z.lz4 == nil {
			z.lz4 = lz4.NewWriter(nil)
			_ = z.lz4.Apply(lz4.BlockSizeOption(lz4.Block64Kb))
		}
		z.lz4.Reset(&z.out)
		_, _ = z.lz4.Write(data)
		_ = z.lz4.Close()
	default:
		if z.zstd == nil {
			z.zstd, _ = zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
		}
		z.out.Write(z.zstd.EncodeAll(data, z.out.AvailableBuffer()))
	}
	if z.out.Len() >= len(data) {
		return data, None
	}
	return z.out.Bytes(), c
}

// AppendPart appends a sub-batch with count of the messages of e, which are given as simple entries. If e is
// compressed, it uses gzip, because only that codec has the same framing in all clients.
func (z *Compressor) AppendPart(dst []byte, e Entry, count int, messages []byte) []byte {
	data, codec := z.Compress(min(e.Codec, Gzip), messages)
	dst = binary.BigEndian.AppendUint16(append(dst, 0x80|byte(codec)<<4), uint16(count))
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(messages)))
	return append(binary.BigEndian.AppendUint32(dst, uint32(len(data))), data...)
}
