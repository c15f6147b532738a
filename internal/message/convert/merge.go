package convert

import (
	"encoding/binary"
	"errors"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

var errNoMap = errors.New("AMQP 1.0 message annotations are not a map")

// MergeAnnotations applies the message-annotations of a modified outcome, an encoded map, to the valid
// properties and the envelope of a message. Each annotation replaces the annotation and the header of its
// name. Annotations that a consumer may not set are ignored; see isModifiable. A message without an AMQP 1.0
// envelope gets none, and an MQTT envelope stays as it is, because the headers become annotations on delivery.
//
// The results point into out, which extends dst, or are the arguments. They are the arguments after an
// error, which means that the map is invalid or the message would have too much metadata.
func MergeAnnotations(dst, props, native, annotations []byte) (out, mergedProps, mergedNative []byte, err error) {
	changes, rest, err := amqp10.Cut(annotations)
	if err == nil && (len(rest) > 0 || changes.Type() != amqp10.Map) {
		err = errNoMap
	}
	if err != nil {
		return dst, props, native, err
	}
	// A map keeps the time linear in the size of the message.
	changed := make(map[string]bool, 8)
	var pairs, fields []byte
	for e := changes.Elements(); e.Len() > 0; {
		name := shortText(e.Next()) // some clients send a string in place of a symbol
		encoded := e.Unread()
		if value := e.Next(); isModifiable(name) && !changed[string(name)] {
			changed[string(name)] = true
			pairs = append(amqp10.AppendSymbol(pairs, name), encoded[:len(encoded)-len(e.Unread())]...)
			fields = appendPublishedAnnotation(fields, name, value)
		}
	}
	if len(changed) == 0 {
		return dst, props, native, nil
	}
	out = appendMergedProperties(dst, props, fields, changed)
	propsEnd := len(out)
	mergedNative = native
	if e := (envelope{}); e.parse(native) {
		out = e.appendMerged(out, pairs, changed)
		mergedNative = out[propsEnd:len(out):len(out)]
	}
	if propsEnd-len(dst) > max(maxPropertiesSize, len(props)) || len(out)-propsEnd > maxEnvelopeSize {
		return dst, props, native, ErrTooLarge
	}
	return out, out[len(dst):propsEnd:propsEnd], mergedNative, nil
}

// isModifiable reports whether a consumer may set an annotation. It may not change how the message is
// routed, its properties, or what the broker has recorded, but it may delay the dead letter.
func isModifiable(key []byte) bool {
	i := ownedAnnotation(key)
	return hasPrefix(key, "x-") && !hasPrefix(key, "x-basic-") && (i == notOwned || i == ownedDelay) &&
		string(key) != exchangeAnnotation && string(key) != routingKeyAnnotation && string(key) != deathHeader
}

// appendMergedProperties appends props without the changed headers, and with the given fields.
func appendMergedProperties(dst, props, fields []byte, changed map[string]bool) []byte {
	flags, at := binary.BigEndian.Uint16(props), 2
	for _, flag := range [...]uint16{message.FlagContentType, message.FlagContentEncoding} {
		if flags&flag != 0 {
			at += 1 + int(props[at])
		}
	}
	dst = append(message.AppendUint16(dst, flags|message.FlagHeaders), props[2:at]...)
	start, tail := len(dst), props[at:]
	dst = append(dst, 0, 0, 0, 0)
	if flags&message.FlagHeaders != 0 {
		end := 4 + binary.BigEndian.Uint32(tail)
		for headers := tail[4:end]; len(headers) > 0; {
			name, _, rest := cutField(headers)
			if !changed[string(name)] {
				dst = append(dst, headers[:len(headers)-len(rest)]...)
			}
			headers = rest
		}
		tail = tail[end:]
	}
	return append(endSized(append(dst, fields...), start), tail...)
}

// appendMerged appends the envelope without the changed annotations, and with the given pairs.
func (e *envelope) appendMerged(dst, pairs []byte, changed map[string]bool) []byte {
	flags := e.flags
	if changed[ownedHeaders[ownedDelay].annotation] {
		flags |= flagClaims
	}
	dst = append(dst, KindAMQP10, flags)
	start, count := len(dst), len(changed)
	for pair, key, _, rest := cutPair(e.annotations); pair != nil; pair, key, _, rest = cutPair(rest) {
		if !changed[string(key)] {
			dst = append(dst, pair...)
			count++
		}
	}
	return append(endAnnotations(append(dst, pairs...), start, count), e.pieces...)
}
