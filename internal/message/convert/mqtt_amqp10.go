package convert

import "github.com/leveretmq/leveret/internal/message/amqp10"

// appendMQTTAsAMQP10 appends the AMQP 1.0 form of an MQTT message, up to the contents of its data section. ok is
// false if s has no valid MQTT envelope. For plainDeaths, see ownedValues.appendPairs.
//
// The bare message comes from the envelope. The annotations come from the headers, so that they include the
// changes of the broker and of MergeAnnotations.
func appendMQTTAsAMQP10(dst []byte, s *Stored, plainDeaths bool) (out []byte, ok bool) {
	var e mqttEnvelope
	var p mqttProperties
	if !e.parse(s.Native) || !p.parse(e.properties) {
		return dst, false
	}
	var users [][]byte
	if p.users != nil {
		users = p.distinctUserProperties(make([][]byte, 0, 32))
	}
	var basic basicProperties
	var owned ownedValues
	basic.split(s.Props)
	owned.collect(basic.headers)
	dst = appendDeliveryHeader(dst, &basic, &owned, s.Redelivered)

	dst, start := amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionMessageAnnotations))
	dst, pairs := p.appendAnnotations(dst, users, &owned)
	dst = amqp10.EndMap(appendRoutePairs(owned.appendPairs(dst, plainDeaths), s.Route), start, pairs+owned.len()+2)

	dst = appendUsersAsApplicationProperties(p.appendProperties10(dst, &e), users)
	return amqp10.AppendBinaryPrefix(amqp10.AppendDescriptor(dst, amqp10.SectionData), len(s.Body)), true
}

// appendAnnotations appends the pairs for the headers and user properties that start with "x-", except for the
// owned headers and the route.
func (p *mqttProperties) appendAnnotations(dst []byte, users [][]byte, owned *ownedValues) (out []byte, pairs int) {
	isAnnotation := func(name []byte) bool {
		return hasPrefix(name, "x-") && isASCII(name) && !owned.replaces(name) &&
			string(name) != exchangeAnnotation && string(name) != routingKeyAnnotation
	}
	// lacksHeader reports whether the headers have no value of a user property with this name.
	lacksHeader := func(name []byte) bool {
		return len(name) > maxShortString || string(name) == replyTopicHeader && p.responseTopic != nil ||
			string(name) == correlationHeader && p.needsCorrelationHeader()
	}
	for fields := owned.headers; len(fields) > 0; {
		var name, value []byte
		if name, value, fields = cutField(fields); !isAnnotation(name) || lacksHeader(name) {
			continue
		}
		if dst = amqp10.AppendSymbol(dst, name); value[0] == 'S' && isText(value[5:]) {
			dst = amqp10.AppendString(dst, value[5:]) // also beyond maxTextHeader
		} else {
			dst = appendValue10(dst, value)
		}
		pairs++
	}
	for _, at := range users {
		if u, _ := cutUserProperty(at); isAnnotation(u.name) && lacksHeader(u.name) {
			dst = amqp10.AppendString(amqp10.AppendSymbol(dst, u.name), u.value)
			pairs++
		}
	}
	return dst, pairs
}

// appendProperties10 appends the properties section, unless it would be empty.
func (p *mqttProperties) appendProperties10(dst []byte, e *mqttEnvelope) []byte {
	count := 0
	switch {
	case p.contentType != nil && isASCII(p.contentType):
		count = amqp10.PropertyContentType + 1
	case p.correlation != nil:
		count = amqp10.PropertyCorrelationID + 1
	case e.replyKey != nil:
		count = amqp10.PropertyReplyTo + 1
	default:
		return dst
	}
	dst, start := amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionProperties))
	for field := range count {
		switch {
		case field == amqp10.PropertyReplyTo && e.replyKey != nil:
			var buf [len(exchangePrefix) + 4*maxShortString]byte
			address := append(appendEscaped(append(buf[:0], exchangePrefix...), e.replyExchange), '/')
			dst = amqp10.AppendString(dst, appendEscaped(address, e.replyKey))
		case field == amqp10.PropertyCorrelationID && p.correlation != nil:
			if uuid, ok := parseURN(p.correlation); ok {
				dst = amqp10.AppendUUID(dst, uuid)
			} else {
				dst = amqp10.AppendBinary(dst, p.correlation)
			}
		case field == amqp10.PropertyContentType:
			dst = amqp10.AppendSymbol(dst, p.contentType)
		default:
			dst = amqp10.AppendNull(dst)
		}
	}
	return amqp10.EndList(dst, start, count)
}

// appendUsersAsApplicationProperties appends the user properties that do not start with "x-", or nothing if
// there are none.
func appendUsersAsApplicationProperties(dst []byte, users [][]byte) []byte {
	start, pairs := 0, 0
	for _, at := range users {
		u, _ := cutUserProperty(at)
		if hasPrefix(u.name, "x-") {
			continue
		}
		if pairs++; pairs == 1 {
			dst, start = amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionApplicationProperties))
		}
		dst = amqp10.AppendString(amqp10.AppendString(dst, u.name), u.value)
	}
	if pairs == 0 {
		return dst
	}
	return amqp10.EndMap(dst, start, pairs)
}
