package amqp10

import (
	"encoding/binary"
	"math"
)

// The Append functions choose the shortest encoding of each value, unless they say otherwise.

// Text is the contents of a binary, a string or a symbol. It must be shorter than 4 GiB.
type Text interface{ ~string | ~[]byte }

// AppendNull appends null.
func AppendNull(dst []byte) []byte { return append(dst, codeNull) }

// AppendBool appends a boolean.
func AppendBool(dst []byte, v bool) []byte {
	if v {
		return append(dst, codeTrue)
	}
	return append(dst, codeFalse)
}

// AppendWideBool appends a boolean in its two-byte encoding.
func AppendWideBool(dst []byte, v bool) []byte {
	if v {
		return append(dst, codeBool, 1)
	}
	return append(dst, codeBool, 0)
}

// AppendUbyte appends a ubyte.
func AppendUbyte(dst []byte, v uint8) []byte { return append(dst, codeUbyte, v) }

// AppendUshort appends a ushort.
func AppendUshort(dst []byte, v uint16) []byte {
	return binary.BigEndian.AppendUint16(append(dst, codeUshort), v)
}

// AppendUint appends a uint.
func AppendUint(dst []byte, v uint32) []byte {
	switch {
	case v == 0:
		return append(dst, codeUint0)
	case v <= math.MaxUint8:
		return append(dst, codeSmallUint, byte(v))
	}
	return binary.BigEndian.AppendUint32(append(dst, codeUint), v)
}

// AppendUlong appends a ulong.
func AppendUlong(dst []byte, v uint64) []byte {
	switch {
	case v == 0:
		return append(dst, codeUlong0)
	case v <= math.MaxUint8:
		return append(dst, codeSmallUlong, byte(v))
	}
	return binary.BigEndian.AppendUint64(append(dst, codeUlong), v)
}

// AppendByte appends a byte, which is signed.
func AppendByte(dst []byte, v int8) []byte { return append(dst, codeByte, byte(v)) }

// AppendShort appends a short.
func AppendShort(dst []byte, v int16) []byte {
	return binary.BigEndian.AppendUint16(append(dst, codeShort), uint16(v))
}

// AppendInt appends an int.
func AppendInt(dst []byte, v int32) []byte {
	if v == int32(int8(v)) {
		return append(dst, codeSmallInt, byte(v))
	}
	return binary.BigEndian.AppendUint32(append(dst, codeInt), uint32(v))
}

// AppendLong appends a long.
func AppendLong(dst []byte, v int64) []byte {
	if v == int64(int8(v)) {
		return append(dst, codeSmallLong, byte(v))
	}
	return binary.BigEndian.AppendUint64(append(dst, codeLong), uint64(v))
}

// AppendFloat appends a float.
func AppendFloat(dst []byte, v float32) []byte {
	return binary.BigEndian.AppendUint32(append(dst, codeFloat), math.Float32bits(v))
}

// AppendDouble appends a double.
func AppendDouble(dst []byte, v float64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, codeDouble), math.Float64bits(v))
}

// AppendTimestamp appends a timestamp, given in Unix milliseconds.
func AppendTimestamp(dst []byte, ms int64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, codeTimestamp), uint64(ms))
}

// AppendUUID appends a uuid.
func AppendUUID(dst []byte, v [16]byte) []byte { return append(append(dst, codeUUID), v[:]...) }

// AppendBinary appends a binary.
func AppendBinary[T Text](dst []byte, v T) []byte { return appendText(dst, codeBinary8, v) }

// AppendBinaryPrefix appends what precedes the contents of a binary of the given size.
func AppendBinaryPrefix(dst []byte, size int) []byte {
	if size <= math.MaxUint8 {
		return append(dst, codeBinary8, byte(size))
	}
	return binary.BigEndian.AppendUint32(append(dst, codeBinary8|wide), uint32(size))
}

// AppendString appends a string.
func AppendString[T Text](dst []byte, v T) []byte { return appendText(dst, codeString8, v) }

// AppendSymbol appends a symbol.
func AppendSymbol[T Text](dst []byte, v T) []byte { return appendText(dst, codeSymbol8, v) }

func appendText[T Text](dst []byte, code byte, v T) []byte {
	if len(v) <= math.MaxUint8 {
		return append(append(dst, code, byte(len(v))), v...)
	}
	return append(binary.BigEndian.AppendUint32(append(dst, code|wide), uint32(len(v))), v...)
}

// AppendDescriptor appends a numeric descriptor. The caller appends the described value next.
func AppendDescriptor(dst []byte, code uint64) []byte {
	return AppendUlong(append(dst, codeDescribed), code)
}

// compoundHeaderSize is the size of a format code with a 32-bit size and a 32-bit count.
const compoundHeaderSize = 1 + 4 + 4

// Begin starts a list, a map or an array. The caller appends the elements to out, and then passes
// start to one of the End functions.
func Begin(dst []byte) (out []byte, start int) {
	return append(dst, make([]byte, compoundHeaderSize)...), len(dst)
}

// EndList completes a list of count elements.
func EndList(dst []byte, start, count int) []byte {
	if count == 0 {
		return append(dst[:start], codeList0)
	}
	return end(dst, start, codeList8, count)
}

// EndMap completes a map with the given number of pairs of key and value.
func EndMap(dst []byte, start, pairs int) []byte { return end(dst, start, codeMap8, 2*pairs) }

// EndStringArray completes an array whose elements were appended with AppendString.
func EndStringArray(dst []byte, start int) []byte { return endArray(dst, start, codeString8|wide) }

// EndMapArray completes an array whose elements were completed with EndMap.
func EndMapArray(dst []byte, start int) []byte { return endArray(dst, start, codeMap8|wide) }

// endArray rewrites the elements in the 32-bit encoding shared, without their own format codes.
func endArray(dst []byte, start int, shared byte) []byte {
	first, last, count := start+compoundHeaderSize, len(dst), 0
	dst = append(dst, shared)
	for elements := dst[first:last]; len(elements) > 0; count++ {
		var data []byte
		code := elements[0]
		data, elements, _ = cutData(code, elements[1:])
		if code == codeMap8 {
			dst = binary.BigEndian.AppendUint32(dst, uint32(len(data)+3))
			dst = append(dst, 0, 0, 0) // widens the count
		} else {
			dst = binary.BigEndian.AppendUint32(dst, uint32(len(data)))
		}
		dst = append(dst, data...)
	}
	return end(append(dst[:first], dst[last:]...), start, codeArray8, count)
}

// end fills in the header that Begin reserved. It moves small contents to fit the 8-bit encoding.
func end(dst []byte, start int, code byte, count int) []byte {
	contents := dst[start+compoundHeaderSize:]
	if len(contents) < math.MaxUint8 {
		return append(append(dst[:start], code, byte(1+len(contents)), byte(count)), contents...)
	}
	dst[start] = code | wide
	binary.BigEndian.PutUint32(dst[start+1:], uint32(4+len(contents)))
	binary.BigEndian.PutUint32(dst[start+5:], uint32(count))
	return dst
}
