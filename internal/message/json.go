package message

import (
	"math"
	"strconv"
	"unicode/utf8"
)

// AppendJSON appends a field table value as JSON. A float always has a decimal point (5.0, as in
// RabbitMQ), so that it is read back as a float. NaN and the infinities, which JSON cannot
// represent as numbers, become strings.
func AppendJSON(b []byte, v any) []byte {
	switch v := v.(type) {
	case bool:
		return strconv.AppendBool(b, v)
	case string:
		return AppendJSONString(b, v)
	case []byte:
		return AppendJSONString(b, string(v))
	case float64:
		return AppendJSONFloat(b, v)
	case float32:
		return AppendJSONFloat(b, float64(v))
	case Decimal:
		return AppendJSONFloat(b, float64(v.Value)/math.Pow10(int(v.Scale)))
	case Timestamp:
		return strconv.AppendUint(b, uint64(v), 10)
	case Table:
		return appendJSONTable(b, v)
	case Array:
		return appendJSONArray(b, v)
	}
	if n, ok := Int(v); ok {
		return strconv.AppendInt(b, n, 10)
	}
	return append(b, "null"...)
}

func appendJSONTable(b []byte, t Table) []byte {
	b = append(b, '{')
	for i := range t {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(AppendJSONString(b, t[i].Name), ':')
		b = AppendJSON(b, t[i].Value)
	}
	return append(b, '}')
}

func appendJSONArray(b []byte, a Array) []byte {
	b = append(b, '[')
	for i := range a {
		if i > 0 {
			b = append(b, ',')
		}
		b = AppendJSON(b, a[i])
	}
	return append(b, ']')
}

// AppendJSONFloat appends f as AppendJSON does.
func AppendJSONFloat(b []byte, f float64) []byte {
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return append(strconv.AppendFloat(append(b, '"'), f, 'f', -1, 64), '"')
	}
	from := len(b)
	b = strconv.AppendFloat(b, f, 'f', -1, 64)
	for _, c := range b[from:] {
		if c == '.' {
			return b
		}
	}
	return append(b, ".0"...)
}

// AppendJSONString appends s as a JSON string. Bytes that are not valid UTF-8 become U+FFFD.
func AppendJSONString(b []byte, s string) []byte {
	b = append(b, '"')
	from := 0
	for i := 0; i < len(s); {
		c := s[i]
		if c >= utf8.RuneSelf {
			r, n := utf8.DecodeRuneInString(s[i:])
			if r != utf8.RuneError || n > 1 {
				i += n
				continue
			}
		} else if c >= ' ' && c != '"' && c != '\\' {
			i++
			continue
		}
		b = appendEscape(append(b, s[from:i]...), c)
		i++
		from = i
	}
	return append(append(b, s[from:]...), '"')
}

func appendEscape(b []byte, c byte) []byte {
	const digits = "0123456789abcdef"
	switch {
	case c >= utf8.RuneSelf:
		return append(b, "\ufffd"...)
	case c == '"' || c == '\\':
		return append(b, '\\', c)
	case c == '\n':
		return append(b, `\n`...)
	case c == '\t':
		return append(b, `\t`...)
	case c == '\r':
		return append(b, `\r`...)
	}
	return append(append(b, `\u00`...), digits[c>>4], digits[c&15])
}
