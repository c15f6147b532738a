package convert

import (
	"encoding/binary"
	"errors"
	"strconv"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// KindMQTT is the first byte of the envelope of an MQTT message. It is stored, so its layout must stay
// readable. Fixed-size numbers are big-endian.
//
//	kind        1 byte
//	flags       1 byte: the QoS in bits 0 and 1, retain in bit 2, and one bit for each optional part
//	client      8 bytes
//	ID          with bit 6: 8 bytes
//	expiry      with bit 3: the arrival in Unix milliseconds (8 bytes), and the interval in seconds (4 bytes)
//	properties  with bit 4: uvarint size, then the properties as they were published
//	reply       with bit 5: the exchange and the routing key of the response topic, each after a uvarint size
//	topic       to the end
const KindMQTT = 2

// The flags of an MQTT envelope.
const (
	mqttQoSMask       = 3
	mqttRetain        = 1 << 2
	mqttHasExpiry     = 1 << 3
	mqttHasProperties = 1 << 4
	mqttHasReply      = 1 << 5
	mqttHasID         = 1 << 6
)

const (
	replyTopicHeader  = "x-reply-to-topic"
	correlationHeader = "x-correlation-id"

	// maxExpiration is the largest expiration that the broker accepts, in milliseconds: ten years.
	maxExpiration = 315_360_000_000
)

// The errors of AppendMQTTEnvelope.
var (
	ErrMQTTTooLarge = errors.New("MQTT message has too much metadata: its properties exceed 128 KiB, or 127 KiB as " +
		"AMQP 0-9-1 headers")
	errMQTTProperties = errors.New("MQTT message has malformed properties")
)

// MQTT is a PUBLISH packet without its payload.
type MQTT struct {
	QoS     byte
	Retain  bool
	Arrived int64  // in Unix milliseconds; stored only if the message has an expiry interval
	Client  uint64 // a hash of the publisher's client ID
	ID      uint64 // identifies a message with QoS 2 when it is delivered again; 0 if there is none
	// Properties are encoded as in a PUBLISH packet, without their length and without a topic alias.
	Topic, Properties []byte
	// Mapping converts the response topic. It is an input of both directions. If it is nil, slashes and dots
	// stand for each other.
	Mapping TopicMapping
}

// TopicMapping converts between MQTT topics and routing keys. AppendTopic must turn a routing key that is a valid
// topic name into a valid topic name.
type TopicMapping interface {
	AppendRoutingKey(dst, name []byte) []byte
	AppendTopic(dst, routingKey []byte) []byte
}

func (m *MQTT) appendRoutingKey(dst, name []byte) []byte {
	if m.Mapping != nil {
		return m.Mapping.AppendRoutingKey(dst, name)
	}
	return appendReplaced(dst, name, '/', '.')
}

func (m *MQTT) appendTopic(dst, routingKey []byte) []byte {
	if m.Mapping != nil {
		return m.Mapping.AppendTopic(dst, routingKey)
	}
	return appendReplaced(dst, routingKey, '.', '/')
}

func appendReplaced(dst, s []byte, from, to byte) []byte {
	for _, c := range s {
		if c == from {
			c = to
		}
		dst = append(dst, c)
	}
	return dst
}

// AppendMQTTEnvelope converts the message of an MQTT publisher for storage. props are its properties for AMQP
// 0-9-1, and pass message.ScanProperties. native is the envelope with which AppendMQTTDelivery restores m. The
// body is the payload. exchange is the exchange of all MQTT messages, to which the response topic refers.
//
// The caller has validated the strings in m.Properties. props and native point into out, which extends dst.
// After an error, out is dst.
func AppendMQTTEnvelope(dst []byte, m *MQTT, exchange string) (out, props, native []byte, err error) {
	if len(m.Properties) > 0 {
		return appendMQTT5Envelope(dst, m, exchange)
	}
	out = append(dst, message.FlagDeliveryMode>>8, 0, m.deliveryMode())
	propsEnd := len(out)
	out = append(m.appendHead(out, 0), m.Topic...)
	return out, out[len(dst):propsEnd:propsEnd], out[propsEnd:len(out):len(out)], nil
}

func (m *MQTT) deliveryMode() byte { return 1 + min(m.QoS, 1) }

// appendHead appends the kind, the flags, the client and the ID of an envelope.
func (m *MQTT) appendHead(dst []byte, flags byte) []byte {
	if m.Retain {
		flags |= mqttRetain
	}
	if m.ID != 0 {
		flags |= mqttHasID
	}
	if dst = binary.BigEndian.AppendUint64(append(dst, KindMQTT, flags|m.QoS&mqttQoSMask), m.Client); m.ID != 0 {
		dst = binary.BigEndian.AppendUint64(dst, m.ID)
	}
	return dst
}

// appendMQTT5Envelope is AppendMQTTEnvelope for a message with properties.
func appendMQTT5Envelope(dst []byte, m *MQTT, exchange string) (out, props, native []byte, err error) {
	if len(m.Properties) > amqp10.MaxMetadataSize {
		return dst, nil, nil, ErrMQTTTooLarge
	}
	var p mqttProperties
	if !p.parse(m.Properties) {
		return dst, nil, nil, errMQTTProperties
	}
	out, headers := m.appendProperties091(dst, &p)
	propsEnd := len(out)

	flags := byte(mqttHasProperties)
	if p.expiry != nil {
		flags |= mqttHasExpiry
	}
	if p.responseTopic != nil {
		flags |= mqttHasReply
	}
	out = m.appendHead(out, flags)
	if p.expiry != nil {
		out = append(binary.BigEndian.AppendUint64(out, uint64(m.Arrived)), p.expiry...)
	}
	out = appendSized(out, m.Properties)
	if p.responseTopic != nil {
		out = appendSized(appendSized(out, exchange), findField(headers, replyTopicHeader, 'S')[4:])
	}
	out = append(out, m.Topic...)
	if propsEnd-len(dst) > maxPropertiesSize || len(out)-propsEnd > maxEnvelopeSize {
		return dst, nil, nil, ErrMQTTTooLarge
	}
	return out, out[len(dst):propsEnd:propsEnd], out[propsEnd:len(out):len(out)], nil
}

// appendSized is the inverse of cutSized.
func appendSized[T string | []byte](dst []byte, data T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(data))), data...)
}

// appendProperties091 appends the property flags and the property list. It also returns the fields of the
// headers table.
func (m *MQTT) appendProperties091(dst []byte, p *mqttProperties) (out, headers []byte) {
	start := len(dst)
	dst = append(dst, 0, 0)
	var w propertyWriter
	if isASCII(p.contentType) {
		dst = w.shortString(dst, message.FlagContentType, p.contentType)
	}
	headersStart := len(dst)
	if dst = m.appendHeaders(dst, p); len(dst) > headersStart {
		w.flags, headers = w.flags|message.FlagHeaders, dst[headersStart+4:]
	}
	dst = w.uint8(dst, message.FlagDeliveryMode, optionalByte{m.deliveryMode(), true})
	if !p.needsCorrelationHeader() {
		dst = w.shortString(dst, message.FlagCorrelationID, p.correlation)
	}
	if p.expiry != nil {
		var buf [20]byte
		dst = w.shortString(dst, message.FlagExpiration, appendExpiration(buf[:0], binary.BigEndian.Uint32(p.expiry)))
		w.flags |= message.FlagTimestamp
		dst = message.AppendUint64(dst, uint64(m.Arrived/1000))
	}
	binary.BigEndian.PutUint16(dst[start:], w.flags)
	return dst, headers
}

// appendExpiration appends the expiration that a message expiry interval becomes.
func appendExpiration(dst []byte, seconds uint32) []byte {
	return strconv.AppendInt(dst, min(1000*int64(seconds), maxExpiration), 10)
}

// appendHeaders appends the headers table, or nothing if it would be empty. As in RabbitMQ, the headers are
// sorted by name and the first of two with the same name wins.
func (m *MQTT) appendHeaders(dst []byte, p *mqttProperties) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	if p.needsCorrelationHeader() {
		dst = appendLongString(appendName(dst, correlationHeader, 'S'), p.correlation)
	}
	if p.responseTopic != nil {
		dst = append(appendName(dst, replyTopicHeader, 'S'), 0, 0, 0, 0)
		dst = endSized(m.appendRoutingKey(dst, p.responseTopic), len(dst)-4)
	}
	for u, rest := cutUserProperty(p.users); u.name != nil; u, rest = cutUserProperty(rest) {
		if len(u.name) <= maxShortString && !misleadsBroker(u.name) && string(u.name) != offsetHeader {
			dst = appendLongString(append(appendShortString(dst, u.name), 'S'), u.value)
		}
	}
	if len(dst) == start+4 {
		return dst[:start]
	}
	return endSized(sortFields(dst, start+4, false), start)
}

// mqttEnvelope holds the parts of an MQTT envelope. They are within bounds, but their contents are unchecked.
type mqttEnvelope struct {
	flags                   byte
	client, id              uint64
	arrived                 int64
	interval                uint32
	properties              []byte
	replyExchange, replyKey []byte
	topic                   []byte
}

// parse reports whether native is the envelope of an MQTT message.
func (e *mqttEnvelope) parse(native []byte) bool {
	if len(native) < 10 || native[0] != KindMQTT {
		return false
	}
	e.flags, e.client = native[1], binary.BigEndian.Uint64(native[2:])
	rest, ok := native[10:], e.flags&mqttQoSMask <= 2
	if e.flags&mqttHasID != 0 {
		if len(rest) < 8 {
			return false
		}
		e.id, rest = binary.BigEndian.Uint64(rest), rest[8:]
	}
	if e.flags&mqttHasExpiry != 0 {
		if len(rest) < 12 {
			return false
		}
		e.arrived, e.interval, rest = int64(binary.BigEndian.Uint64(rest)), binary.BigEndian.Uint32(rest[8:]), rest[12:]
	}
	if ok && e.flags&mqttHasProperties != 0 {
		e.properties, rest, ok = cutSized(rest)
	}
	if ok && e.flags&mqttHasReply != 0 {
		e.replyExchange, rest, _ = cutSized(rest)
		e.replyKey, rest, ok = cutSized(rest)
	}
	e.topic = rest
	return ok
}

// MQTTExpiry returns the time at which the message expiry interval in an envelope ends. ok is false if
// native is not the envelope of an MQTT message with such an interval.
func MQTTExpiry(native []byte) (atUnixMilli int64, ok bool) {
	var e mqttEnvelope
	if !e.parse(native) || e.flags&mqttHasExpiry == 0 {
		return 0, false
	}
	return e.arrived + 1000*int64(e.interval), true
}

// MQTTOrigin returns MQTT.Client and MQTT.ID of an envelope, or zeros if it is not that of an MQTT message.
func MQTTOrigin(native []byte) (client, id uint64) {
	var e mqttEnvelope
	e.parse(native)
	return e.client, e.id
}

// MQTTTopic returns MQTT.Topic of an envelope, or nil if it is not that of an MQTT message.
func MQTTTopic(native []byte) []byte {
	var e mqttEnvelope
	if !e.parse(native) {
		return nil
	}
	return e.topic
}

// RestartMQTTExpiry changes MQTT.Arrived in the results of AppendMQTTEnvelope, for a will that is published later.
func RestartMQTTExpiry(props, native []byte, arrived int64) {
	var e mqttEnvelope
	if !e.parse(native) || e.flags&mqttHasExpiry == 0 || len(props) < 8 {
		return
	}
	if native = native[10:]; e.flags&mqttHasID != 0 {
		native = native[8:]
	}
	binary.BigEndian.PutUint64(native, uint64(arrived))
	binary.BigEndian.PutUint64(props[len(props)-8:], uint64(arrived/1000)) // the timestamp is the last property
}
