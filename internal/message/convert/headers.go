package convert

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// offsetHeader is set by the stream on delivery, so a publisher's value is dropped.
const offsetHeader = "x-stream-offset"

// appendHeaders appends the headers table of m, or nothing if it would be empty. As in RabbitMQ, the
// headers are sorted by name and the first of two with the same name wins.
func appendHeaders(dst []byte, m *amqp10.Message, a *annotations, messageID, correlationID amqp10.Value) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	for e := m.MessageAnnotations.Elements(); e.Len() > 0; {
		key, value := e.Next(), e.Next()
		if name := shortText(key); a.published {
			a.claims = a.claims || ownedAnnotation(name) != notOwned
			dst = appendPublishedAnnotation(dst, name, value)
		} else {
			dst = appendAnnotation(dst, name, value)
		}
	}
	dst = appendIDHeader(dst, correlationHeader, correlationID)
	dst = appendIDHeader(dst, "x-message-id", messageID)
	for e := m.ApplicationProperties.Elements(); e.Len() > 0; {
		key, value := e.Next(), e.Next()
		name := applicationHeader(key, a.published)
		a.claims = a.claims || a.published && ownedHeader(name) != notOwned
		dst = appendField(dst, name, value)
	}
	if len(dst) == start+4 {
		return dst[:start]
	}
	return endSized(sortFields(dst, start+4, false), start)
}

// applicationHeader returns the name of the header that an application property becomes, or nil.
func applicationHeader(key amqp10.Value, published bool) []byte {
	name := shortText(key)
	if key.Type() != amqp10.String || string(name) == offsetHeader || published && misleadsBroker(name) {
		return nil
	}
	return name
}

// sortFields sorts the fields from dst[start] on by name, and keeps the first or the last field of
// each name.
func sortFields(dst []byte, start int, keepLast bool) []byte {
	type span struct{ start, end int }
	spans := make([]span, 0, 32)
	for rest := dst[start:]; len(rest) > 0; {
		at := len(dst) - len(rest)
		_, _, rest = cutField(rest)
		spans = append(spans, span{at, len(dst) - len(rest)})
	}
	if keepLast {
		slices.Reverse(spans)
	}
	name := func(s span) []byte { return dst[s.start+1:][:dst[s.start]] }
	slices.SortStableFunc(spans, func(a, b span) int { return bytes.Compare(name(a), name(b)) })
	end := len(dst)
	for i, s := range spans {
		if i == 0 || !bytes.Equal(name(s), name(spans[i-1])) {
			dst = append(dst, dst[s.start:s.end]...)
		}
	}
	return append(dst[:start], dst[end:]...)
}

// endSized sets the 32-bit length at dst[at] to the number of bytes that follow it.
func endSized(dst []byte, at int) []byte {
	binary.BigEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst
}

// appendAnnotation appends the header that a message annotation becomes, if any.
func appendAnnotation(dst, key []byte, value amqp10.Value) []byte {
	switch string(key) {
	case ccAnnotation:
		return appendField(dst, []byte(ccHeader), value)
	case deathsAnnotation:
		return appendDeaths(dst, value)
	case receivedAnnotation:
		if value.Type() == amqp10.Timestamp {
			return message.AppendUint64(appendName(dst, receivedHeader, 'l'), uint64(value.Int()))
		}
	case exchangeAnnotation, routingKeyAnnotation, offsetHeader, deathHeader:
		return dst
	}
	if !hasPrefix(key, "x-") || hasPrefix(key, "x-basic-") {
		return dst
	}
	return appendField(dst, key, value)
}

// appendPublishedAnnotation is appendAnnotation for a header that the broker will act on.
func appendPublishedAnnotation(dst, key []byte, value amqp10.Value) []byte {
	switch {
	case misleadsBroker(key):
		return dst
	case string(key) == deliveryTimeAnnotation && value.Type() == amqp10.Timestamp:
		// With the whole seconds of an AMQP 0-9-1 timestamp, a scheduled message would be due early.
		return message.AppendUint64(appendName(dst, deliveryTimeAnnotation, 'l'), uint64(value.Int()))
	}
	return appendAnnotation(dst, key, value)
}

// misleadsBroker reports whether the broker would route by a header of this name, or take it for its own
// record. An AMQP 1.0 or MQTT publisher means neither.
func misleadsBroker(name []byte) bool {
	switch string(name) {
	case ccHeader, "BCC", deathHeader, deliveryCountHeader, acquiredCountHeader:
		return true
	}
	return false
}

func appendIDHeader(dst []byte, name string, id amqp10.Value) []byte {
	switch {
	case !needsHeader(id):
		return dst
	case id.Type() == amqp10.Binary:
		return appendLongString(appendName(dst, name, 'x'), id.Bytes())
	}
	return appendLongString(appendName(dst, name, 'S'), id.Bytes())
}

// appendDeaths converts the dead-letter history that RabbitMQ gives to AMQP 1.0 consumers.
func appendDeaths(dst []byte, deaths amqp10.Value) []byte {
	if deaths.Type() != amqp10.Array {
		return dst
	}
	dst = append(appendName(dst, deathHeader, 'A'), 0, 0, 0, 0)
	start := len(dst) - 4
	for e := deaths.Elements(); e.Len() > 0; {
		if death := e.Next(); death.Type() == amqp10.Map {
			dst = appendDeath(dst, death)
		}
	}
	return endSized(dst, start)
}

// deathFields maps the keys of an entry of x-opt-deaths to those of x-death, in RabbitMQ's order.
var deathFields = [...]struct{ key, name string }{{"count", "count"}, {"reason", "reason"}, {"queue", "queue"},
	{"first-time", "time"}, {"exchange", "exchange"}, {"routing-keys", "routing-keys"}}

func appendDeath(dst []byte, death amqp10.Value) []byte {
	dst = append(dst, 'F', 0, 0, 0, 0)
	start := len(dst) - 4
	if ttl := lookup(death, "ttl"); ttl.Type() == amqp10.Uint {
		var buf [10]byte
		dst = appendLongString(appendName(dst, "original-expiration", 'S'), strconv.AppendUint(buf[:0], ttl.Uint(), 10))
	}
	for _, f := range deathFields {
		if value := lookup(death, f.key); value.Type() != amqp10.Null {
			dst = appendField(dst, []byte(f.name), value)
		}
	}
	return endSized(dst, start)
}

// lookup returns the value of key in a map, or null.
func lookup(m amqp10.Value, key string) amqp10.Value {
	for e := m.Elements(); e.Len() > 0; {
		if k, value := e.Next(), e.Next(); string(text(k)) == key {
			return value
		}
	}
	return amqp10.Value{}
}

// appendName appends the name and the type letter of a field.
func appendName(dst []byte, name string, typ byte) []byte {
	return append(message.AppendShortString(dst, name), typ)
}

func appendLongString(dst, s []byte) []byte {
	return append(message.AppendUint32(dst, uint32(len(s))), s...)
}

// appendField appends a field of a table, unless name is nil or the value has no equivalent.
func appendField(dst, name []byte, v amqp10.Value) []byte {
	if name == nil || !hasEquivalent(v) {
		return dst
	}
	return appendValue091(appendShortString(dst, name), v)
}

// hasEquivalent reports whether v can be a field value. RabbitMQ closes a connection that publishes
// NaN or infinity in a header, so a consumer could not forward these.
func hasEquivalent(v amqp10.Value) bool {
	f := v.Float()
	return v.Type() != amqp10.Decimal && !math.IsNaN(f) && !math.IsInf(f, 0)
}

// appendValue091 appends a field value with its type letter. It ignores a descriptor. Package amqp10
// has limited the nesting to what package message accepts.
func appendValue091(dst []byte, v amqp10.Value) []byte {
	var buf [48]byte
	switch v.Type() {
	case amqp10.Bool:
		return message.AppendBits(append(dst, 't'), v.Bool())
	case amqp10.Ubyte:
		return append(dst, 'B', byte(v.Uint()))
	case amqp10.Ushort:
		return message.AppendUint16(append(dst, 'u'), uint16(v.Uint()))
	case amqp10.Uint:
		return message.AppendUint32(append(dst, 'i'), uint32(v.Uint()))
	case amqp10.Ulong:
		return message.AppendUint64(append(dst, 'l'), v.Uint())
	case amqp10.Byte:
		return append(dst, 'b', byte(v.Int()))
	case amqp10.Short:
		return message.AppendUint16(append(dst, 's'), uint16(v.Int()))
	case amqp10.Int:
		return message.AppendUint32(append(dst, 'I'), uint32(v.Int()))
	case amqp10.Long:
		return message.AppendUint64(append(dst, 'l'), uint64(v.Int()))
	case amqp10.Float:
		return message.AppendUint32(append(dst, 'f'), math.Float32bits(float32(v.Float())))
	case amqp10.Double:
		return message.AppendUint64(append(dst, 'd'), math.Float64bits(v.Float()))
	case amqp10.Timestamp:
		return message.AppendUint64(append(dst, 'T'), uint64(v.Int()/1000))
	case amqp10.Char:
		return appendLongString(append(dst, 'S'), utf8.AppendRune(buf[:0], rune(v.Uint())))
	case amqp10.UUID:
		return appendLongString(append(dst, 'S'), appendURN(buf[:0], v.Bytes()))
	case amqp10.Binary, amqp10.String, amqp10.Symbol:
		return appendLongString(append(dst, 'S'), v.Bytes())
	case amqp10.List, amqp10.Array:
		return appendArray091(append(dst, 'A'), v)
	case amqp10.Map:
		return appendTable091(append(dst, 'F'), v)
	}
	return append(dst, 'V')
}

func appendArray091(dst []byte, list amqp10.Value) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	for e := list.Elements(); e.Len() > 0; {
		if v := e.Next(); hasEquivalent(v) {
			dst = appendValue091(dst, v)
		}
	}
	return endSized(dst, start)
}

func appendTable091(dst []byte, m amqp10.Value) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	for e := m.Elements(); e.Len() > 0; {
		key, value := e.Next(), e.Next()
		dst = appendField(dst, shortText(key), value)
	}
	return endSized(dst, start)
}
