package message

import (
	"fmt"
	"strconv"
	"strings"
)

// RabbitMQ prints values in its error texts as Erlang terms. The functions in
// this file produce the same text.

// Terms returns each field of a table as a term: {<<"name">>,type,value}.
func Terms(t Table) []string {
	terms := make([]string, len(t))
	for i, f := range t {
		terms[i] = "{" + BinaryTerm(f.Name) + "," + TypeName(f.Value) + "," + Term(f.Value) + "}"
	}
	return terms
}

// Term returns a value of a table as a term, for example <<"text">> for a
// string and {2,1234} for a decimal.
func Term(v any) string {
	switch v := v.(type) {
	case float32:
		return floatTerm(float64(v))
	case float64:
		return floatTerm(v)
	case Decimal:
		return fmt.Sprintf("{%d,%d}", v.Scale, v.Value)
	case string:
		return BinaryTerm(v)
	case []byte:
		return BinaryTerm(v)
	case Table:
		return "[" + strings.Join(Terms(v), ",") + "]"
	case Array:
		parts := make([]string, 0, len(v))
		for _, e := range v {
			parts = append(parts, "{"+TypeName(e)+","+Term(e)+"}")
		}
		return "[" + strings.Join(parts, ",") + "]"
	case nil:
		return "undefined"
	}
	return fmt.Sprint(v)
}

// TermText is like Term, but returns strings and byte arrays unquoted. RabbitMQ prints them that
// way in its errors about inequivalent arguments.
func TermText(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case []byte:
		return string(v)
	}
	return Term(v)
}

// floatTerm formats f like Erlang. Unlike Go's format, it always has a decimal point and no plus
// sign in the exponent.
func floatTerm(f float64) string {
	s := strconv.FormatFloat(f, 'g', -1, 64)
	mantissa, exponent, _ := strings.Cut(s, "e")
	if !strings.Contains(mantissa, ".") {
		mantissa += ".0"
	}
	if exponent != "" {
		mantissa += "e" + strings.TrimPrefix(exponent, "+")
	}
	return mantissa
}

// BinaryTerm formats b as an Erlang binary: as a string if all bytes are printable in Latin-1, and
// as numbers otherwise.
func BinaryTerm[B string | []byte](b B) string {
	if len(b) == 0 {
		return "<<>>"
	}
	var text strings.Builder
	text.WriteString(`<<"`)
	for i := range len(b) {
		c := b[i]
		escape := strings.IndexByte("\b\t\n\v\f\r\x1b\"\\", c)
		switch {
		case escape >= 0:
			text.WriteByte('\\')
			text.WriteByte("btnvfre\"\\"[escape])
		case c < 32 || c > 126 && c < 160:
			return ByteListTerm(b)
		default:
			text.WriteByte(c)
		}
	}
	text.WriteString(`">>`)
	return text.String()
}

// ByteListTerm formats b as an Erlang binary of numbers, such as <<1,2,3>>.
func ByteListTerm[B string | []byte](b B) string {
	numbers := make([]string, len(b))
	for i := range len(b) {
		numbers[i] = strconv.Itoa(int(b[i]))
	}
	return "<<" + strings.Join(numbers, ",") + ">>"
}

// TypeName returns RabbitMQ's name for the type of a table value, for example
// signedint for an int32. It returns void for nil and for types that no table
// holds.
func TypeName(v any) string {
	switch v.(type) {
	case bool:
		return "bool"
	case int8:
		return "byte"
	case uint8:
		return "unsignedbyte"
	case int16:
		return "short"
	case uint16:
		return "unsignedshort"
	case int32:
		return "signedint"
	case uint32:
		return "unsignedint"
	case int64:
		return "long"
	case float32:
		return "float"
	case float64:
		return "double"
	case Decimal:
		return "decimal"
	case string:
		return "longstr"
	case []byte:
		return "binary"
	case Timestamp:
		return "timestamp"
	case Table:
		return "table"
	case Array:
		return "array"
	}
	return "void"
}
