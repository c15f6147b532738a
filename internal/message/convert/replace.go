package convert

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// ReplaceHeader gives a header a new value for the consumers of all protocols. value is an encoded AMQP 0-9-1 field
// value of type S, x, l, L, d or T, and must have the type of the old one. In the envelope, the annotation, application
// property or user property of that name keeps its own type. A new header does not reach the envelope.
func ReplaceHeader(props, native []byte, name string, value []byte) (newProps, newNative []byte) {
	newProps = appendMergedProperties(nil, props, append(appendShortString(nil, []byte(name)), value...),
		map[string]bool{name: true})
	if e := (envelope{}); e.parse(native) {
		return newProps, e.replace(name, value)
	}
	if e := (mqttEnvelope{}); e.parse(native) && len(e.properties) > 0 && value[0] == 'S' {
		return newProps, e.replace(name, value[5:])
	}
	return newProps, native
}

func (e *envelope) replace(name string, value []byte) []byte {
	out := []byte{KindAMQP10, e.flags}
	out = endAnnotations(appendReplacedPairs(out, e.annotations, name, value), len(out), e.pairs)
	head, tail, _ := cutSized(e.pieces)
	for from := head; ; {
		section, v, rest, err := amqp10.CutSection(from)
		if err != nil || section > amqp10.SectionApplicationProperties {
			break
		}
		if pairs := v.Elements(); section == amqp10.SectionApplicationProperties {
			b, start := amqp10.Begin(amqp10.AppendDescriptor(slices.Clone(head[:len(head)-len(from)]), section))
			at := len(b)
			// Without such a property, the bare message stays the same byte for byte.
			if b = appendReplacedPairs(b, pairs.Unread(), name, value); !slices.Equal(b[at:], pairs.Unread()) {
				head = append(amqp10.EndMap(b, start, pairs.Len()/2), rest...)
			}
			break
		}
		from = rest
	}
	return append(appendSized(out, head), tail...)
}

// appendReplacedPairs appends the keys and values of a map, with a new value for the key name.
func appendReplacedPairs(dst, pairs []byte, name string, value []byte) []byte {
	for pair, key, old, rest := cutPair(pairs); pair != nil; pair, key, old, rest = cutPair(rest) {
		if string(key) != name {
			dst = append(dst, pair...)
			continue
		}
		_, encoded, _ := amqp10.Cut(pair)
		dst = appendAs(append(dst, pair[:len(pair)-len(encoded)]...), old.Type(), value)
	}
	return dst
}

// appendAs converts the value of ReplaceHeader to AMQP 1.0, and gives it the preferred type if that can hold it.
func appendAs(dst []byte, preferred amqp10.Type, value []byte) []byte {
	if value[0] == 'S' || value[0] == 'x' {
		switch preferred {
		case amqp10.Symbol:
			return amqp10.AppendSymbol(dst, value[5:])
		case amqp10.Binary:
			return amqp10.AppendBinary(dst, value[5:])
		}
		return amqp10.AppendString(dst, value[5:])
	}
	switch n := binary.BigEndian.Uint64(value[1:]); {
	case value[0] == 'd':
		return amqp10.AppendDouble(dst, math.Float64frombits(n))
	case value[0] == 'T':
		return amqp10.AppendTimestamp(dst, int64(n)*1000)
	case preferred == amqp10.Timestamp: // see appendPublishedAnnotation
		return amqp10.AppendTimestamp(dst, int64(n))
	case preferred == amqp10.Ulong:
		return amqp10.AppendUlong(dst, n)
	default:
		return amqp10.AppendLong(dst, int64(n))
	}
}

func (e *mqttEnvelope) replace(name string, value []byte) []byte {
	var properties []byte
	for rest := e.properties; len(rest) > 0; {
		key, size := mqttPropertyAt(rest)
		switch {
		case size == 0: // corrupt
			properties, size = append(properties, rest...), len(rest)
		case rest[0] == propUser && string(key) == name:
			properties = appendUserProperty(properties, key, value)
		default:
			properties = append(properties, rest[:size]...)
		}
		rest = rest[size:]
	}
	out := (&MQTT{Client: e.client, ID: e.id}).appendHead(nil, e.flags)
	if e.flags&mqttHasExpiry != 0 {
		out = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(out, uint64(e.arrived)), e.interval)
	}
	if out = appendSized(out, properties); e.flags&mqttHasReply != 0 {
		out = appendSized(appendSized(out, e.replyExchange), e.replyKey)
	}
	return append(out, e.topic...)
}
