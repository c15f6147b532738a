// Package entries parses the entries of the RabbitMQ stream protocol, as they appear in a chunk, or
// in a Publish frame after each publishing ID. All integers are big-endian.
//
//	simple entry:  u32 size (highest bit clear), message
//	sub-batch:     u8 0x80|codec<<4, u16 count, u32 uncompressed size, u32 size, data
//
// The uncompressed data of a sub-batch is a sequence of simple entries. The package does not look
// inside messages, and it starts no goroutines. It also decompresses Kafka's batches for package
// records, so that one memory limit covers both protocols.
package entries

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// MaxUncompressedSize limits the uncompressed data of one sub-batch, in bytes.
const MaxUncompressedSize = 64 << 20

// ErrTooLarge is wrapped by the errors for a message or a sub-batch that exceeds a size limit. All
// other errors mean that the entry is corrupt.
var ErrTooLarge = errors.New("too large")

// Entry is one message or one sub-batch.
type Entry struct {
	Count            int // number of messages; 1 for a simple entry
	IsSubBatch       bool
	Codec            Codec
	UncompressedSize int    // as the sub-batch declares it; 0 for a simple entry
	Data             []byte // the message, or the possibly compressed data of the sub-batch
}

// Cut parses the first entry of data and returns it with its encoded size. e.Data aliases data. ok is
// false if data ends before the entry does. Cut trusts the fields of a sub-batch; Check verifies them.
func Cut(data []byte) (e Entry, size int, ok bool) {
	if len(data) < 4 {
		return Entry{}, 0, false
	}
	if data[0] < 0x80 {
		n := uint(binary.BigEndian.Uint32(data))
		if n > uint(len(data)-4) {
			return Entry{}, 0, false
		}
		return Entry{Count: 1, Data: data[4 : 4+n : 4+n]}, 4 + int(n), true
	}
	if len(data) < 11 || uint(binary.BigEndian.Uint32(data[7:])) > uint(len(data)-11) {
		return Entry{}, 0, false
	}
	end := 11 + int(binary.BigEndian.Uint32(data[7:]))
	return Entry{Count: int(binary.BigEndian.Uint16(data[1:])), IsSubBatch: true, Codec: Codec(data[0] >> 4 & 7),
		UncompressedSize: int(binary.BigEndian.Uint32(data[3:])), Data: data[11:end:end]}, end, true
}

// Check verifies that every reader can decode e, and that no message in it is larger than
// maxMessageSize bytes. It decompresses a sub-batch once, and may wait for other decompressions to
// finish first.
func (e Entry) Check(maxMessageSize int) error {
	largest := len(e.Data)
	if e.IsSubBatch {
		largest = 0
		if err := e.Messages(func(encoded []byte) { largest = max(largest, len(encoded)) }); err != nil {
			return err
		}
	}
	if largest > maxMessageSize {
		return fmt.Errorf("message is %w: it has %d bytes, and max_message_size is %d", ErrTooLarge, largest, maxMessageSize)
	}
	return nil
}

// Messages calls visit for each of the e.Count messages in order, or returns an error without
// calling it. The slice is valid only until visit returns, unless the entry is not compressed.
//
// visit runs while Messages holds one of the process's few decompression slots. It must therefore
// neither block nor call Messages or Check.
func (e Entry) Messages(visit func(encoded []byte)) error {
	if !e.IsSubBatch {
		visit(e.Data)
		return nil
	}
	if err := e.checkHeader(); err != nil {
		return err
	}
	data := e.Data
	if e.Codec != None {
		d := acquireDecoder(e.UncompressedSize)
		defer d.release()
		var err error
		if data, err = d.decompress(e.Codec, e.Data, e.UncompressedSize); err != nil {
			return fmt.Errorf("cannot decompress %v sub-batch to its %d uncompressed bytes: %w", e.Codec, e.UncompressedSize, err)
		}
	}
	if len(data) != e.UncompressedSize {
		return fmt.Errorf("sub-batch declares %d uncompressed bytes but has %d", e.UncompressedSize, len(data))
	}
	if err := checkCount(data, e.Count); err != nil {
		return err
	}
	for len(data) > 0 {
		end := 4 + int(binary.BigEndian.Uint32(data))
		visit(data[4:end:end])
		data = data[end:]
	}
	return nil
}

// checkHeader verifies what can be known about a sub-batch before memory is allocated for it.
func (e Entry) checkHeader() error {
	size := uint64(uint(e.UncompressedSize)) // Cut yields a negative size for 2 GiB on 32-bit systems
	switch {
	case e.Codec > Zstd:
		return fmt.Errorf("sub-batch has the unknown compression codec %d; use none, gzip, snappy, lz4 or zstd", e.Codec)
	case e.Count <= 0:
		return errors.New("sub-batch declares no messages")
	case size > MaxUncompressedSize:
		return fmt.Errorf("sub-batch is %w: it declares %d uncompressed bytes, and the limit is %d; publish smaller sub-batches",
			ErrTooLarge, size, MaxUncompressedSize)
	case size > uint64(len(e.Data))*codecs[e.Codec].maxRatio:
		return fmt.Errorf("sub-batch declares %d uncompressed bytes, which %d bytes with codec %v cannot hold",
			size, len(e.Data), e.Codec)
	}
	return nil
}

// checkCount verifies that data consists of exactly count simple entries.
func checkCount(data []byte, count int) error {
	found := 0
	for ; len(data) > 0; found++ {
		if found == count {
			return fmt.Errorf("sub-batch declares %d messages, but %d more bytes follow them", count, len(data))
		}
		if len(data) < 4 || uint(binary.BigEndian.Uint32(data)) > uint(len(data)-4) {
			return fmt.Errorf("message %d extends beyond the end of its sub-batch", found+1)
		}
		data = data[4+binary.BigEndian.Uint32(data):]
	}
	if found < count {
		return fmt.Errorf("sub-batch declares %d messages but has %d", count, found)
	}
	return nil
}
