package stomp

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"strconv"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/stomp/wire"
)

// This file converts between STOMP headers and AMQP 0-9-1 properties. As in RabbitMQ, the header table precedes the
// properties in a MESSAGE frame. That matters because the first of two headers with one name applies.

// properties lists the properties in the order of their encoding and of their flags, from the highest bit down.
var properties = [...]struct {
	key  wire.Key
	name string
}{
	{wire.ContentType, "content-type"}, {wire.ContentEncoding, "content-encoding"},
	{wire.Other, ""}, // the table of all other headers
	{wire.Persistent, "persistent"}, {wire.Priority, "priority"}, {wire.CorrelationID, "correlation-id"},
	{wire.ReplyTo, "reply-to"}, {wire.Expiration, "expiration"}, {wire.AMQPMessageID, "amqp-message-id"},
	{wire.Timestamp, "timestamp"}, {wire.Type, "type"}, {wire.UserID, "user-id"}, {wire.AppID, "app-id"},
}

const persistentMode = 2 // the delivery mode

// parseBool parses a header value. The capitalized spellings are those of Python clients.
func parseBool[S string | []byte](s S) (value, ok bool) {
	value = string(s) == "true" || string(s) == "True"
	return value, value || string(s) == "false" || string(s) == "False"
}

// appendProperties appends the encoded properties of a SEND frame.
func appendProperties(dst []byte, f *wire.Frame) (_ []byte, err error) {
	start, flags := len(dst), uint16(message.FlagHeaders)
	dst = append(dst, 0, 0)
	for i := range properties {
		p := &properties[i]
		if p.key == wire.Other {
			dst, err = appendHeaderTable(dst, f.Headers)
		} else if h := f.Header(p.key); h != nil {
			before := len(dst)
			if dst, err = appendProperty(dst, h); len(dst) > before {
				flags |= 1 << (15 - i)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	binary.BigEndian.PutUint16(dst[start:], flags)
	return dst, nil
}

// appendProperty appends the property for a header, if its value calls for one.
func appendProperty(dst []byte, h *wire.Header) ([]byte, error) {
	switch h.Key {
	case wire.Persistent:
		if persistent, _ := parseBool(h.Value); persistent {
			dst = append(dst, persistentMode)
		}
		return dst, nil
	case wire.Priority:
		if n, ok := wire.ParseInt(h.Value); ok && n >= 0 && n <= math.MaxUint8 {
			return append(dst, byte(n)), nil
		}
		return nil, errBadValue("priority", h.Value, "a number from 0 to 255")
	case wire.Timestamp:
		if n, ok := wire.ParseInt(h.Value); ok && n >= 0 {
			return binary.BigEndian.AppendUint64(dst, uint64(n)), nil
		}
		return nil, errBadValue("timestamp", h.Value, "a number of seconds since 1970")
	}
	if len(h.Value) > maxNameBytes {
		return nil, errLongValue(string(h.Name))
	}
	return append(append(dst, byte(len(h.Value))), h.Value...), nil
}

func errLongValue(name string) error {
	return refuse("Invalid header", "The value of '%s' has at most %d bytes\n", name, maxNameBytes)
}

// appendHeaderTable appends the headers that are no properties, as a field table of strings.
func appendHeaderTable(dst []byte, headers []wire.Header) ([]byte, error) {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	for i := range headers {
		h := &headers[i]
		if h.Key >= wire.Destination {
			continue
		}
		if len(h.Name) > maxNameBytes {
			return nil, refuse("Invalid header", "The name of a header has at most %d bytes\n", maxNameBytes)
		}
		dst = append(append(append(dst, byte(len(h.Name))), h.Name...), 'S')
		dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(h.Value))), h.Value...)
	}
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst, nil
}

// splitProperties stores each encoded property, without its length, at its index in properties. It returns the flags of
// those that are present. The broker has validated props, but a message that was corrupted since must not panic.
func splitProperties(props []byte, values *[len(properties)][]byte) (flags uint16) {
	if len(props) < 2 {
		return 0
	}
	wanted := binary.BigEndian.Uint16(props) &^ (message.FlagAppID - 1)
	for props = props[2:]; flags != wanted && len(props) > 0; {
		i := bits.LeadingZeros16(wanted &^ flags)
		prefix, size := uint64(1), uint64(props[0])
		switch properties[i].key {
		case wire.Persistent, wire.Priority:
			prefix, size = 0, 1
		case wire.Timestamp:
			prefix, size = 0, 8
		case wire.Other:
			if prefix = 4; len(props) >= 4 {
				size = uint64(binary.BigEndian.Uint32(props))
			}
		}
		if prefix+size > uint64(len(props)) {
			break
		}
		values[i], props = props[prefix:prefix+size], props[prefix+size:]
		flags |= 1 << (15 - i)
	}
	return flags
}

// appendMessageHeaders appends the headers of a MESSAGE frame for encoded properties.
func appendMessageHeaders(dst, props []byte) []byte {
	var values [len(properties)][]byte
	flags := splitProperties(props, &values)
	if table := values[bits.LeadingZeros16(message.FlagHeaders)]; len(table) > 0 {
		_ = message.ScanTable(table, func(name []byte, kind byte, value []byte) bool { // skips a corrupt rest
			dst = appendTableField(dst, name, kind, value)
			return true
		})
	}
	for flags &^= message.FlagHeaders; flags != 0; flags &= flags - 1 {
		i := 15 - bits.TrailingZeros16(flags)
		switch p, value := &properties[i], values[i]; {
		case p.key == wire.Persistent && value[0] == persistentMode:
			dst = append(dst, "persistent:true\n"...)
		case p.key == wire.Persistent || p.key == wire.Priority:
			dst = wire.AppendIntHeader(dst, p.name, int64(value[0]))
		case p.key == wire.Timestamp:
			dst = append(strconv.AppendUint(append(dst, "timestamp:"...), binary.BigEndian.Uint64(value), 10), '\n')
		case p.key == wire.ReplyTo:
			dst = appendReplyTo(dst, value)
		default:
			dst = wire.AppendHeader(dst, p.name, value)
		}
	}
	return dst
}

// appendTableField appends an AMQP 0-9-1 header. Like RabbitMQ, it leaves out all types but strings and signed
// integers of 32 and 64 bits.
func appendTableField(dst, name []byte, kind byte, value []byte) []byte {
	switch {
	case string(name) == "content-length": // the frame gets the actual one
	case kind == 'S' && string(name) == "reply-to":
		return appendReplyTo(dst, value[4:])
	case kind == 'S':
		return wire.AppendHeader(dst, name, value[4:])
	case kind == 'I':
		return wire.AppendIntHeader(dst, name, int64(int32(binary.BigEndian.Uint32(value))))
	case kind == 'l' || kind == 'L':
		return wire.AppendIntHeader(dst, name, int64(binary.BigEndian.Uint64(value)))
	}
	return dst
}

var replyDestinations = [...]string{"/exchange", "/topic", "/queue", "/amq/queue", replyQueuePrefix}

// appendReplyTo appends a reply-to header. An address that is no destination is the name of a queue.
func appendReplyTo(dst, address []byte) []byte {
	dst = append(dst, "reply-to:"...)
	if !slices.ContainsFunc(replyDestinations[:], func(prefix string) bool { return hasPrefix(address, prefix) }) {
		dst = append(dst, replyQueuePrefix...)
	}
	return append(wire.AppendEscaped(dst, address), '\n')
}
