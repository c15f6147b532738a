package entries

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/klauspost/compress/snappy"
)

// xerialMagic starts the Snappy framing of Kafka's Java client. Two versions of 4 bytes follow it, and
// then blocks, each after its size.
const xerialMagic = "\x82SNAPPY\x00"

// maxZstdBlock is the most output of one zstd block.
const maxZstdBlock = 128 << 10

// DecompressKafka passes the uncompressed records of a Kafka batch to use, and returns its result.
// Kafka numbers the codecs as the stream protocol does, and both share the decompression slots, so use
// follows the rules for the visitor of Entry.Messages. c is one of Gzip, Snappy, LZ4 and Zstd. An error
// wraps ErrTooLarge if the records exceed MaxUncompressedSize.
func DecompressKafka(c Codec, data []byte, use func(records []byte) error) error {
	// A batch does not declare its uncompressed size, so each attempt has a larger buffer.
	possible := uint64(len(data)) * codecs[c].maxRatio
	for _, size := range [...]uint64{smallSize, 4 * smallSize, MaxUncompressedSize} {
		if size < uint64(len(data)) && size < MaxUncompressedSize {
			continue
		}
		if fits, err := tryKafka(c, data, int(min(size, possible)), use); fits {
			return err
		}
		if size >= possible {
			return fmt.Errorf("%d bytes of %v data declare more than they can hold", len(data), c)
		}
	}
	return ErrTooLarge
}

// tryKafka is DecompressKafka for records of at most size bytes. fits is false if they are larger.
func tryKafka(c Codec, data []byte, size int, use func([]byte) error) (fits bool, err error) {
	d := acquireDecoder(size)
	defer d.release()
	var out []byte
	// Consumers get the batch unchanged, so only the framings that Kafka's clients read are accepted.
	switch {
	case c == Snappy:
		out, err = readKafkaSnappy(d.buffer(size+slack), data)
	case c == LZ4 && !bytes.HasPrefix(data, []byte(lz4Magic)):
		err = errLZ4Frame
	default:
		out, err = d.decompress(c, data, size)
	}
	switch {
	case errors.Is(err, errLonger), len(out) > size:
		return false, nil
	case err != nil && c == Zstd && len(out)+maxZstdBlock > size:
		return false, nil // the library reports a block that overruns the buffer as it does a corrupt one
	case err != nil:
		return true, fmt.Errorf("cannot decompress %v data: %w", c, err)
	}
	return true, use(out)
}

// readKafkaSnappy decodes one bare block, or blocks in the xerial framing.
func readKafkaSnappy(out, data []byte) ([]byte, error) {
	const headerSize = len(xerialMagic) + 8
	if len(data) < headerSize || !bytes.HasPrefix(data, []byte(xerialMagic)) {
		return readSnappyBlock(out, data)
	}
	n := 0
	for data = data[headerSize:]; len(data) > 0; {
		if len(data) < 4 || uint(binary.BigEndian.Uint32(data)) > uint(len(data)-4) {
			return nil, snappy.ErrCorrupt
		}
		end := 4 + int(binary.BigEndian.Uint32(data))
		block, err := readSnappyBlock(out[n:], data[4:end])
		if err != nil {
			return nil, err
		}
		n, data = n+len(block), data[end:]
	}
	return out[:n], nil
}
