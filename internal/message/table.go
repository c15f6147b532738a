package message

import (
	"encoding/binary"
	"errors"
	"math"
)

// Table is a field table. It preserves the order of fields and duplicate names. A value has one of
// these Go types, shown with the type letter that RabbitMQ uses for it:
//
//	bool t     int8 b     uint8 B     int16 s     uint16 u     int32 I
//	uint32 i   int64 l    float32 f   float64 d   Decimal D    string S
//	[]byte x   Table F    Array A     nil V       Timestamp T
//
// The letter L is read as l. An int, the type of untyped constants, is written as l. Values of
// other types are written as nil.
type Table []Field

// Field is one named value of a table.
type Field struct {
	Name  string
	Value any
}

// Array is a field array.
type Array []any

// Decimal is Value / 10^Scale.
type Decimal struct {
	Scale uint8
	Value int32
}

// Timestamp is a time in seconds since 1970, UTC.
type Timestamp uint64

// MaxNesting is the maximum nesting depth of tables and arrays. It keeps hostile input from
// exhausting the stack. RabbitMQ has no such limit.
const MaxNesting = 128

// Get returns the value of the first field with the given name.
func (t Table) Get(name string) (any, bool) {
	for i := range t {
		if t[i].Name == name {
			return t[i].Value, true
		}
	}
	return nil, false
}

// Int converts a table value of any integer type. ok is false for other types,
// Timestamp included.
func Int(v any) (n int64, ok bool) {
	switch v := v.(type) {
	case int8:
		return int64(v), true
	case uint8:
		return int64(v), true
	case int16:
		return int64(v), true
	case uint16:
		return int64(v), true
	case int32:
		return int64(v), true
	case uint32:
		return int64(v), true
	case int64:
		return v, true
	case int:
		return int64(v), true
	}
	return 0, false
}

// AppendTable appends the encoded table: its length in bytes as a 32-bit integer, then its fields.
func AppendTable(dst []byte, t Table) []byte {
	at := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	for i := range t {
		dst = AppendShortString(dst, t[i].Name)
		dst = appendValue(dst, t[i].Value)
	}
	binary.BigEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst
}

func appendValue(dst []byte, v any) []byte {
	switch v := v.(type) {
	case bool:
		return AppendBits(append(dst, 't'), v)
	case int8:
		return append(dst, 'b', byte(v))
	case uint8:
		return append(dst, 'B', v)
	case int16:
		return AppendUint16(append(dst, 's'), uint16(v))
	case uint16:
		return AppendUint16(append(dst, 'u'), v)
	case int32:
		return AppendUint32(append(dst, 'I'), uint32(v))
	case uint32:
		return AppendUint32(append(dst, 'i'), v)
	case int64:
		return AppendUint64(append(dst, 'l'), uint64(v))
	case int:
		return AppendUint64(append(dst, 'l'), uint64(v))
	case float32:
		return AppendUint32(append(dst, 'f'), math.Float32bits(v))
	case float64:
		return AppendUint64(append(dst, 'd'), math.Float64bits(v))
	}
	return appendCompound(dst, v)
}

func appendCompound(dst []byte, v any) []byte {
	switch v := v.(type) {
	case Decimal:
		return AppendUint32(append(dst, 'D', v.Scale), uint32(v.Value))
	case string:
		return AppendLongString(append(dst, 'S'), v)
	case []byte:
		return append(AppendUint32(append(dst, 'x'), uint32(len(v))), v...)
	case Timestamp:
		return AppendTimestamp(append(dst, 'T'), v)
	case Table:
		return AppendTable(append(dst, 'F'), v)
	case Array:
		return appendArray(append(dst, 'A'), v)
	}
	return append(dst, 'V')
}

func appendArray(dst []byte, a Array) []byte {
	at := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	for _, v := range a {
		dst = appendValue(dst, v)
	}
	binary.BigEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst
}

// ParseTable decodes the table at the start of b, as AppendTable encodes it, and returns the
// remaining bytes. It returns ErrBadTable or ErrTooDeep for malformed contents, and a different
// error if b ends before the table does.
func ParseTable(b []byte) (t Table, rest []byte, err error) {
	d := Decoder{b: b}
	body := d.longstrView()
	if d.err != nil {
		return nil, nil, d.err
	}
	t, err = parseFields(body, 0)
	return t, d.b, err
}

// ParseFields decodes a table without its length, as in PropertyView.Headers.
// The error is ErrBadTable or ErrTooDeep.
func ParseFields(b []byte) (Table, error) { return parseFields(b, 0) }

func parseFields(b []byte, depth int) (Table, error) {
	d := Decoder{b: b}
	var t Table
	for len(d.b) > 0 {
		name := string(d.shortstrView())
		v := parseValue(&d, depth)
		switch {
		case errors.Is(d.err, ErrTooDeep):
			return nil, ErrTooDeep
		case d.err != nil:
			return nil, ErrBadTable
		}
		t = append(t, Field{name, v})
	}
	return t, nil
}

func parseValue(d *Decoder, depth int) any {
	if depth > MaxNesting {
		d.fail(ErrTooDeep)
		return nil
	}
	switch kind := d.Uint8(); kind {
	case 't':
		return d.Uint8() != 0
	case 'b':
		return int8(d.Uint8())
	case 'B':
		return d.Uint8()
	case 's':
		return int16(d.Uint16())
	case 'u':
		return d.Uint16()
	case 'I':
		return int32(d.Uint32())
	case 'i':
		return d.Uint32()
	case 'l', 'L':
		return int64(d.Uint64())
	case 'f':
		return math.Float32frombits(d.Uint32())
	case 'd':
		return math.Float64frombits(d.Uint64())
	default:
		return parseCompound(d, kind, depth)
	}
}

func parseCompound(d *Decoder, kind byte, depth int) any {
	switch kind {
	case 'D':
		return Decimal{d.Uint8(), int32(d.Uint32())}
	case 'S':
		return d.LongString()
	case 'x':
		return append([]byte{}, d.longstrView()...)
	case 'T':
		return d.Timestamp()
	case 'F':
		t, err := parseFields(d.longstrView(), depth+1)
		if err != nil {
			d.fail(err)
		}
		return t
	case 'A':
		return parseArray(d, depth)
	case 'V':
		return nil
	}
	d.fail(ErrBadTable)
	return nil
}

func parseArray(d *Decoder, depth int) any {
	in := Decoder{b: d.longstrView()}
	a := Array{}
	for len(in.b) > 0 && in.err == nil {
		a = append(a, parseValue(&in, depth+1))
	}
	if in.err != nil {
		d.fail(in.err)
	}
	return a
}

// ScanTable calls visit for each field of an encoded table without its length prefix, until visit
// returns false. typ is the type letter, and value is the encoded value, whose length has been
// checked against the type. On a malformed field ScanTable returns ErrBadTable, after visiting the
// fields before it. It does not allocate.
func ScanTable(b []byte, visit func(name []byte, typ byte, value []byte) bool) error {
	d := Decoder{b: b}
	for len(d.b) > 0 {
		name := d.shortstrView()
		typ := d.Uint8()
		value := d.take(valueLen(&d, typ))
		if d.err != nil {
			return ErrBadTable
		}
		if !visit(name, typ, value) {
			return nil
		}
	}
	return nil
}

// validFields reports whether ParseFields would succeed. It does not allocate.
func validFields(b []byte, depth int) bool {
	d := Decoder{b: b}
	for len(d.b) > 0 {
		d.shortstrView()
		if !validValue(&d, depth) {
			return false
		}
	}
	return true
}

func validArray(b []byte, depth int) bool {
	d := Decoder{b: b}
	for len(d.b) > 0 {
		if !validValue(&d, depth) {
			return false
		}
	}
	return true
}

// validValue consumes a type letter and a value from d and reports whether they are valid.
func validValue(d *Decoder, depth int) bool {
	if depth > MaxNesting {
		return false
	}
	typ := d.Uint8()
	value := d.take(valueLen(d, typ))
	switch {
	case d.err != nil:
		return false
	case typ == 'F':
		return validFields(value[4:], depth+1)
	case typ == 'A':
		return validArray(value[4:], depth+1)
	}
	return true
}

// valueLen returns the length in bytes of the next encoded value in d. It returns -1 for an unknown
// type, or for a length prefix that exceeds the input.
func valueLen(d *Decoder, typ byte) int {
	switch typ {
	case 't', 'b', 'B':
		return 1
	case 's', 'u':
		return 2
	case 'I', 'i', 'f':
		return 4
	case 'D':
		return 5
	case 'l', 'L', 'd', 'T':
		return 8
	case 'V':
		return 0
	case 'S', 'x', 'F', 'A':
		if len(d.b) < 4 {
			return -1
		}
		n := uint64(binary.BigEndian.Uint32(d.b)) + 4
		if n > uint64(len(d.b)) {
			return -1
		}
		return int(n)
	}
	return -1
}
