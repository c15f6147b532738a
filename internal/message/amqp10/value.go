// Package amqp10 implements the type system (part 1 of the specification) and the message format
// (part 3, section 2) of AMQP 1.0.
//
// Decoding does not allocate. Cut and Message.Parse validate their input completely and return
// values that point into it, so reading a Value cannot fail. Encoding appends to the caller's
// buffer. The package knows nothing about frames or links; a performative is a described list.
package amqp10

import (
	"encoding/binary"
	"math"
)

// Type is a primitive type. Most types have several encodings, which Value hides.
type Type uint8

// The primitive types.
const (
	Null Type = iota
	Bool
	Ubyte
	Ushort
	Uint
	Ulong
	Byte
	Short
	Int
	Long
	Float
	Double
	Decimal // of 32, 64 or 128 bits
	Char
	Timestamp
	UUID
	Binary
	String
	Symbol
	List
	Map
	Array
)

// The format codes. The upper four bits give the width of the value or of its size field.
const (
	codeDescribed  = 0x00
	codeNull       = 0x40
	codeTrue       = 0x41
	codeFalse      = 0x42
	codeUint0      = 0x43
	codeUlong0     = 0x44
	codeList0      = 0x45
	codeUbyte      = 0x50
	codeByte       = 0x51
	codeSmallUint  = 0x52
	codeSmallUlong = 0x53
	codeSmallInt   = 0x54
	codeSmallLong  = 0x55
	codeBool       = 0x56
	codeUshort     = 0x60
	codeShort      = 0x61
	codeUint       = 0x70
	codeInt        = 0x71
	codeFloat      = 0x72
	codeChar       = 0x73
	codeDecimal32  = 0x74
	codeUlong      = 0x80
	codeLong       = 0x81
	codeDouble     = 0x82
	codeTimestamp  = 0x83
	codeDecimal64  = 0x84
	codeDecimal128 = 0x94
	codeUUID       = 0x98
	codeBinary8    = 0xa0
	codeString8    = 0xa1
	codeSymbol8    = 0xa3
	codeList8      = 0xc0
	codeMap8       = 0xc1
	codeArray8     = 0xe0

	// wide turns a code with an 8-bit size into the code with a 32-bit size.
	wide = 0x10
)

// types maps each format code to its type. Unassigned codes map to Null, like codeNull.
var types = [256]Type{
	codeTrue: Bool, codeFalse: Bool, codeBool: Bool,
	codeUbyte: Ubyte, codeUshort: Ushort,
	codeUint0: Uint, codeSmallUint: Uint, codeUint: Uint,
	codeUlong0: Ulong, codeSmallUlong: Ulong, codeUlong: Ulong,
	codeByte: Byte, codeShort: Short,
	codeSmallInt: Int, codeInt: Int,
	codeSmallLong: Long, codeLong: Long,
	codeFloat: Float, codeDouble: Double,
	codeDecimal32: Decimal, codeDecimal64: Decimal, codeDecimal128: Decimal,
	codeChar: Char, codeTimestamp: Timestamp, codeUUID: UUID,
	codeBinary8: Binary, codeBinary8 | wide: Binary,
	codeString8: String, codeString8 | wide: String,
	codeSymbol8: Symbol, codeSymbol8 | wide: Symbol,
	codeList0: List, codeList8: List, codeList8 | wide: List,
	codeMap8: Map, codeMap8 | wide: Map,
	codeArray8: Array, codeArray8 | wide: Array,
}

// Value is a validated value that points into its encoding. The zero Value is null. An accessor
// returns its zero result for a type that it does not name.
type Value struct {
	// The compiler keeps a struct of up to four words in registers. A larger Value takes twice as long to
	// decode.
	span   []byte // ends with the data, and starts with the data or with the encoded descriptor
	dataAt uint32 // 0 unless the value is described
	code   byte
}

// data returns what follows the format code and the size.
func (v Value) data() []byte { return v.span[v.dataAt:] }

// Type returns the type of v. For a described value, that is the type of the underlying value.
func (v Value) Type() Type { return types[v.code] }

// Descriptor returns the outermost descriptor of v, a Ulong or a Symbol. It is null if v has none.
func (v Value) Descriptor() (d Value) {
	if v.dataAt > 0 {
		d.code = v.span[0]
		d.span, _, _ = cutData(d.code, v.span[1:])
	}
	return d
}

// Bool returns a Bool.
func (v Value) Bool() bool { return v.code == codeTrue || v.code == codeBool && v.data()[0] != 0 }

// Uint returns a Ubyte, Ushort, Uint or Ulong, or the code point of a Char.
func (v Value) Uint() (n uint64) {
	if t := v.Type(); t >= Ubyte && t <= Ulong || t == Char {
		for _, b := range v.data() {
			n = n<<8 | uint64(b)
		}
	}
	return n
}

// Int returns a Byte, Short, Int or Long, or a Timestamp in Unix milliseconds.
func (v Value) Int() (n int64) {
	if t := v.Type(); t >= Byte && t <= Long || t == Timestamp {
		data := v.data()
		n = int64(int8(data[0]))
		for _, b := range data[1:] {
			n = n<<8 | int64(b)
		}
	}
	return n
}

// Float returns a Float or a Double.
func (v Value) Float() float64 {
	switch v.code {
	case codeFloat:
		return float64(math.Float32frombits(binary.BigEndian.Uint32(v.data())))
	case codeDouble:
		return math.Float64frombits(binary.BigEndian.Uint64(v.data()))
	}
	return 0
}

// Bytes returns the contents of a Binary, String, Symbol, UUID or Decimal. As in RabbitMQ, a String
// has not been checked for valid UTF-8.
func (v Value) Bytes() []byte {
	if t := v.Type(); t >= UUID && t <= Symbol || t == Decimal {
		return v.data()
	}
	return nil
}

// Elements returns a cursor over a List or an Array, or over the alternating keys and values of a
// Map.
func (v Value) Elements() (e Elements) {
	if v.code >= codeList8 {
		_ = e.open(v) // v has been validated
	}
	return e
}

// Fields stores the first len(fields) elements of a List in fields. An encoder may omit the trailing
// null fields of a composite type; they are stored as null.
func (v Value) Fields(fields []Value) {
	var e Elements
	if v.code >= codeList8 {
		_ = e.open(v) // v has been validated
	}
	i := 0
	for ; i < len(fields) && e.left > 0; i++ {
		fields[i], _ = e.next()
	}
	clear(fields[i:])
}

// Elements is a cursor over the elements of a compound value.
type Elements struct {
	left      int
	data      []byte
	isMap     bool
	shared    byte   // the format code of an array's elements; 0 in a list or a map
	described []byte // from the descriptor of an array's elements to the end of the array, if they have one
}

// Len returns the number of elements that have not been read. A Map may have fewer, but Len is 0
// exactly when none is left.
func (e *Elements) Len() int { return e.left }

// Unread returns the encoding of the elements of a List or a Map that have not been read.
func (e *Elements) Unread() []byte { return e.data }

// Next returns the next element, or null after the last one.
func (e *Elements) Next() (v Value) {
	if e.left > 0 {
		v, _ = e.next() // the compound value has been validated
	}
	return v
}
