package convert

import (
	"bytes"
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// Stored is a message as a queue delivers it.
type Stored struct {
	Route       []byte // as message.AppendRoute encodes it
	Props       []byte // must have passed message.ScanProperties, or be empty
	Native      []byte // the envelope, or nil
	Body        []byte
	Redelivered bool
}

func (s *Stored) isMQTT() bool { return len(s.Native) > 0 && s.Native[0] == KindMQTT }

// AppendDelivery encodes a message for an AMQP 1.0 consumer. The message is out[len(dst):at], then body,
// then out[at:]. body is s.Body, or nil if that was copied into out.
//
// With an AMQP 1.0 envelope, the bare message and the footer are the publisher's bytes. An MQTT message is
// converted from its envelope. A message whose envelope is missing, of another kind or does not match the body
// is converted from AMQP 0-9-1.
func AppendDelivery(dst []byte, s *Stored) (out []byte, at int, body []byte) {
	if s.isMQTT() {
		if out, ok := appendMQTTAsAMQP10(dst, s, false); ok {
			return out, len(out), s.Body
		}
	}
	var p basicProperties
	var e envelope
	p.split(s.Props)
	if e.parse(s.Native) {
		if out, at, body, ok := e.appendBare(e.appendHead(dst, s, &p, false), s.Body); ok {
			return out, at, body
		}
	}
	var owned ownedValues
	owned.collect(p.headers)
	out = p.appendAnnotations(appendDeliveryHeader(dst, &p, &owned, s.Redelivered), s.Route, &owned)
	out = p.appendApplicationProperties(p.appendProperties(out))
	if string(p.typ) != EncodedType || !isEncodedBody(s.Body) {
		out = amqp10.AppendBinaryPrefix(amqp10.AppendDescriptor(out, amqp10.SectionData), len(s.Body))
	}
	return out, len(out), s.Body
}

// AppendStreamMessage is AppendAMQP10 for a message that may have an envelope. It appends the whole message
// for a consumer of the stream protocol.
func AppendStreamMessage(dst []byte, s *Stored) []byte {
	if s.isMQTT() {
		if out, ok := appendMQTTAsAMQP10(dst, s, true); ok {
			return append(out, s.Body...)
		}
	}
	var e envelope
	if e.parse(s.Native) {
		var p basicProperties
		p.parse(s.Props)
		if out, at, body, ok := e.appendBare(e.appendHead(dst, s, &p, true), s.Body); ok {
			out = append(out, body...)
			copy(out[at+len(body):], out[at:]) // the footer
			copy(out[at:], body)
			return out
		}
	}
	return AppendAMQP10(dst, s.Route, s.Props, s.Body)
}

func appendDeliveryHeader(dst []byte, p *basicProperties, owned *ownedValues, redelivered bool) []byte {
	if !redelivered { // a count can only be the publisher's
		return p.appendHeader(dst, !owned.has(ownedDeaths), 0)
	}
	return p.appendHeader(dst, false, owned.deliveryCount())
}

// appendHead appends the header and the message annotations.
func (e *envelope) appendHead(dst []byte, s *Stored, p *basicProperties, plainDeaths bool) []byte {
	var owned ownedValues
	owned.collect(p.headers)
	var stale uint32
	if e.flags&flagClaims != 0 {
		dst, stale = e.resolveClaims(dst, &owned)
	}
	dst = appendDeliveryHeader(dst, p, &owned, s.Redelivered)
	dst, start := amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionMessageAnnotations))
	pairs := owned.len() + 2
	if replacesDeath := plainDeaths && owned.has(ownedDeaths); stale == 0 && !replacesDeath {
		dst, pairs = append(dst, e.annotations...), pairs+e.pairs
	} else {
		for pair, key, _, rest := cutPair(e.annotations); pair != nil; pair, key, _, rest = cutPair(rest) {
			i := ownedAnnotation(key)
			if (i == notOwned || stale&(1<<i) == 0) && (!replacesDeath || string(key) != deathHeader) {
				dst = append(dst, pair...)
				pairs++
			}
		}
	}
	return amqp10.EndMap(appendRoutePairs(owned.appendPairs(dst, plainDeaths), s.Route), start, pairs)
}

// resolveClaims compares the owned headers with what the publisher sent. It removes from owned those that
// the broker has left alone, so that the consumer gets the originals. It returns the annotations that the
// broker has changed or removed since, as bits. It uses the capacity of dst for conversions.
func (e *envelope) resolveClaims(dst []byte, owned *ownedValues) (out []byte, stale uint32) {
	var seen, changed uint32
	// compare takes the header that the publisher's value became, if any. The first of a name applies.
	compare := func(i int, converted []byte) {
		field := converted[len(dst):]
		if dst = converted[:len(dst)]; len(field) == 0 || seen&(1<<i) != 0 {
			return
		}
		name, published, _ := cutField(field)
		if string(name) != ownedHeaders[i].header || !isConvertible(i, published[0]) {
			return
		}
		if seen |= 1 << i; bytes.Equal(published, owned.value(i)) {
			owned.remove(i)
		} else {
			changed |= 1 << i
		}
	}
	for pair, key, value, rest := cutPair(e.annotations); pair != nil; pair, key, value, rest = cutPair(rest) {
		if i := ownedAnnotation(key); i != notOwned {
			compare(i, appendPublishedAnnotation(dst, key, value))
		}
	}
	stale = changed
	// After a dead-lettering, a header may be the broker's although it equals an application property.
	if owned.present != 0 && !owned.has(ownedDeaths) {
		for properties := e.section(amqp10.SectionApplicationProperties).Elements(); properties.Len() > 0; {
			name, value := applicationHeader(properties.Next(), true), properties.Next()
			if i := ownedHeader(name); i != notOwned {
				compare(i, appendField(dst, name, value))
			}
		}
	}
	return dst, stale | owned.present
}

// appendBare appends the bare message and the footer; see AppendDelivery for the results. ok is false if
// the pieces are corrupt or are not those of this body.
func (e *envelope) appendBare(dst, stored []byte) (out []byte, at int, body []byte, ok bool) {
	at, left := -1, stored
	for pieces := e.pieces; len(pieces) > 0; {
		literal, rest, ok := cutSized(pieces)
		share, n := binary.Uvarint(rest)
		if !ok || n <= 0 || share > uint64(len(left)) {
			return nil, 0, nil, false
		}
		if dst = append(dst, literal...); at < 0 && int(share) == len(stored) {
			at, body = len(dst), stored
		} else {
			dst = append(dst, left[:share]...)
		}
		pieces, left = rest[n:], left[share:]
	}
	if at < 0 {
		at = len(dst)
	}
	return dst, at, body, len(left) == 0
}
