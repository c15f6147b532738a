package persistence

import (
	"encoding/binary"
	"math"
	"slices"
)

// A stream file consists of a header, chunks of messages and, once the file is sealed, a chunk
// table and a trailer. Package stream encodes the body of a chunk.
// docs/internals/storage-format.md specifies the encoding.

const (
	streamMagic      = "LvrtStrm"
	streamVersion    = 1
	streamHeaderSize = 32
	chunkMagic       = 0x6b6e6843 // "Chnk"
	wideChunkMagic   = 0x65646957 // "Wide": the count replaces the first timestamp, which equals the last
	chunkHeaderSize  = 48
	sealMagic        = "LvrtSeal"
	sealEntrySize    = 24 // size of one entry of the chunk table
	sealTrailerSize  = 40
	sealExtraSize    = 20 // in a compacted file, between the table and the trailer
)

func appendStreamHeader(dst []byte, id, first uint64) []byte {
	at := len(dst)
	dst = append(dst, streamMagic...)
	dst = binary.LittleEndian.AppendUint32(dst, streamVersion)
	dst = binary.LittleEndian.AppendUint64(dst, id)
	dst = binary.LittleEndian.AppendUint64(dst, first)
	return binary.LittleEndian.AppendUint32(dst, checksum(dst[at:]))
}

// validStreamHeader reports whether b is the header of exactly this file.
func validStreamHeader(b []byte, id, first uint64) bool {
	return slices.Equal(b, appendStreamHeader(nil, id, first))
}

// streamChunk is the header of a chunk.
type streamChunk struct {
	first          uint64 // number of the first message
	count          uint64 // number of offsets, at least 1
	length         uint32 // size of the chunk's body
	oldest, newest int64  // timestamps of the first and last message
	sum            uint32 // CRC of the body
	back           uint32 // distance to the first chunk of the same append
}

func (c *streamChunk) append(dst []byte) []byte {
	at := len(dst)
	magic, count, oldest := uint32(chunkMagic), uint32(c.count), uint64(c.oldest)
	if c.count > math.MaxUint32 {
		magic, count, oldest = wideChunkMagic, 0, c.count
	}
	dst = binary.LittleEndian.AppendUint32(dst, magic)
	dst = binary.LittleEndian.AppendUint32(dst, count)
	dst = binary.LittleEndian.AppendUint64(dst, c.first)
	dst = binary.LittleEndian.AppendUint64(dst, oldest)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(c.newest))
	dst = binary.LittleEndian.AppendUint32(dst, c.length)
	dst = binary.LittleEndian.AppendUint32(dst, c.sum)
	dst = binary.LittleEndian.AppendUint32(dst, c.back)
	return binary.LittleEndian.AppendUint32(dst, checksum(dst[at:]))
}

// parse decodes a chunk header and reports whether it is valid. remaining is the number of bytes in
// the file after the header.
func (c *streamChunk) parse(b []byte, remaining int64) bool {
	if len(b) < chunkHeaderSize ||
		checksum(b[:chunkHeaderSize-4]) != binary.LittleEndian.Uint32(b[chunkHeaderSize-4:]) {
		return false
	}
	c.count = uint64(binary.LittleEndian.Uint32(b[4:]))
	c.first = binary.LittleEndian.Uint64(b[8:])
	c.oldest = int64(binary.LittleEndian.Uint64(b[16:]))
	c.newest = int64(binary.LittleEndian.Uint64(b[24:]))
	c.length = binary.LittleEndian.Uint32(b[32:])
	c.sum = binary.LittleEndian.Uint32(b[36:])
	c.back = binary.LittleEndian.Uint32(b[40:])
	if magic := binary.LittleEndian.Uint32(b); magic == wideChunkMagic {
		c.count, c.oldest = uint64(c.oldest), c.newest
	} else if magic != chunkMagic {
		return false
	}
	return c.count > 0 && c.first > 0 && c.next() > c.first && c.length > 0 && int64(c.length) <= remaining
}

// next returns the number of the first message after the chunk.
func (c *streamChunk) next() uint64 { return c.first + c.count }

// appendSeal appends the chunk table and the trailer that end a sealed file.
func appendSeal(dst []byte, f *streamFile) []byte {
	at := len(dst)
	for _, c := range f.chunks {
		dst = binary.LittleEndian.AppendUint64(dst, c.first)
		dst = binary.LittleEndian.AppendUint64(dst, uint64(c.newest))
		dst = binary.LittleEndian.AppendUint64(dst, uint64(c.at))
	}
	sum, extra := checksum(dst[at:]), uint32(0)
	if at = len(dst); f.cleaned > 0 {
		dst = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(dst, f.cleaned), f.tombstoneEnd)
		dst, extra = binary.LittleEndian.AppendUint32(dst, checksum(dst[at:])), sealExtraSize
	}
	at = len(dst)
	dst = append(dst, sealMagic...)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(f.chunks)))
	dst = binary.LittleEndian.AppendUint32(dst, sum)
	dst = binary.LittleEndian.AppendUint64(dst, f.next)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(f.newest))
	dst = binary.LittleEndian.AppendUint32(dst, extra)
	return binary.LittleEndian.AppendUint32(dst, checksum(dst[at:]))
}

// streamSeal is the trailer of a sealed file.
type streamSeal struct {
	count  int    // number of chunks
	extra  int    // sealExtraSize or 0
	sum    uint32 // CRC of the chunk table
	next   uint64 // number of the first message after the file
	newest int64  // timestamp of the last message
}

// parseSeal decodes the trailer from b, the last bytes of a file of the given size, and reports
// whether it is valid.
func parseSeal(b []byte, size int64) (s streamSeal, ok bool) {
	if len(b) != sealTrailerSize || string(b[:8]) != sealMagic ||
		checksum(b[:sealTrailerSize-4]) != binary.LittleEndian.Uint32(b[sealTrailerSize-4:]) {
		return s, false
	}
	s.count = int(binary.LittleEndian.Uint32(b[8:]))
	s.sum = binary.LittleEndian.Uint32(b[12:])
	s.next = binary.LittleEndian.Uint64(b[16:])
	s.newest = int64(binary.LittleEndian.Uint64(b[24:]))
	if binary.LittleEndian.Uint32(b[32:]) == sealExtraSize {
		s.extra = sealExtraSize
	}
	return s, s.count > 0 && int64(s.count)*sealEntrySize+int64(s.extra) <= size-sealTrailerSize-streamHeaderSize
}

// parseChunks decodes the chunk table in b, and returns nil if it is corrupt. end is the offset at
// which the chunks end.
func (s *streamSeal) parseChunks(b []byte, end int64) []chunkRef {
	if checksum(b) != s.sum {
		return nil
	}
	refs := make([]chunkRef, s.count)
	for i := range refs {
		e := b[i*sealEntrySize:]
		refs[i] = chunkRef{
			first:  binary.LittleEndian.Uint64(e),
			newest: int64(binary.LittleEndian.Uint64(e[8:])),
			at:     int64(binary.LittleEndian.Uint64(e[16:])),
		}
		if refs[i].at < streamHeaderSize || refs[i].at >= end || i > 0 && refs[i].at <= refs[i-1].at {
			return nil
		}
	}
	return refs
}
