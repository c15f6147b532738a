package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// MaxItems limits the elements of an array or a map, other than the messages of a Publish frame.
const MaxItems = 1 << 16

// Errors of a Decoder.
var (
	ErrTruncated = errors.New("a length or count exceeds the frame")
	ErrTrailing  = errors.New("bytes follow the last field")
	ErrTooMany   = fmt.Errorf("an array has more than %d elements", MaxItems)
	ErrChecksum  = errors.New("the chunk's CRC is wrong")
)

// Decoder reads the fields of a frame. After an error, its methods return zero values.
type Decoder struct {
	rest []byte
	err  error
}

// NewDecoder returns a decoder for b.
func NewDecoder(b []byte) *Decoder { return &Decoder{rest: b} }

// Len returns the number of unread bytes.
func (d *Decoder) Len() int { return len(d.rest) }

// Err returns the first error.
func (d *Decoder) Err() error { return d.err }

// Finish returns the first error, or ErrTrailing if bytes are left.
func (d *Decoder) Finish() error {
	if len(d.rest) > 0 {
		d.fail(ErrTrailing)
	}
	return d.err
}

func (d *Decoder) fail(err error) {
	if d.rest = nil; d.err == nil {
		d.err = err
	}
}

// Raw returns the next n bytes, which alias the frame.
func (d *Decoder) Raw(n int) []byte {
	if n < 0 || n > len(d.rest) {
		d.fail(ErrTruncated)
		return nil
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

// fixed returns the next n bytes, at most 8, or zeros after an error.
func (d *Decoder) fixed(n int) []byte {
	if b := d.Raw(n); b != nil {
		return b
	}
	return zeros[:]
}

var zeros [8]byte

// Uint8 reads an integer.
func (d *Decoder) Uint8() uint8 { return d.fixed(1)[0] }

// Uint16 reads an integer.
func (d *Decoder) Uint16() uint16 { return binary.BigEndian.Uint16(d.fixed(2)) }

// Uint32 reads an integer.
func (d *Decoder) Uint32() uint32 { return binary.BigEndian.Uint32(d.fixed(4)) }

// Uint64 reads an integer.
func (d *Decoder) Uint64() uint64 { return binary.BigEndian.Uint64(d.fixed(8)) }

// Code reads a response code.
func (d *Decoder) Code() Code { return Code(d.Uint16()) }

// nullable returns the next n bytes. The length -1 stands for null, which is returned as empty.
func (d *Decoder) nullable(n int) []byte {
	if n == -1 {
		return nil
	}
	return d.Raw(n)
}

// Text reads a string.
func (d *Decoder) Text() string { return string(d.nullable(int(int16(d.Uint16())))) }

// Bytes reads a byte array, which aliases the frame.
func (d *Decoder) Bytes() []byte { return d.nullable(int(int32(d.Uint32()))) }

// Count reads the length of an array whose elements have at least itemSize bytes each.
func (d *Decoder) Count(itemSize int) int {
	switch n := d.Uint32(); {
	case uint64(n)*uint64(itemSize) > uint64(len(d.rest)):
		d.fail(ErrTruncated)
	case n > MaxItems:
		d.fail(ErrTooMany)
	default:
		return int(n)
	}
	return 0
}

// Texts reads an array of strings.
func (d *Decoder) Texts() (all []string) {
	for range d.Count(2) {
		all = append(all, d.Text())
	}
	return all
}

// Properties reads a map of strings.
func (d *Decoder) Properties() (ps Properties) {
	for range d.Count(4) {
		ps = append(ps, Property{d.Text(), d.Text()})
	}
	return ps
}

// OffsetSpec reads an offset specification. The caller checks its type.
func (d *Decoder) OffsetSpec() OffsetSpec {
	s := OffsetSpec{Type: OffsetType(d.Uint16())}
	if s.Type == OffsetAbsolute || s.Type == OffsetTimestamp {
		s.Value = d.Uint64()
	}
	return s
}

// Versions reads the array of ExchangeCommandVersions.
func (d *Decoder) Versions() (all []VersionRange) {
	for range d.Count(6) {
		all = append(all, VersionRange{Key(d.Uint16()), d.Uint16(), d.Uint16()})
	}
	return all
}

// Chunk reads the chunk of a Deliver frame and verifies its CRC. Its data is one piece, which
// aliases the frame.
func (d *Decoder) Chunk() Chunk {
	d.Raw(2) // the magic number and the type
	c := Chunk{Entries: d.Uint16(), Records: d.Uint32(), Time: int64(d.Uint64())}
	d.Raw(8) // the epoch
	c.Offset = d.Uint64()
	sum, size := d.Uint32(), int32(d.Uint32())
	d.Raw(8) // the sizes of the trailer and the Bloom filter, which are not sent to clients
	c.Data = [][]byte{d.Raw(int(size))}
	if crc32.ChecksumIEEE(c.Data[0]) != sum {
		d.fail(ErrChecksum)
	}
	return c
}
