package topic

import (
	"strings"
	"unicode/utf8"
)

// Mapping translates between MQTT and a topic exchange. The zero value is RabbitMQ's mapping: '/' is '.', and '+' is
// '*'. It is not reversible, because "a/b" and "a.b" have the same routing key.
type Mapping struct {
	// Strict also maps '.' to '/', so that a dot in a topic does not start a new word.
	Strict bool
	// Sparkplug maps the dot in a first level such as "spBv1.0" to "___", as RabbitMQ's mqtt.sparkplug does.
	Sparkplug bool
}

const sparkplugDot = "___"

// AppendRoutingKey appends the routing key for a topic name.
func (m Mapping) AppendRoutingKey(dst, name []byte) []byte {
	if m.Sparkplug {
		if i := sparkplugVersion(name, ".", '/'); i > 0 {
			dst = append(append(dst, name[:i]...), sparkplugDot...)
			name = name[i+1:]
		}
	}
	start := len(dst)
	dst = append(dst, name...)
	replaceSeparators(dst[start:], '/', '.', m.Strict)
	return dst
}

// AppendTopic appends the topic name for a routing key. The result is always a valid name, because a client
// disconnects on any other: '+', '#', U+0000, bytes that are not UTF-8 and the empty key each become '_'.
func (m Mapping) AppendTopic(dst, routingKey []byte) []byte {
	if len(routingKey) == 0 {
		return append(dst, '_')
	}
	start := len(dst)
	dst = m.appendLevels(dst, routingKey)
	for i := start; i < len(dst); {
		r, size := rune(dst[i]), 1
		if r >= utf8.RuneSelf {
			r, size = utf8.DecodeRune(dst[i:])
		}
		if r == '+' || r == '#' || r == 0 || r == utf8.RuneError && size == 1 {
			dst[i] = '_'
		}
		i += size
	}
	return dst
}

// BindingKey returns the binding key for a valid filter. A level "*" is a wildcard to the exchange, so the binding
// can match more than the filter.
func (m Mapping) BindingKey(filter string) string {
	return strings.ReplaceAll(string(m.AppendRoutingKey(nil, []byte(filter))), "+", "*")
}

// Filter returns the filter for a binding key. It need not be valid, because '#' can be anywhere in a binding key.
func (m Mapping) Filter(bindingKey string) string {
	levels := strings.Split(string(m.appendLevels(nil, []byte(bindingKey))), "/")
	for i, level := range levels {
		if level == "*" {
			levels[i] = "+"
		}
	}
	return strings.Join(levels, "/")
}

// appendLevels is the inverse of AppendRoutingKey.
func (m Mapping) appendLevels(dst, key []byte) []byte {
	if m.Sparkplug {
		if i := sparkplugVersion(key, sparkplugDot, '.'); i > 0 {
			dst = append(append(dst, key[:i]...), '.')
			key = key[i+len(sparkplugDot):]
		}
	}
	start := len(dst)
	dst = append(dst, key...)
	replaceSeparators(dst[start:], '.', '/', m.Strict)
	return dst
}

func replaceSeparators(b []byte, from, to byte, swap bool) {
	for i, c := range b {
		if c == from {
			b[i] = to
		} else if c == to && swap {
			b[i] = from
		}
	}
}

// sparkplugVersion returns the offset of dot if b starts with "spAv" or "spBv", digits, dot, digits and separator.
// Otherwise it returns 0.
func sparkplugVersion(b []byte, dot string, separator byte) int {
	const major = len("spBv")
	if len(b) < major || string(b[:major]) != "spAv" && string(b[:major]) != "spBv" {
		return 0
	}
	at := skipDigits(b, major)
	minor := at + len(dot)
	if at == major || minor > len(b) || string(b[at:minor]) != dot {
		return 0
	}
	if end := skipDigits(b, minor); end == minor || end == len(b) || b[end] != separator {
		return 0
	}
	return at
}

func skipDigits(b []byte, i int) int {
	for i < len(b) && '0' <= b[i] && b[i] <= '9' {
		i++
	}
	return i
}
