package convert

import (
	"encoding/binary"
	"math"
	"strconv"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// maxPropertiesSize limits converted properties. A content header cannot be split, so it must fit
// the default frame_max. The reserve is for the frame's own 20 bytes, and for the headers that the
// broker adds on delivery.
const maxPropertiesSize = 128<<10 - 1024

// AppendAMQP091 converts a message that a stream protocol client published to the named stream. It
// returns the route as message.AppendRoute encodes it, the properties of a content header, and the
// body. All three point into out, which extends dst, or into encoded.
//
// If encoded is not an AMQP 1.0 message, or if its properties would exceed a frame of the default
// size, then all of encoded becomes the body of a message without properties. props always pass
// message.ScanProperties, and the two lowest bits of their flags are clear.
func AppendAMQP091(dst, encoded []byte, stream string) (out, route, props, body []byte) {
	var m amqp10.Message
	if m.Parse(encoded) == nil {
		if out, route, props, body = appendParsed(dst, encoded, &m, stream); props != nil {
			return out, route, props, body
		}
	}
	return appendOpaque(dst, encoded, stream)
}

// appendParsed is AppendAMQP091 for a valid message. props are nil if they would be too large.
func appendParsed(dst, encoded []byte, m *amqp10.Message, stream string) (out, route, props, body []byte) {
	var a annotations
	a.parse(m.MessageAnnotations)
	out = appendShortString(dst, a.exchange)
	if a.routingKey != nil {
		out = appendShortString(out, a.routingKey)
	} else {
		out = message.AppendShortString(out, stream)
	}
	propsStart := len(out)
	out = appendProperties091(out, m, &a)
	propsEnd := len(out)
	if propsEnd-propsStart > maxPropertiesSize {
		return dst, nil, nil, nil
	}
	out, body = appendBody091(out, encoded, m)
	return out, out[len(dst):propsStart:propsStart], out[propsStart:propsEnd:propsEnd], body
}

// appendBody091 returns the body for AMQP 0-9-1. It appends to dst only to join data sections.
func appendBody091(dst, encoded []byte, m *amqp10.Message) (out, body []byte) {
	switch {
	case m.DataSections < m.BodySections:
		return dst, encoded[m.BodyStart:m.FooterEnd:m.FooterEnd]
	case m.DataSections > 1:
		out = m.AppendData(dst, encoded)
		return out, out[len(dst):len(out):len(out)]
	}
	return dst, m.Data
}

// appendOpaque is AppendAMQP091 for bytes that become the body unchanged.
func appendOpaque(dst, encoded []byte, stream string) (out, route, props, body []byte) {
	out = message.AppendUint16(message.AppendRoute(dst, "", stream), 0)
	end := len(out)
	return out, out[len(dst) : end-2 : end-2], out[end-2 : end : end], encoded
}

// annotations holds the message annotations that stand for the route or for a property.
type annotations struct {
	exchange, routingKey   []byte // nil if absent
	typ, expiration        []byte // nil if absent
	deliveryMode, priority optionalByte

	// published means that the broker will act on the properties; see AppendEnvelope. The conversion
	// then reports in refusal why it must not, and in claims whether it has seen one of ownedHeaders.
	published, claims bool
	refusal           error
}

type optionalByte struct {
	value uint8
	ok    bool
}

func ubyte(v amqp10.Value) optionalByte {
	t := v.Type()
	return optionalByte{uint8(v.Uint()), t >= amqp10.Ubyte && t <= amqp10.Ulong && v.Uint() <= math.MaxUint8}
}

func (a *annotations) parse(section amqp10.Value) {
	for e := section.Elements(); e.Len() > 0; {
		key, value := e.Next(), e.Next()
		switch string(text(key)) {
		case exchangeAnnotation:
			if value.Type() == amqp10.String {
				a.exchange = shortText(value)
			}
		case routingKeyAnnotation:
			if value.Type() == amqp10.String {
				a.routingKey = shortText(value)
			}
		case ccAnnotation:
			if !isStringList(value) {
				a.refusal = ErrCC
			}
		case typeAnnotation:
			a.typ = shortText(value)
		case "x-basic-expiration":
			a.expiration = shortText(value)
		case "x-basic-delivery-mode":
			a.deliveryMode = ubyte(value)
		case "x-basic-priority":
			a.priority = ubyte(value)
		}
	}
}

func isStringList(v amqp10.Value) bool {
	for e := v.Elements(); e.Len() > 0; {
		if e.Next().Type() != amqp10.String {
			return false
		}
	}
	return v.Type() == amqp10.List
}

// text returns the contents of a string, a symbol or a binary, and nil for other types. Clients do
// not agree on these: the JavaScript client, for example, writes annotation keys as strings.
func text(v amqp10.Value) []byte {
	if t := v.Type(); t != amqp10.String && t != amqp10.Symbol && t != amqp10.Binary {
		return nil
	}
	return v.Bytes()
}

// shortText is like text, but also returns nil if the contents do not fit a short string.
func shortText(v amqp10.Value) []byte {
	if s := text(v); len(s) <= maxShortString {
		return s
	}
	return nil
}

func appendShortString(dst, s []byte) []byte { return append(append(dst, byte(len(s))), s...) }

// propertyWriter appends properties. The caller adds them in the order of their flags.
type propertyWriter struct{ flags uint16 }

// shortString appends s unless it is nil or too long.
func (w *propertyWriter) shortString(dst []byte, flag uint16, s []byte) []byte {
	if s == nil || len(s) > maxShortString {
		return dst
	}
	w.flags |= flag
	return appendShortString(dst, s)
}

func (w *propertyWriter) uint8(dst []byte, flag uint16, b optionalByte) []byte {
	if !b.ok {
		return dst
	}
	w.flags |= flag
	return append(dst, b.value)
}

// id appends a message ID or a correlation ID, unless needsHeader reports true for it.
func (w *propertyWriter) id(dst []byte, flag uint16, id amqp10.Value) []byte {
	var buf [48]byte
	switch id.Type() {
	case amqp10.String, amqp10.Symbol:
		return w.shortString(dst, flag, id.Bytes())
	case amqp10.UUID:
		return w.shortString(dst, flag, appendURN(buf[:0], id.Bytes()))
	case amqp10.Ubyte, amqp10.Ushort, amqp10.Uint, amqp10.Ulong:
		return w.shortString(dst, flag, strconv.AppendUint(buf[:0], id.Uint(), 10))
	case amqp10.Byte, amqp10.Short, amqp10.Int, amqp10.Long:
		return w.shortString(dst, flag, strconv.AppendInt(buf[:0], id.Int(), 10))
	}
	return dst
}

// needsHeader reports whether a message ID or a correlation ID has no form as a short string.
func needsHeader(id amqp10.Value) bool {
	return id.Type() == amqp10.Binary || len(text(id)) > maxShortString
}

func (w *propertyWriter) replyTo(dst, address []byte, published bool) []byte {
	if hasPrefix(address, queuePrefix) {
		var buf [maxShortString]byte
		address = appendUnescaped(buf[:0], address[len(queuePrefix):])
	}
	// The broker would take this name as a request for the direct reply-to name of a channel.
	if published && string(address) == replyPseudoQueue {
		return dst
	}
	return w.shortString(dst, message.FlagReplyTo, address)
}

// appendProperties091 appends the property flags and the property list.
func appendProperties091(dst []byte, m *amqp10.Message, a *annotations) []byte {
	start := len(dst)
	dst = append(dst, 0, 0)
	isEncoded := m.DataSections < m.BodySections
	isPlain := !isEncoded && m.MessageAnnotations.Type() == amqp10.Null && m.Properties.Type() == amqp10.Null &&
		m.ApplicationProperties.Type() == amqp10.Null
	if isPlain && m.Header.Type() == amqp10.Null {
		return dst // most messages of the stream protocol
	}
	var h [amqp10.HeaderTTL + 1]amqp10.Value
	m.Header.Fields(h[:])

	// The header section takes precedence over the annotations.
	deliveryMode, priority, expiration, typ := a.deliveryMode, a.priority, a.expiration, a.typ
	if durable := h[amqp10.HeaderDurable]; durable.Bool() {
		deliveryMode = optionalByte{2, true}
	} else if durable.Type() == amqp10.Bool {
		deliveryMode = optionalByte{1, !a.published} // RabbitMQ's queues leave it out, and its streams do not
	}
	if b := ubyte(h[amqp10.HeaderPriority]); b.ok {
		priority = b
	}
	if ttl := h[amqp10.HeaderTTL]; ttl.Type() == amqp10.Uint {
		var buf [10]byte
		expiration = strconv.AppendUint(buf[:0], ttl.Uint(), 10)
	}
	if isEncoded {
		typ = []byte(EncodedType)
	}

	var w propertyWriter
	if isPlain {
		dst = w.uint8(w.uint8(dst, message.FlagDeliveryMode, deliveryMode), message.FlagPriority, priority)
		dst = w.shortString(dst, message.FlagExpiration, expiration)
		binary.BigEndian.PutUint16(dst[start:], w.flags)
		return dst
	}
	var p [amqp10.PropertyGroupID + 1]amqp10.Value
	m.Properties.Fields(p[:])
	dst = w.shortString(dst, message.FlagContentType, text(p[amqp10.PropertyContentType]))
	dst = w.shortString(dst, message.FlagContentEncoding, text(p[amqp10.PropertyContentEncoding]))
	headersStart := len(dst)
	dst = appendHeaders(dst, m, a, p[amqp10.PropertyMessageID], p[amqp10.PropertyCorrelationID])
	if len(dst) > headersStart {
		w.flags |= message.FlagHeaders
	}
	dst = w.uint8(dst, message.FlagDeliveryMode, deliveryMode)
	dst = w.uint8(dst, message.FlagPriority, priority)
	dst = w.id(dst, message.FlagCorrelationID, p[amqp10.PropertyCorrelationID])
	dst = w.replyTo(dst, text(p[amqp10.PropertyReplyTo]), a.published)
	dst = w.shortString(dst, message.FlagExpiration, expiration)
	dst = w.id(dst, message.FlagMessageID, p[amqp10.PropertyMessageID])
	if created := p[amqp10.PropertyCreationTime]; created.Type() == amqp10.Timestamp {
		w.flags |= message.FlagTimestamp
		dst = message.AppendUint64(dst, uint64(created.Int()/1000))
	}
	dst = w.shortString(dst, message.FlagType, typ)
	if user := text(p[amqp10.PropertyUserID]); isText(user) {
		dst = w.shortString(dst, message.FlagUserID, user)
	}
	if w.flags&message.FlagUserID == 0 && p[amqp10.PropertyUserID].Type() != amqp10.Null {
		a.refusal = ErrUserID
	}
	dst = w.shortString(dst, message.FlagAppID, text(p[amqp10.PropertyGroupID]))
	binary.BigEndian.PutUint16(dst[start:], w.flags)
	return dst
}
