package archive

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"path"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/stream"
)

// An object is a sequence of chunks with consecutive offsets. Each chunk is a stream.Page behind a
// header, in little-endian order:
//
//	4 bytes  CRC-32C of the rest of the chunk
//	4 bytes  size of the data
//	8 bytes  offset of the first message
//	8 bytes  offset after the last message
const chunkHeaderSize = 4 + 4 + 8 + 8

const (
	objectBytes   = 16 << 20 // an object ends with the chunk that reaches this size
	blockBytes    = 4 << 20  // only a block with a single chunk can be larger
	maxBlockBytes = 1<<31 - 1
	objectSuffix  = ".v1"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// objectKey returns a new key.
func objectKey(l Location, first uint64, u uploadID) string {
	return fmt.Sprintf("%s%020d-%d-%d-%s%s", l.Prefix(), first, u.Epoch, u.Number, randomHex(8), objectSuffix)
}

// uploadOf returns the upload that has stored an object, or false if objectKey has not made the key.
func uploadOf(key string) (uploadID, bool) {
	parts := strings.Split(path.Base(key), "-")
	if len(parts) != 4 || !strings.HasSuffix(key, objectSuffix) {
		return uploadID{}, false
	}
	epoch, epochErr := strconv.ParseUint(parts[1], 10, 64)
	number, numberErr := strconv.ParseUint(parts[2], 10, 64)
	return uploadID{Epoch: epoch, Number: number}, epochErr == nil && numberErr == nil
}

// addChunk appends a page to the object in buf, and to the index in d.
func (d *descriptor) addChunk(buf *bytes.Buffer, p stream.Page) {
	var h [chunkHeaderSize]byte
	binary.LittleEndian.PutUint32(h[4:], uint32(len(p.Data)))
	binary.LittleEndian.PutUint64(h[8:], p.Offset)
	binary.LittleEndian.PutUint64(h[16:], p.End)
	binary.LittleEndian.PutUint32(h[:], crc32.Update(crc32.Checksum(h[4:], castagnoli), castagnoli, p.Data))
	buf.Write(h[:])
	buf.Write(p.Data)
	d.indexChunk(p, int64(buf.Len()))
}

// indexChunk adds the chunk that ends at the position limit to the index.
func (d *descriptor) indexChunk(p stream.Page, limit int64) {
	b, n := block{End: p.End, Limit: limit}, len(d.Blocks)
	if n == 0 {
		d.First = p.Offset
	} else if b.Newest = d.last().Newest; b.Limit-d.before(n-1).Limit <= blockBytes {
		d.Blocks = d.Blocks[:n-1]
	}
	for batch := range p.Batches() {
		b.Newest = max(b.Newest, batch.Time) // lost messages have no time
	}
	d.Blocks = append(d.Blocks, b)
}

// parseBlock verifies the bytes of block i and returns its chunks, which alias data. They can extend
// beyond the end of a truncated descriptor.
func (d *descriptor) parseBlock(i int, data []byte) (chunks []stream.Page, err error) {
	next := d.before(i).End
	for p, ok := cutChunk(data); ok && p.Offset == next; p, ok = cutChunk(data) {
		chunks, next, data = append(chunks, p), p.End, data[chunkHeaderSize+len(p.Data):]
	}
	if len(data) > 0 || next < d.Blocks[i].End {
		return nil, errCorrupt(d.Key, next)
	}
	return chunks, nil
}

// chunkSize returns the size of the chunk with this header, including the header.
func chunkSize(header []byte) int64 {
	return chunkHeaderSize + int64(binary.LittleEndian.Uint32(header[4:]))
}

// cutChunk returns the chunk at the start of data, or false if that is incomplete or corrupt.
func cutChunk(data []byte) (stream.Page, bool) {
	if len(data) < chunkHeaderSize || chunkSize(data) > int64(len(data)) {
		return stream.Page{}, false
	}
	data = data[:chunkSize(data)]
	p := stream.Page{Offset: binary.LittleEndian.Uint64(data[8:]), End: binary.LittleEndian.Uint64(data[16:]),
		Data: data[chunkHeaderSize:]}
	return p, !p.Empty() && crc32.Checksum(data[4:], castagnoli) == binary.LittleEndian.Uint32(data)
}

func errCorrupt(key string, offset uint64) error {
	return &Error{Corrupt, fmt.Errorf("the object %s has a wrong checksum or wrong offsets at stream offset %d", key,
		offset)}
}
