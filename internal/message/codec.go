package message

import (
	"encoding/binary"
	"errors"
	"unicode/utf8"
)

var errTruncated = errors.New("unexpected end of data")

// Decoder reads values in the AMQP 0-9-1 encoding from a byte slice. Its methods do not return
// errors: after the input runs out they return zero values, and the caller checks Complete and
// ValueError at the end.
//
// The two checks are separate because RabbitMQ validates the lengths of all arguments before their
// values. A wrong length is therefore reported even if an invalid value precedes it.
type Decoder struct {
	b        []byte
	err      error // the first fatal error, usually errTruncated; b is then empty
	valueErr error // the first invalid value; decoding continues
}

// NewDecoder returns a Decoder that reads b.
func NewDecoder(b []byte) Decoder { return Decoder{b: b} }

// Rest returns the bytes that have not been read.
func (d *Decoder) Rest() []byte { return d.b }

// Complete reports whether the reads consumed the input exactly.
func (d *Decoder) Complete() bool { return d.err == nil && len(d.b) == 0 }

// ValueError returns the error of the first value that had the right length but was invalid.
func (d *Decoder) ValueError() error { return d.valueErr }

func (d *Decoder) fail(err error) {
	if d.err == nil {
		d.err = err
	}
	d.b = nil
}

// take consumes and returns the next n bytes, which point into the input.
func (d *Decoder) take(n int) []byte {
	if n < 0 || len(d.b) < n {
		d.fail(errTruncated)
		return nil
	}
	v := d.b[:n]
	d.b = d.b[n:]
	return v
}

// Uint8 reads one byte.
func (d *Decoder) Uint8() uint8 {
	if v := d.take(1); v != nil {
		return v[0]
	}
	return 0
}

// Uint16 reads a big-endian 16-bit integer (an AMQP short).
func (d *Decoder) Uint16() uint16 {
	if v := d.take(2); v != nil {
		return binary.BigEndian.Uint16(v)
	}
	return 0
}

// Uint32 reads a big-endian 32-bit integer (an AMQP long).
func (d *Decoder) Uint32() uint32 {
	if v := d.take(4); v != nil {
		return binary.BigEndian.Uint32(v)
	}
	return 0
}

// Uint64 reads a big-endian 64-bit integer (an AMQP longlong).
func (d *Decoder) Uint64() uint64 {
	if v := d.take(8); v != nil {
		return binary.BigEndian.Uint64(v)
	}
	return 0
}

// Timestamp reads a 64-bit timestamp.
func (d *Decoder) Timestamp() Timestamp { return Timestamp(d.Uint64()) }

// shortstrView returns a short string that points into the input.
func (d *Decoder) shortstrView() []byte { return d.take(int(d.Uint8())) }

// ShortString reads a string with a one-byte length from a method's arguments. Invalid UTF-8 is
// reported by ValueError. basic.publish and properties do not use this method, because RabbitMQ
// accepts any bytes there.
func (d *Decoder) ShortString() string {
	v := d.shortstrView()
	if d.valueErr == nil && !utf8.Valid(v) {
		d.valueErr = Errorf(FrameError, "Malformed UTF-8 in shortstr")
	}
	return string(v)
}

// longstrView returns a long string that points into the input.
func (d *Decoder) longstrView() []byte {
	n := d.Uint32()
	if uint64(n) > uint64(len(d.b)) {
		d.fail(errTruncated)
		return nil
	}
	return d.take(int(n))
}

// LongString reads a string with a 32-bit length. It may contain any bytes.
func (d *Decoder) LongString() string { return string(d.longstrView()) }

// Table reads a field table with its 32-bit length. Malformed contents are reported by ValueError.
func (d *Decoder) Table() Table {
	t, err := parseFields(d.longstrView(), 0)
	if err != nil && d.valueErr == nil {
		d.valueErr = err
	}
	return t
}

// AppendUint8 appends one byte.
func AppendUint8(dst []byte, v uint8) []byte { return append(dst, v) }

// AppendUint16 appends a big-endian 16-bit integer (an AMQP short).
func AppendUint16(dst []byte, v uint16) []byte { return binary.BigEndian.AppendUint16(dst, v) }

// AppendUint32 appends a big-endian 32-bit integer (an AMQP long).
func AppendUint32(dst []byte, v uint32) []byte { return binary.BigEndian.AppendUint32(dst, v) }

// AppendUint64 appends a big-endian 64-bit integer (an AMQP longlong).
func AppendUint64(dst []byte, v uint64) []byte { return binary.BigEndian.AppendUint64(dst, v) }

// AppendTimestamp appends a 64-bit timestamp.
func AppendTimestamp(dst []byte, v Timestamp) []byte { return AppendUint64(dst, uint64(v)) }

// AppendShortString appends s with a one-byte length. It truncates s to 255 bytes, the maximum for
// a short string, because error texts that quote names can be longer.
func AppendShortString(dst []byte, s string) []byte {
	if len(s) > 255 {
		s = s[:255]
	}
	return append(append(dst, byte(len(s))), s...)
}

// AppendLongString appends s with a 32-bit length.
func AppendLongString(dst []byte, s string) []byte {
	return append(AppendUint32(dst, uint32(len(s))), s...)
}

// AppendBits packs up to eight booleans into one byte, starting at the lowest bit (spec: 4.2.5.2).
func AppendBits(dst []byte, bits ...bool) []byte {
	var v byte
	for i, b := range bits {
		if b {
			v |= 1 << i
		}
	}
	return append(dst, v)
}
