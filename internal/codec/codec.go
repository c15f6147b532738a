// Package codec reads and writes the primitives of stored records, inter-node frames and Raft entries: bytes, varints
// and length-prefixed byte strings. The packages that use it define their own formats, limits and errors.
package codec

import "encoding/binary"

// AppendBytes appends s to dst, prefixed with its length as a varint.
func AppendBytes[T ~string | ~[]byte](dst []byte, s T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(s))), s...)
}

// Reader decodes a byte slice without allocating. After the first failure all reads return zero
// values, so callers check Failed once at the end.
type Reader struct {
	b      []byte // the unread input; nil after a failure
	failed bool
}

// NewReader returns a Reader for b.
func NewReader(b []byte) Reader { return Reader{b: b} }

// Fail marks the input as malformed and discards the rest of it.
func (r *Reader) Fail() { r.b, r.failed = nil, true }

// Failed reports whether a read has failed or Fail was called.
func (r *Reader) Failed() bool { return r.failed }

// More reports whether there is unread input.
func (r *Reader) More() bool { return len(r.b) > 0 }

// Rest returns the unread input without consuming it.
func (r *Reader) Rest() []byte { return r.b }

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if len(r.b) == 0 {
		r.Fail()
		return 0
	}
	v := r.b[0]
	r.b = r.b[1:]
	return v
}

// Uvarint reads an unsigned varint.
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.Fail()
		return 0
	}
	r.b = r.b[n:]
	return v
}

// Varint reads a signed varint.
func (r *Reader) Varint() int64 {
	v, n := binary.Varint(r.b)
	if n <= 0 {
		r.Fail()
		return 0
	}
	r.b = r.b[n:]
	return v
}

// Bytes reads a byte string that AppendBytes wrote. The result aliases the input.
func (r *Reader) Bytes() []byte { return r.Take(r.Uvarint()) }

// Take reads n bytes. The result aliases the input.
func (r *Reader) Take(n uint64) []byte {
	if n > uint64(len(r.b)) {
		r.Fail()
		return nil
	}
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v
}
