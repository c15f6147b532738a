package convert

import (
	"encoding/binary"
	"errors"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// KindAMQP10 is the first byte of the envelope of an AMQP 1.0 message. The envelope holds what the
// properties and the body of AMQP 0-9-1 lose. It is stored, so its layout must stay readable:
//
//	kind         1 byte
//	flags        1 byte
//	pairs        uvarint: the number of message annotations
//	annotations  uvarint size, then the keys and values as they were published
//	pieces       to the end, each: uvarint size, that many bytes, uvarint number of body bytes
//
// The bare message and the footer are the bytes of each piece, followed by its share of the body. The
// header is not stored, because the properties have the fields that the broker keeps.
const KindAMQP10 = 1

// flagClaims means that the publisher may have set one of ownedHeaders.
const flagClaims = 1

// maxEnvelopeSize leaves room for the numbers in an envelope with the largest metadata.
const maxEnvelopeSize = amqp10.MaxMetadataSize + 64

// The errors of AppendEnvelope.
var (
	ErrNoBody     = errors.New("AMQP 1.0 message has no body: expected a data, amqp-sequence or amqp-value section")
	ErrOutOfOrder = errors.New("AMQP 1.0 message has sections out of order: expected header, delivery-annotations, " +
		"message-annotations, properties, application-properties, body and footer")
	ErrUserID = errors.New("AMQP 1.0 message has an invalid user-id: expected a user name of at most 255 bytes " +
		"of UTF-8")
	ErrCC       = errors.New("AMQP 1.0 message has an invalid annotation x-cc: expected a list of strings")
	ErrTooLarge = errors.New("AMQP 1.0 message has too much metadata: its annotations and properties exceed " +
		"127 KiB as AMQP 0-9-1 headers, or 128 KiB together with the descriptors of its data sections")
)

// AppendEnvelope converts the message of an AMQP 1.0 publisher for storage. m was parsed from encoded.
// props and body are the message for AMQP 0-9-1, and native is the envelope with which AppendDelivery
// restores the original. props pass message.ScanProperties. props and native point into out, which extends
// dst; body points into encoded, or into out if data sections were joined. After an error, out is dst.
func AppendEnvelope(dst, encoded []byte, m *amqp10.Message) (out, props, native, body []byte, err error) {
	if m.BodySections == 0 {
		return dst, nil, nil, nil, ErrNoBody
	}
	if m.OutOfOrder {
		return dst, nil, nil, nil, ErrOutOfOrder
	}
	a := annotations{published: true}
	if m.MessageAnnotations.Type() != amqp10.Null {
		a.parse(m.MessageAnnotations)
	}
	out = appendProperties091(dst, m, &a)
	if a.refusal != nil {
		return dst, nil, nil, nil, a.refusal
	}
	propsEnd := len(out)
	out = appendNative(out, encoded, m, a.claims)
	nativeEnd := len(out)
	if propsEnd-len(dst) > maxPropertiesSize || nativeEnd-propsEnd > maxEnvelopeSize {
		return dst, nil, nil, nil, ErrTooLarge
	}
	out, body = appendBody091(out, encoded, m)
	return out, out[len(dst):propsEnd:propsEnd], out[propsEnd:nativeEnd:nativeEnd], body, nil
}

// AppendStreamEnvelope is AppendAMQP091 with an envelope for AppendDelivery. It never fails: native is nil
// if the message cannot have one, and the consumer then gets what an AMQP 0-9-1 consumer gets.
func AppendStreamEnvelope(dst, encoded []byte, stream string) (out, route, props, native, body []byte) {
	var m amqp10.Message
	if m.Parse(encoded) == nil {
		out, route, props, body = appendParsed(dst, encoded, &m, stream)
	}
	if props == nil {
		out, route, props, body = appendOpaque(dst, encoded, stream)
		return out, route, props, nil, body
	}
	end := len(out)
	if m.BodySections > 0 && !m.OutOfOrder {
		if out = appendNative(out, encoded, &m, true); len(out)-end <= maxEnvelopeSize {
			return out, route, props, out[end:len(out):len(out)], body
		}
	}
	return out[:end], route, props, nil, body
}

// appendNative appends the envelope of a message that has a body and is in order. It stops early beyond
// maxEnvelopeSize.
func appendNative(dst, encoded []byte, m *amqp10.Message, claims bool) []byte {
	start := len(dst)
	dst = append(dst, KindAMQP10, 0)
	if claims {
		dst[start+1] = flagClaims
	}
	dst = appendKeptAnnotations(dst, m.MessageAnnotations)
	if m.DataSections < m.BodySections {
		return appendPiece(dst, encoded[m.BareStart:m.BodyStart], m.FooterEnd-m.BodyStart)
	}
	if m.DataSections == 1 {
		dst = appendPiece(dst, encoded[m.BareStart:m.BodyEnd-len(m.Data)], len(m.Data))
	} else {
		from := m.BareStart
		for rest := encoded[m.BodyStart:m.BodyEnd]; len(rest) > 0 && len(dst)-start <= maxEnvelopeSize; {
			var section amqp10.Value
			_, section, rest, _ = amqp10.CutSection(rest)
			end, size := m.BodyEnd-len(rest), len(section.Bytes())
			dst, from = appendPiece(dst, encoded[from:end-size], size), end
		}
	}
	if m.FooterEnd > m.BodyEnd {
		dst = appendPiece(dst, encoded[m.BodyEnd:m.FooterEnd], 0)
	}
	return dst
}

// appendKeptAnnotations appends the pairs and annotations of an envelope. It leaves out the route, which
// every delivery replaces.
func appendKeptAnnotations(dst []byte, section amqp10.Value) []byte {
	if section.Type() == amqp10.Null {
		return append(dst, 0, 0)
	}
	start, pairs := len(dst), 0
	for e := section.Elements(); e.Len() > 0; {
		pair := e.Unread()
		key := text(e.Next())
		e.Next()
		if string(key) != exchangeAnnotation && string(key) != routingKeyAnnotation {
			dst = append(dst, pair[:len(pair)-len(e.Unread())]...)
			pairs++
		}
	}
	return endAnnotations(dst, start, pairs)
}

// endAnnotations inserts the number and the size of the annotations from dst[start] on before them.
func endAnnotations(dst []byte, start, pairs int) []byte {
	var buf [2 * binary.MaxVarintLen32]byte
	sizes := binary.AppendUvarint(binary.AppendUvarint(buf[:0], uint64(pairs)), uint64(len(dst)-start))
	dst = append(dst, sizes...)
	copy(dst[start+len(sizes):], dst[start:])
	copy(dst[start:], sizes)
	return dst
}

func appendPiece(dst, literal []byte, bodyBytes int) []byte {
	dst = append(binary.AppendUvarint(dst, uint64(len(literal))), literal...)
	return binary.AppendUvarint(dst, uint64(bodyBytes))
}

// envelope is the result of appendNative. Its parts are within bounds, but their contents are unchecked.
type envelope struct {
	flags               byte
	pairs               int
	annotations, pieces []byte
}

// parse reports whether native is the envelope of an AMQP 1.0 message.
func (e *envelope) parse(native []byte) bool {
	if len(native) < 2 || native[0] != KindAMQP10 {
		return false
	}
	pairs, n := binary.Uvarint(native[2:])
	if n <= 0 {
		return false
	}
	annotations, pieces, ok := cutSized(native[2+n:])
	e.flags, e.pairs, e.annotations, e.pieces = native[1], int(pairs), annotations, pieces
	return ok && pairs <= uint64(len(annotations)) && len(pieces) > 0
}

// cutSized splits b after a uvarint and the bytes that it counts.
func cutSized(b []byte) (data, rest []byte, ok bool) {
	size, n := binary.Uvarint(b)
	if n <= 0 || size > uint64(len(b)-n) {
		return nil, nil, false
	}
	return b[n : n+int(size)], b[n+int(size):], true
}

// cutPair splits the annotations of an envelope after the first one. pair is nil at their end, or if they
// are corrupt.
func cutPair(annotations []byte) (pair, key []byte, value amqp10.Value, rest []byte) {
	k, rest, err := amqp10.Cut(annotations)
	if err == nil {
		value, rest, err = amqp10.Cut(rest)
	}
	if err != nil {
		return nil, nil, value, nil
	}
	return annotations[:len(annotations)-len(rest)], text(k), value, rest
}

// section returns the properties or the application properties, or null.
func (e *envelope) section(descriptor uint64) amqp10.Value {
	for head, _, _ := cutSized(e.pieces); ; {
		found, v, rest, err := amqp10.CutSection(head)
		if err != nil || found > descriptor {
			return amqp10.Value{}
		}
		if head = rest; found == descriptor {
			return v
		}
	}
}

// GroupID returns the group-id in an envelope, or nil. The result points into native. A group-id of at
// most 255 bytes is also the property app-id, which is the group-id of a message without an envelope.
func GroupID(native []byte) []byte {
	var e envelope
	if !e.parse(native) {
		return nil
	}
	fields := e.section(amqp10.SectionProperties).Elements()
	for range amqp10.PropertyGroupID {
		fields.Next()
	}
	return text(fields.Next())
}
