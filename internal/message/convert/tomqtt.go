package convert

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

const (
	// encodedContentType is the content type of a payload that consists of AMQP 1.0 sections.
	encodedContentType = "message/vnd.rabbitmq.amqp"
	// exchangePrefix starts the AMQP 1.0 address of an exchange and a routing key.
	exchangePrefix = "/exchanges/"
)

// AppendMQTTDelivery fills in m for an MQTT subscriber, from a message of any protocol. Only m.Mapping is kept.
// exchange is the exchange of all MQTT messages. now returns Unix milliseconds, and is called only for a
// message with an expiry interval. payload is s.Body.
//
// m.Topic is nil unless an MQTT client published the message. m.QoS is the publisher's; for other protocols it
// is 1 if the message is persistent. m.Properties are set only if withProperties is true. They are valid in a
// PUBLISH packet, have the remaining expiry interval, and point into out, which extends dst, or into s.Native.
// If expired is true, the subscriber must not get the message.
func AppendMQTTDelivery(
	dst []byte, s *Stored, m *MQTT, exchange string, withProperties bool, now func() int64,
) (out, payload []byte, expired bool) {
	var e mqttEnvelope
	if !e.parse(s.Native) {
		return m.fromAMQP(dst, s, exchange, withProperties), s.Body, false
	}
	m.QoS, m.Retain, m.Arrived, m.Client = e.flags&mqttQoSMask, e.flags&mqttRetain != 0, e.arrived, e.client
	m.ID, m.Topic, m.Properties = e.id, e.topic, nil
	if withProperties {
		m.Properties = e.properties
	}
	if e.flags&mqttHasExpiry != 0 {
		dst, expired = m.updateExpiry(dst, s.Props, e.interval, now)
	}
	return dst, s.Body, expired
}

// updateExpiry subtracts the whole seconds since the arrival from the expiry interval in m.Properties. If the
// broker has removed or changed the expiration, the interval no longer applies and is removed.
func (m *MQTT) updateExpiry(dst, props []byte, interval uint32, now func() int64) (out []byte, expired bool) {
	var basic basicProperties
	var buf [20]byte
	basic.split(props)
	applies := bytes.Equal(basic.expiration, appendExpiration(buf[:0], interval))
	var waited int64
	if applies {
		// Another node's clock may be ahead. An interval of 0 reaches the subscribers that are ready.
		if waited = max(now()-m.Arrived, 0) / 1000; waited >= max(int64(interval), 1) {
			return dst, true
		}
	}
	var p mqttProperties
	if applies && waited == 0 || !p.parse(m.Properties) || p.expiry == nil {
		return dst, false
	}
	out = append(dst, m.Properties[:p.expiryAt]...)
	if applies {
		out = binary.BigEndian.AppendUint32(append(out, propExpiry), interval-uint32(waited))
	}
	out = append(out, m.Properties[p.expiryAt+1+len(p.expiry):]...)
	m.Properties = out[len(dst):len(out):len(out)]
	return out, false
}

// fromAMQP is AppendMQTTDelivery for a message that no MQTT client published. As in RabbitMQ, its TTL does not
// become an expiry interval, because the message does not say how long it has waited.
func (m *MQTT) fromAMQP(dst []byte, s *Stored, exchange string, withProperties bool) (out []byte) {
	var p basicProperties
	p.split(s.Props)
	*m = MQTT{Mapping: m.Mapping}
	if p.deliveryMode != nil && p.deliveryMode[0] == 2 {
		m.QoS = 1
	}
	if !withProperties {
		return dst
	}
	if e := (envelope{}); e.parse(s.Native) {
		out = m.appendFromAMQP10(dst, &e, exchange)
	} else {
		out = m.appendFromAMQP091(dst, &p)
	}
	m.Properties = out[len(dst):len(out):len(out)]
	return out
}

func (m *MQTT) appendFromAMQP091(dst []byte, p *basicProperties) []byte {
	dst = appendContentType(dst, p.contentType)
	correlation, hasReply := p.correlationID, false
	for fields := p.headers; len(fields) > 0; {
		var name, value []byte
		var buf [48]byte
		name, value, fields = cutField(fields)
		switch isString := value[0] == 'S' || value[0] == 'x'; {
		case isString && !hasReply && string(name) == replyTopicHeader:
			dst, hasReply = m.appendResponseTopic(dst, value[5:]), true
		case isString && correlation == nil && string(name) == correlationHeader:
			correlation = value[5:]
		case !isBrokerRecord(name):
			dst = appendUserProperty(dst, name, fieldText(buf[:0], value))
		}
	}
	return appendCorrelationData(dst, correlation)
}

// isBrokerRecord reports whether a header is one in which the broker records the history of a message. RabbitMQ
// keeps these apart from the message, and gives none of them to an MQTT subscriber.
func isBrokerRecord(name []byte) bool {
	i := ownedHeader(name)
	return i != notOwned && i != ownedDelay && i != ownedReceived // publishers set these two as well
}

// fieldText returns the user property value that a validated field value becomes, or nil. buf is empty.
func fieldText(buf, value []byte) []byte {
	switch data := value[1:]; value[0] {
	case 'A', 'F', 'x':
		return nil
	case 'V':
		return buf
	case 'f':
		return floatText(buf, float64(math.Float32frombits(binary.BigEndian.Uint32(data))))
	case 'd':
		return floatText(buf, math.Float64frombits(binary.BigEndian.Uint64(data)))
	}
	return scalarText(buf, value)
}

// floatText formats a number as RabbitMQ does, such as 1.50000000000000000000e+00.
func floatText(buf []byte, f float64) []byte { return strconv.AppendFloat(buf, f, 'e', 20, 64) }

func (m *MQTT) appendFromAMQP10(dst []byte, e *envelope, exchange string) []byte {
	var p [amqp10.PropertyContentType + 1]amqp10.Value
	var buf [48]byte
	e.section(amqp10.SectionProperties).Fields(p[:])
	if e.hasEncodedBody() {
		dst = appendContentType(dst, []byte(encodedContentType))
	} else {
		dst = appendContentType(dst, text(p[amqp10.PropertyContentType]))
	}
	if key, ok := cutExchange(text(p[amqp10.PropertyReplyTo]), exchange); ok {
		// The unescaped key is scratch data, which the property then replaces.
		scratch := appendUnescaped(dst, key)
		all := m.appendResponseTopic(scratch, scratch[len(dst):])
		dst = append(all[:len(dst)], all[len(scratch):]...)
	}
	if id := p[amqp10.PropertyCorrelationID]; id.Type() == amqp10.Binary {
		dst = appendCorrelationData(dst, id.Bytes())
	} else if id.Type() != amqp10.Null {
		dst = appendCorrelationData(dst, valueText(buf[:0], id))
	}
	for pair, key, value, rest := cutPair(e.annotations); pair != nil; pair, key, value, rest = cutPair(rest) {
		if hasPrefix(key, "x-") {
			dst = appendUserProperty(dst, key, valueText(buf[:0], value))
		}
	}
	for pairs := e.section(amqp10.SectionApplicationProperties).Elements(); pairs.Len() > 0; {
		if key, value := pairs.Next(), pairs.Next(); key.Type() == amqp10.String {
			dst = appendUserProperty(dst, key.Bytes(), valueText(buf[:0], value))
		}
	}
	return dst
}

// hasEncodedBody reports whether the stored body consists of AMQP 1.0 sections. Otherwise the first piece ends
// with the start of a data section.
func (e *envelope) hasEncodedBody() bool {
	head, _, _ := cutSized(e.pieces)
	for len(head) > 0 {
		section, _, rest, err := amqp10.CutSection(head)
		if err != nil || section == amqp10.SectionData {
			return false
		}
		head = rest
	}
	return true
}

// cutExchange returns the percent-encoded routing key of an AMQP 1.0 address, if it names the exchange.
func cutExchange(address []byte, exchange string) (key []byte, ok bool) {
	if !hasPrefix(address, exchangePrefix) {
		return nil, false
	}
	name, key, ok := bytes.Cut(address[len(exchangePrefix):], []byte("/"))
	var buf [maxShortString]byte
	return key, ok && string(appendUnescaped(buf[:0], name)) == exchange
}

// valueText returns the user property value that an AMQP 1.0 value becomes, or nil. buf is empty.
func valueText(buf []byte, v amqp10.Value) []byte {
	switch v.Type() {
	case amqp10.Null:
		return buf
	case amqp10.Bool:
		return strconv.AppendBool(buf, v.Bool())
	case amqp10.Ubyte, amqp10.Ushort, amqp10.Uint, amqp10.Ulong:
		return strconv.AppendUint(buf, v.Uint(), 10)
	case amqp10.Byte, amqp10.Short, amqp10.Int, amqp10.Long:
		return strconv.AppendInt(buf, v.Int(), 10)
	case amqp10.Timestamp:
		return strconv.AppendInt(buf, v.Int()/1000, 10)
	case amqp10.Float, amqp10.Double:
		return floatText(buf, v.Float())
	case amqp10.Char:
		return utf8.AppendRune(buf, rune(v.Uint()))
	case amqp10.UUID:
		return appendURN(buf, v.Bytes())
	case amqp10.String, amqp10.Symbol:
		return v.Bytes()
	}
	return nil
}

// The following functions append a property, or nothing if its value is nil or would be a protocol error. The
// subscriber would disconnect at such a property, and again at every redelivery.

func appendContentType(dst, contentType []byte) []byte {
	if contentType == nil || !isMQTTString(contentType) {
		return dst
	}
	return appendMQTTString(append(dst, propContentType), contentType)
}

func appendCorrelationData(dst, data []byte) []byte {
	if data == nil || len(data) > maxMQTTString {
		return dst
	}
	return appendMQTTString(append(dst, propCorrelationData), data)
}

func appendUserProperty(dst, name, value []byte) []byte {
	if value == nil || !isMQTTString(name) || !isMQTTString(value) {
		return dst
	}
	return appendMQTTString(appendMQTTString(append(dst, propUser), name), value)
}

func (m *MQTT) appendResponseTopic(dst, routingKey []byte) []byte {
	// A mapping would replace the invalid characters, and the response would then get another routing key.
	if len(routingKey) == 0 || !isText(routingKey) || bytes.ContainsAny(routingKey, "+#") {
		return dst
	}
	out := m.appendTopic(append(dst, propResponseTopic, 0, 0), routingKey)
	name := out[len(dst)+3:]
	if len(name) > maxMQTTString {
		return out[:len(dst)]
	}
	binary.BigEndian.PutUint16(out[len(dst)+1:], uint16(len(name)))
	return out
}
