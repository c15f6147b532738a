// Package selector extracts keys and due times from encoded messages, without decoding the rest of
// the message and without allocating. It also rewrites due times.
package selector

import (
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
)

// Selector names the part of a message that holds a key: "header:NAME", "routing-key", or one of
// the properties in Syntax. The empty Selector selects nothing.
type Selector string

// Syntax lists the valid selectors for error messages.
const Syntax = "header:NAME, routing-key, message-id, correlation-id, type, app-id, group-id or user-id"

// GroupID selects the group-id of an AMQP 1.0 message, which AMQP 0-9-1 knows as app-id.
const GroupID Selector = "group-id"

const (
	headerPrefix = "header:"
	routingKey   = "routing-key"
)

// MaxNameLen is the length in bytes of the longest header name, which is an AMQP short string.
const MaxNameLen = 255

// Valid reports whether s is a selector.
func (s Selector) Valid() bool {
	if name, ok := strings.CutPrefix(string(s), headerPrefix); ok {
		return name != "" && len(name) <= MaxNameLen
	}
	return s == routingKey || s.flag() != 0
}

// Trim returns s without the spaces around the name of a header, as in "header: customer".
func (s Selector) Trim() Selector {
	if strings.HasPrefix(string(s), headerPrefix) {
		return Selector(headerPrefix + HeaderName(string(s)))
	}
	return s
}

// HeaderName returns the name in a setting that names a header. Such settings stand beside selectors, so it accepts
// their prefix. Callers store the text as it was written, because a redeclaration compares it.
func HeaderName(text string) string {
	if prefix, name, ok := strings.Cut(text, ":"); ok && strings.EqualFold(strings.TrimSpace(prefix), "header") {
		text = name
	}
	return strings.TrimSpace(text)
}

// flag returns the flag of the property that s names, or 0.
func (s Selector) flag() uint16 {
	switch s {
	case "message-id":
		return message.FlagMessageID
	case "correlation-id":
		return message.FlagCorrelationID
	case "type":
		return message.FlagType
	case "app-id", GroupID:
		return message.FlagAppID
	case "user-id":
		return message.FlagUserID
	}
	return 0
}

// Key returns the key of a message, or an empty slice if it has none. Strings and byte arrays are
// keys, and integers count as their decimal text. native is the message's envelope, if it has one. The
// result may alias the arguments.
func (s Selector) Key(route, props, native []byte) []byte { return s.key(nil, route, props, native) }

// key is Key with a buffer for the text of an integer.
func (s Selector) key(buf, route, props, native []byte) []byte {
	if s == routingKey {
		_, key := message.SplitRoute(route)
		return key
	}
	name, isHeader := strings.CutPrefix(string(s), headerPrefix)
	if !isHeader {
		key := property(props, s.flag())
		if key == nil && s == GroupID { // it may be too long for app-id
			return convert.GroupID(native)
		} else if key == nil && len(native) > 0 && (s == "message-id" || s == "correlation-id") {
			return text(header(props, "x-"+string(s))) // where the conversion puts a binary or long ID
		}
		return key
	}
	typ, value := header(props, name)
	if n, ok := integer(typ, value); ok {
		return strconv.AppendInt(buf, n, 10)
	}
	return text(typ, value)
}

// KeyHash returns the Hash of the message's key, or 0 if it has no key.
func (s Selector) KeyHash(route, props, native []byte) uint64 {
	var buf [20]byte // fits any int64
	if key := s.key(buf[:0], route, props, native); len(key) > 0 {
		return Hash(key)
	}
	return 0
}

// Hash returns a hash of key that is never 0. Hashes are stored with messages, so the function must
// never change. It is FNV-1a followed by the finalizer of SplitMix64.
func Hash(key []byte) uint64 {
	h := uint64(14695981039346656037)
	for _, c := range key {
		h = (h ^ uint64(c)) * 1099511628211
	}
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return max(h^h>>31, 1)
}

// property returns the value of the string or table property with the given flag, without its
// length prefix. It returns nil if the property is absent or props is malformed.
func property(props []byte, flag uint16) []byte {
	if len(props) < 2 || binary.BigEndian.Uint16(props)&flag == 0 {
		return nil
	}
	flags, rest := binary.BigEndian.Uint16(props), props[2:]
	for f := uint16(message.FlagContentType); ; f >>= 1 {
		var prefix, size uint64
		switch {
		case flags&f == 0:
			continue
		case f == message.FlagDeliveryMode || f == message.FlagPriority:
			size = 1
		case f == message.FlagTimestamp:
			size = 8
		case f == message.FlagHeaders && len(rest) >= 4:
			prefix, size = 4, uint64(binary.BigEndian.Uint32(rest))
		case f != message.FlagHeaders && len(rest) >= 1:
			prefix, size = 1, uint64(rest[0])
		default:
			return nil
		}
		if prefix+size > uint64(len(rest)) {
			return nil
		}
		if f == flag {
			return rest[prefix : prefix+size]
		}
		rest = rest[prefix+size:]
	}
}

// header returns the type and encoded value of the first header with the given name. The type is 0
// if there is no such header.
func header(props []byte, name string) (typ byte, value []byte) {
	// The error can be ignored: a header behind a malformed one counts as absent.
	_ = message.ScanTable(property(props, message.FlagHeaders), func(n []byte, t byte, v []byte) bool {
		if string(n) == name {
			typ, value = t, v
		}
		return typ == 0
	})
	return typ, value
}

// IsTrue reports whether a header is the boolean true, or the text "true", which is all that STOMP and MQTT can send.
func IsTrue(props []byte, name string) bool {
	typ, value := header(props, name)
	return typ == 't' && value[0] != 0 || string(text(typ, value)) == "true"
}

// text returns the contents of a string or byte array, and nil for other types.
func text(typ byte, value []byte) []byte {
	if typ == 'S' || typ == 'x' {
		return value[4:]
	}
	return nil
}

// integer decodes a value of any integer type.
func integer(typ byte, value []byte) (n int64, ok bool) {
	switch typ {
	case 'b':
		return int64(int8(value[0])), true
	case 'B':
		return int64(value[0]), true
	case 's':
		return int64(int16(binary.BigEndian.Uint16(value))), true
	case 'u':
		return int64(binary.BigEndian.Uint16(value)), true
	case 'I':
		return int64(int32(binary.BigEndian.Uint32(value))), true
	case 'i':
		return int64(binary.BigEndian.Uint32(value)), true
	case 'l', 'L':
		return int64(binary.BigEndian.Uint64(value)), true
	}
	return 0, false
}
