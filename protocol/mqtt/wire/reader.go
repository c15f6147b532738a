package wire

import (
	"bytes"
	"encoding/binary"
	"unicode/utf8"
)

// reader consumes the fields of a packet. After the first error it discards the remaining input, so a decoder
// checks once, at its end. The argument "field" of its methods names the field in errors.
type reader struct {
	b      []byte
	packet Type
	err    error
}

func (r *reader) fail(code Code, format string, args ...any) {
	if r.err == nil {
		r.err = Errorf(code, r.packet.String()+": "+format, args...)
	}
	r.b = nil
}

func (r *reader) take(n int, field string) []byte {
	if n > len(r.b) {
		r.fail(MalformedPacket, "the %s is truncated", field)
		return nil
	}
	b := r.b[:n:n]
	r.b = r.b[n:]
	return b
}

func (r *reader) uint8(field string) byte {
	if b := r.take(1, field); b != nil {
		return b[0]
	}
	return 0
}

func (r *reader) uint16(field string) uint16 {
	if b := r.take(2, field); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (r *reader) uint32(field string) uint32 {
	if b := r.take(4, field); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (r *reader) varint(field string) int {
	n, size := varint(r.b)
	if size != VarintSize(n) {
		r.fail(MalformedPacket, "the %s is not a valid variable byte integer", field)
		return 0
	}
	r.b = r.b[size:]
	return n
}

func (r *reader) binary(field string) []byte { return r.take(int(r.uint16(field)), field) }

func (r *reader) text(field string) []byte {
	b := r.binary(field)
	if !ValidString(b) {
		r.fail(MalformedPacket, "the %s is not valid UTF-8 or contains U+0000", field)
		return nil
	}
	return b
}

func (r *reader) packetID() uint16 {
	id := r.uint16("packet identifier")
	if id == 0 {
		r.fail(ProtocolError, "the packet identifier is 0")
	}
	return id
}

// end returns the result of decoding a packet. Call it after the last field.
func (r *reader) end() error {
	if len(r.b) > 0 {
		r.fail(MalformedPacket, "%d bytes follow the last field", len(r.b))
	}
	return r.err
}

// ValidString reports whether b may be the content of an MQTT string: UTF-8 without U+0000 (MQTT-1.5.4-1,
// MQTT-1.5.4-2). Control characters and non-characters, which a receiver may refuse, are accepted.
func ValidString(b []byte) bool { return bytes.IndexByte(b, 0) < 0 && utf8.Valid(b) }

func hasWildcard(topic []byte) bool {
	return bytes.IndexByte(topic, '+') >= 0 || bytes.IndexByte(topic, '#') >= 0
}
