package convert

import (
	"math"
	"math/bits"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// ownedHeaders lists the headers that the broker sets, changes or removes after a message has been
// converted. An AMQP 1.0 consumer gets them as annotations. It gets no other change to the headers of a
// message with an envelope.
var ownedHeaders = [...]struct{ header, annotation string }{
	ownedDeaths:        {deathHeader, deathsAnnotation},
	ownedReceived:      {receivedHeader, receivedAnnotation},
	ownedCC:            {ccHeader, ccAnnotation},
	ownedDeliveryCount: {deliveryCountHeader, deliveryCountHeader},
	ownedDelay:         {"x-delay", "x-delay"},
	{offsetHeader, offsetHeader},
	{acquiredCountHeader, acquiredCountHeader},
	{"x-first-death-reason", "x-first-death-reason"},
	{"x-first-death-queue", "x-first-death-queue"},
	{"x-first-death-exchange", "x-first-death-exchange"},
	{"x-last-death-reason", "x-last-death-reason"},
	{"x-last-death-queue", "x-last-death-queue"},
	{"x-last-death-exchange", "x-last-death-exchange"},
	{"x-routed-by", "x-routed-by"},
	{"x-redrive-count", "x-redrive-count"},
	{"x-redrive-from", "x-redrive-from"},
	{"x-outcome", "x-outcome"},
	{"x-shovelled", "x-shovelled"},
	{"x-shovelled-timestamp", "x-shovelled-timestamp"},
	{"x-received-from", "x-received-from"},
	{"x-original-exchange", "x-original-exchange"},
	{"x-original-routing-key", "x-original-routing-key"},
	{"x-original-cc", "x-original-cc"},
}

// Positions in ownedHeaders.
const (
	ownedDeaths = iota
	ownedReceived
	ownedCC
	ownedDeliveryCount
	ownedDelay

	notOwned = -1
)

// ownedHeader returns the position of a header in ownedHeaders, or notOwned.
func ownedHeader(name []byte) int {
	if hasPrefix(name, "x-") || string(name) == ccHeader || string(name) == receivedHeader {
		for i := range ownedHeaders {
			if ownedHeaders[i].header == string(name) {
				return i
			}
		}
	}
	return notOwned
}

// IsOwnedHeader reports whether a change to a header reaches the AMQP 1.0 consumer of a message with an
// envelope. Code that changes another header for all consumers must drop the envelope.
func IsOwnedHeader(name string) bool { return ownedHeader([]byte(name)) != notOwned }

// ownedAnnotation returns the position of an annotation in ownedHeaders, or notOwned.
func ownedAnnotation(key []byte) int {
	for i := range ownedHeaders {
		if ownedHeaders[i].annotation == string(key) {
			return i
		}
	}
	return notOwned
}

// ownedValues holds the owned headers of one message.
type ownedValues struct {
	headers []byte                    // a validated table
	present uint32                    // one bit for each position in ownedHeaders
	at      [len(ownedHeaders)]uint32 // where each present value starts in headers
}

// collect fills in o, which must be zero. Of two headers with the same name, the first applies.
func (o *ownedValues) collect(headers []byte) {
	o.headers = headers
	for rest := headers; len(rest) > 0; {
		var name, value []byte
		name, value, rest = cutField(rest)
		if i := ownedHeader(name); i != notOwned && !o.has(i) && isConvertible(i, value[0]) {
			o.present, o.at[i] = o.present|1<<i, uint32(len(headers)-len(rest)-len(value))
		}
	}
}

// isConvertible reports whether an owned header of the given type can become its annotation.
func isConvertible(i int, typ byte) bool {
	switch i {
	case ownedDeaths, ownedCC:
		return typ == 'A'
	case ownedReceived:
		return typ == 'l'
	}
	return true
}

func (o *ownedValues) has(i int) bool { return o.present&(1<<i) != 0 }
func (o *ownedValues) remove(i int)   { o.present &^= 1 << i }
func (o *ownedValues) len() int       { return bits.OnesCount32(o.present) }

// value returns a value with its type letter, or nil.
func (o *ownedValues) value(i int) (value []byte) {
	if o.has(i) {
		value, _ = cutValue(o.headers[o.at[i]:])
	}
	return value
}

// replaces reports whether appendPairs covers a header, or writes an annotation of the same name.
func (o *ownedValues) replaces(name []byte) bool {
	for left := o.present; left != 0; left &= left - 1 {
		if h := &ownedHeaders[bits.TrailingZeros32(left)]; h.header == string(name) || h.annotation == string(name) {
			return true
		}
	}
	return false
}

// deliveryCount returns the number of failed deliveries.
func (o *ownedValues) deliveryCount() uint32 {
	if !o.has(ownedDeliveryCount) {
		return 0
	}
	n, _ := integer(o.value(ownedDeliveryCount))
	return uint32(min(max(n, 0), math.MaxUint32))
}

// appendPairs appends the annotations. With plainDeaths, x-death keeps its name and form, because the Go
// stream client cannot decode an array of maps.
func (o *ownedValues) appendPairs(dst []byte, plainDeaths bool) []byte {
	for left := o.present; left != 0; left &= left - 1 {
		i := bits.TrailingZeros32(left)
		switch value := o.value(i); {
		case i == ownedDeaths && plainDeaths:
			dst = appendValue10(amqp10.AppendSymbol(dst, deathHeader), value)
		case i == ownedDeaths:
			dst = appendDeaths10(amqp10.AppendSymbol(dst, deathsAnnotation), value[5:])
		case i == ownedReceived:
			ms, _ := integer(value)
			dst = amqp10.AppendTimestamp(amqp10.AppendSymbol(dst, receivedAnnotation), ms)
		default:
			dst = appendValue10(amqp10.AppendSymbol(dst, ownedHeaders[i].annotation), value)
		}
	}
	return dst
}

// appendDeaths10 converts the entries of x-death to the value of x-opt-deaths.
func appendDeaths10(dst, entries []byte) []byte {
	dst, start := amqp10.Begin(dst)
	for len(entries) > 0 {
		var entry []byte
		if entry, entries = cutValue(entries); entry[0] == 'F' {
			dst = appendDeath10(dst, entry[5:])
		}
	}
	return amqp10.EndMapArray(dst, start)
}

// appendDeath10 converts one entry of x-death. A publisher may have written it, so any field may be missing
// or of the wrong type.
func appendDeath10(dst, fields []byte) []byte {
	dst, start := amqp10.Begin(dst)
	pairs := 0
	key := func(name string) []byte {
		pairs++
		return amqp10.AppendSymbol(dst, name)
	}
	if v := findField(fields, "original-expiration", 'S'); v != nil {
		dst = appendTTL(key("ttl"), v[4:])
	}
	if v := findField(fields, "queue", 'S'); v != nil {
		dst = amqp10.AppendString(key("queue"), v[4:])
	}
	if v := findField(fields, "reason", 'S'); v != nil {
		dst = amqp10.AppendSymbol(key("reason"), v[4:])
	}
	if v := findValue(fields, "count"); v != nil {
		n, _ := integer(v)
		dst = amqp10.AppendUlong(key("count"), uint64(max(n, 0)))
	}
	if v := findField(fields, "time", 'T'); v != nil { // the header has the time of the first death only
		dst = appendTimestamp10(key("first-time"), v)
		dst = appendTimestamp10(key("last-time"), v)
	}
	if v := findField(fields, "exchange", 'S'); v != nil {
		dst = amqp10.AppendString(key("exchange"), v[4:])
	}
	if v := findField(fields, "routing-keys", 'A'); v != nil {
		dst = appendStringArray(key("routing-keys"), v[4:])
	}
	return amqp10.EndMap(dst, start, pairs)
}

// appendStringArray converts the strings among validated field values.
func appendStringArray(dst, values []byte) []byte {
	dst, start := amqp10.Begin(dst)
	for len(values) > 0 {
		var value []byte
		if value, values = cutValue(values); value[0] == 'S' {
			dst = amqp10.AppendString(dst, value[5:])
		}
	}
	return amqp10.EndStringArray(dst, start)
}

// findValue returns the value of a field in a validated table, with its type letter, or nil.
func findValue(fields []byte, name string) []byte {
	for len(fields) > 0 {
		var n, value []byte
		if n, value, fields = cutField(fields); string(n) == name {
			return value
		}
	}
	return nil
}

// findField returns what follows the type letter of a field, or nil if the field has another type.
func findField(fields []byte, name string, typ byte) []byte {
	if value := findValue(fields, name); value != nil && value[0] == typ {
		return value[1:]
	}
	return nil
}
