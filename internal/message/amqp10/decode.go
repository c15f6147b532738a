package amqp10

import (
	"encoding/binary"
	"errors"
)

// MaxNesting is the number of lists, maps and arrays that may enclose a value. It keeps hostile
// input from exhausting the stack.
const MaxNesting = 128

// ErrTooDeep is the error for a value that exceeds MaxNesting.
var ErrTooDeep = errors.New("AMQP 1.0 value is nested more than 128 levels deep")

// The errors are constants because a stream may consist of messages that are not AMQP 1.0, and
// reading it should not allocate.
var (
	errTruncated  = errors.New("AMQP 1.0 value extends beyond the end of its data")
	errCode       = errors.New("AMQP 1.0 value has an unknown format code")
	errDescriptor = errors.New("AMQP 1.0 descriptor is neither a ulong nor a symbol")
	errCount      = errors.New("AMQP 1.0 list, map or array has a count that does not match its size")
	errOddMap     = errors.New("AMQP 1.0 map has a key without a value")
)

// Cut validates the first value of b, including everything nested in it, and returns it with the
// bytes that follow it. It takes time in proportion to the size of the value.
func Cut(b []byte) (v Value, rest []byte, err error) {
	if v, rest, err = cut(b); err == nil && v.code >= codeList8 {
		err = v.validate(0)
	}
	if err != nil {
		return Value{}, nil, err
	}
	return v, rest, nil
}

// cut reads the first value of b. It does not look at nested values.
func cut(b []byte) (v Value, rest []byte, err error) {
	if len(b) > 0 && (types[b[0]] != Null || b[0] == codeNull) { // not described
		data, rest, err := cutData(b[0], b[1:])
		return Value{span: data, code: b[0]}, rest, err
	}
	code, rest, err := cutConstructor(b)
	if err != nil {
		return Value{}, nil, err
	}
	return cutDescribed(code, b[1:], rest)
}

// cutDescribed reads the data of a described value from the start of b. described ends with b, and starts
// with the descriptor.
func cutDescribed(code byte, described, b []byte) (v Value, rest []byte, err error) {
	data, rest, err := cutData(code, b)
	if err != nil {
		return Value{}, nil, err
	}
	end := len(described) - len(rest)
	return Value{span: described[:end:end], dataAt: uint32(end - len(data)), code: code}, rest, nil
}

// cutConstructor reads the descriptors and the format code at the start of b.
func cutConstructor(b []byte) (code byte, rest []byte, err error) {
	for len(b) > 1 && b[0] == codeDescribed {
		// The specification reserves descriptors of other types.
		if t := types[b[1]]; t != Ulong && t != Symbol {
			return 0, nil, errDescriptor
		}
		if _, b, err = cutData(b[1], b[2:]); err != nil {
			return 0, nil, err
		}
	}
	if len(b) == 0 || b[0] == codeDescribed {
		return 0, nil, errTruncated
	}
	if types[b[0]] == Null && b[0] != codeNull {
		return 0, nil, errCode
	}
	return b[0], b[1:], nil
}

// cutData splits b, which follows a known format code, after the data of that value.
func cutData(code byte, b []byte) (data, rest []byte, err error) {
	var size uint32
	if code < codeBinary8 {
		size = 1 << (code>>4 - 4) >> 1 // 0, 1, 2, 4, 8 or 16
	} else if size, b, err = cutSize(code, b); err != nil {
		return nil, nil, err
	}
	if uint(size) > uint(len(b)) {
		return nil, nil, errTruncated
	}
	return b[:size:size], b[size:], nil
}

// cutSize reads a size or a count, which has 8 or 32 bits depending on the format code.
func cutSize(code byte, b []byte) (n uint32, rest []byte, err error) {
	switch {
	case code&wide == 0 && len(b) >= 1:
		return uint32(b[0]), b[1:], nil
	case code&wide != 0 && len(b) >= 4:
		return binary.BigEndian.Uint32(b), b[4:], nil
	}
	return 0, nil, errTruncated
}

// open reads the count of a list, a map or an array other than the empty list, and the constructor of an
// array. e must be zero.
func (e *Elements) open(v Value) error {
	count, data, err := cutSize(v.code, v.data())
	if err != nil {
		return err
	}
	// Some encoders omit the constructor of an empty array.
	if v.Type() == Array && len(data) > 0 {
		if data[0] == codeDescribed {
			e.described = data[1:]
		}
		if e.shared, data, err = cutConstructor(data); err != nil {
			return err
		}
	}
	// The .NET stream client counts pairs that it leaves out. As in RabbitMQ, such a map ends with its data.
	if e.isMap = v.Type() == Map; e.isMap {
		count = min(count, uint32(len(data)))
	}
	// This also refuses arrays whose elements take no bytes, because ten bytes could otherwise stand
	// for four billion elements.
	if uint(count) > uint(len(data)) {
		return errCount
	}
	e.left, e.data = int(count), data
	return nil
}

// next reads the next element.
func (e *Elements) next() (v Value, err error) {
	e.left--
	switch {
	case e.shared == 0:
		if v, e.data, err = cut(e.data); e.isMap && len(e.data) == 0 {
			e.left = 0
		}
	case e.described != nil:
		v, e.data, err = cutDescribed(e.shared, e.described, e.data)
	default:
		v.code = e.shared
		v.span, e.data, err = cutData(e.shared, e.data)
	}
	return v, err
}

// validate checks the values nested in v. depth is the number of compound values that enclose v.
func (v Value) validate(depth int) error {
	if v.code < codeList8 {
		return nil
	}
	var e Elements
	switch err := e.open(v); {
	case err != nil:
		return err
	case e.left > 0 && depth >= MaxNesting:
		return ErrTooDeep
	}
	count := 0
	for ; e.left > 0; count++ {
		element, err := e.next()
		if err == nil && element.code >= codeList8 {
			err = element.validate(depth + 1)
		}
		if err != nil {
			return err
		}
	}
	if len(e.data) > 0 {
		return errCount
	}
	if e.isMap && count%2 != 0 {
		return errOddMap
	}
	return nil
}
