package wire

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// encoder appends the fields of a described list, and leaves out the null fields at its end.
type encoder struct {
	b         []byte
	start     int // of the list
	count     int // fields appended
	kept, cut int // the count and len(b) after the last field that is not null
}

func beginList(dst []byte, code uint64) (e encoder) {
	e.b, e.start = amqp10.Begin(amqp10.AppendDescriptor(dst, code))
	e.cut = len(e.b)
	return e
}

func (e *encoder) end() []byte { return amqp10.EndList(e.b[:e.cut], e.start, e.kept) }

// beginFrame starts a frame with a performative. The caller passes len(dst) to endFrame.
func beginFrame(dst []byte, channel uint16, code uint64) encoder {
	kind := byte(FrameAMQP)
	if code >= CodeSASLMechanisms {
		kind = FrameSASL
	}
	return beginList(append(dst, 0, 0, 0, 0, 2, kind, byte(channel>>8), byte(channel)), code)
}

func (e *encoder) endFrame(start int) []byte {
	b := e.end()
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start))
	return b
}

// field records that b is e.b with one more field.
func (e *encoder) field(b []byte) {
	e.count++
	e.b, e.kept, e.cut = b, e.count, len(b)
}

func (e *encoder) null() {
	e.b = amqp10.AppendNull(e.b)
	e.count++
}

// fieldIf is field if set is true, and null otherwise.
func (e *encoder) fieldIf(set bool, b []byte) {
	if set {
		e.field(b)
	} else {
		e.null()
	}
}

func (e *encoder) uint(n uint32)       { e.field(amqp10.AppendUint(e.b, n)) }
func (e *encoder) optional(o Optional) { e.fieldIf(o.Set, amqp10.AppendUint(e.b, o.N)) }
func (e *encoder) ubyte(o Optional)    { e.fieldIf(o.Set, amqp10.AppendUbyte(e.b, uint8(o.N))) }
func (e *encoder) ushort(o Optional)   { e.fieldIf(o.Set, amqp10.AppendUshort(e.b, uint16(o.N))) }
func (e *encoder) bool(v bool)         { e.field(amqp10.AppendBool(e.b, v)) }

// The following methods encode the zero value as null.

func (e *encoder) flag(v bool)     { e.fieldIf(v, amqp10.AppendBool(e.b, v)) }
func (e *encoder) ulong(n uint64)  { e.fieldIf(n != 0, amqp10.AppendUlong(e.b, n)) }
func (e *encoder) string(s string) { e.fieldIf(s != "", amqp10.AppendString(e.b, s)) }
func (e *encoder) symbol(s string) { e.fieldIf(s != "", amqp10.AppendSymbol(e.b, s)) }
func (e *encoder) binary(b []byte) { e.fieldIf(b != nil, amqp10.AppendBinary(e.b, b)) }
func (e *encoder) raw(r Raw)       { e.fieldIf(r != nil, append(e.b, r...)) }

func (e *encoder) symbols(all []string) {
	e.fieldIf(len(all) > 0, AppendArray(e.b, amqp10.Symbol, all))
}

// AppendArray appends an array whose elements have the type amqp10.Symbol or amqp10.String.
func AppendArray(dst []byte, t amqp10.Type, all []string) []byte {
	start, code := len(dst), byte(0xb3)
	if t == amqp10.String {
		code = 0xb1
	}
	dst = append(binary.BigEndian.AppendUint32(append(dst, 0xf0, 0, 0, 0, 0), uint32(len(all))), code)
	for _, s := range all {
		dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(s))), s...)
	}
	binary.BigEndian.PutUint32(dst[start+1:], uint32(len(dst)-start-5))
	return dst
}
