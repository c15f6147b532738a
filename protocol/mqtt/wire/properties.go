package wire

// The property identifiers of MQTT 5.0.
const (
	PropPayloadFormat           = 0x01
	PropMessageExpiry           = 0x02
	PropContentType             = 0x03
	PropResponseTopic           = 0x08
	PropCorrelationData         = 0x09
	PropSubscriptionID          = 0x0B
	PropSessionExpiry           = 0x11
	PropAssignedClientID        = 0x12
	PropServerKeepAlive         = 0x13
	PropAuthMethod              = 0x15
	PropAuthData                = 0x16
	PropRequestProblemInfo      = 0x17
	PropWillDelay               = 0x18
	PropRequestResponseInfo     = 0x19
	PropResponseInfo            = 0x1A
	PropServerReference         = 0x1C
	PropReasonString            = 0x1F
	PropReceiveMaximum          = 0x21
	PropTopicAliasMaximum       = 0x22
	PropTopicAlias              = 0x23
	PropMaximumQoS              = 0x24
	PropRetainAvailable         = 0x25
	PropUserProperty            = 0x26
	PropMaxPacketSize           = 0x27
	PropWildcardsAvailable      = 0x28
	PropSubscriptionIDAvailable = 0x29
	PropSharedAvailable         = 0x2A
)

// propertySet has one bit for each property identifier.
type propertySet uint64

// The properties that a client may send, by packet.
const (
	inAll     propertySet = 1 << PropUserProperty
	inMessage             = inAll | 1<<PropPayloadFormat | 1<<PropMessageExpiry | 1<<PropContentType |
		1<<PropResponseTopic | 1<<PropCorrelationData
	inConnect = inAll | 1<<PropSessionExpiry | 1<<PropAuthMethod | 1<<PropAuthData | 1<<PropRequestProblemInfo |
		1<<PropRequestResponseInfo | 1<<PropReceiveMaximum | 1<<PropTopicAliasMaximum | 1<<PropMaxPacketSize
	inWill       = inMessage | 1<<PropWillDelay
	inPublish    = inMessage | 1<<PropTopicAlias | 1<<PropSubscriptionID // ParsePublish refuses the last
	inAck        = inAll | 1<<PropReasonString
	inSubscribe  = inAll | 1<<PropSubscriptionID
	inDisconnect = inAck | 1<<PropSessionExpiry | 1<<PropServerReference
)

func (s propertySet) has(id byte) bool { return s>>id&1 != 0 }

var propertyNames = [...]string{
	PropPayloadFormat:       "payload format indicator",
	PropMessageExpiry:       "message expiry interval",
	PropContentType:         "content type",
	PropResponseTopic:       "response topic",
	PropCorrelationData:     "correlation data",
	PropSubscriptionID:      "subscription identifier",
	PropSessionExpiry:       "session expiry interval",
	PropAuthMethod:          "authentication method",
	PropAuthData:            "authentication data",
	PropRequestProblemInfo:  "request problem information",
	PropWillDelay:           "will delay interval",
	PropRequestResponseInfo: "request response information",
	PropServerReference:     "server reference",
	PropReasonString:        "reason string",
	PropReceiveMaximum:      "receive maximum",
	PropTopicAliasMaximum:   "topic alias maximum",
	PropTopicAlias:          "topic alias",
	PropUserProperty:        "user property",
	PropMaxPacketSize:       "maximum packet size",
}

// properties iterates over the properties of a packet and validates each.
type properties struct {
	reader
	allowed, seen propertySet

	// The current property. Numbers are in number, strings and binary data in value.
	id          byte
	number      uint32
	name, value []byte // name is that of a user property
}

// properties consumes the property length and the properties. The caller passes the result to finish.
func (r *reader) properties(allowed propertySet) properties {
	b := r.take(r.varint("property length"), "property list")
	return properties{reader: reader{b: b, packet: r.packet}, allowed: allowed}
}

// finish validates the properties that the caller has not read, and takes over their error.
func (r *reader) finish(p *properties) {
	for p.next() {
	}
	if p.err != nil && r.err == nil {
		r.b, r.err = nil, p.err
	}
}

// next advances to the next property. It returns false at the end and after an error.
func (p *properties) next() bool {
	if len(p.b) == 0 {
		return false
	}
	p.id = p.uint8("property identifier")
	if !p.allowed.has(p.id) {
		p.fail(MalformedPacket, "property 0x%02X is not allowed here", p.id)
		return false
	}
	field := propertyNames[p.id]
	if p.seen.has(p.id) && p.id != PropUserProperty {
		p.fail(ProtocolError, "the %s is repeated", field)
		return false
	}
	p.seen |= 1 << p.id
	p.readValue(field)
	p.checkValue(field)
	return p.err == nil
}

func (p *properties) readValue(field string) {
	switch p.id {
	case PropPayloadFormat, PropRequestProblemInfo, PropRequestResponseInfo:
		p.number = uint32(p.uint8(field))
	case PropReceiveMaximum, PropTopicAliasMaximum, PropTopicAlias:
		p.number = uint32(p.uint16(field))
	case PropMessageExpiry, PropSessionExpiry, PropWillDelay, PropMaxPacketSize:
		p.number = p.uint32(field)
	case PropSubscriptionID:
		p.number = uint32(p.varint(field))
	case PropCorrelationData, PropAuthData:
		p.value = p.binary(field)
	case PropUserProperty:
		p.name = p.text(field)
		p.value = p.text(field)
	default:
		p.value = p.text(field)
	}
}

func (p *properties) checkValue(field string) {
	switch p.id {
	case PropPayloadFormat, PropRequestProblemInfo, PropRequestResponseInfo:
		if p.number > 1 {
			p.fail(ProtocolError, "the %s is %d, expected 0 or 1", field, p.number)
		}
	case PropReceiveMaximum, PropMaxPacketSize, PropSubscriptionID:
		if p.number == 0 {
			p.fail(ProtocolError, "the %s is 0", field)
		}
	case PropTopicAlias:
		if p.number == 0 {
			p.fail(TopicAliasInvalid, "the topic alias is 0")
		}
	case PropResponseTopic:
		if len(p.value) == 0 || hasWildcard(p.value) {
			p.fail(ProtocolError, "the response topic is empty or contains a wildcard")
		}
	}
}

// AppendWithoutAlias appends the Properties of a Publish without the topic alias, which has a meaning only on the
// connection that it arrived on.
func AppendWithoutAlias(dst, properties []byte) []byte {
	return appendWithout(dst, properties, inPublish, PropTopicAlias)
}

// appendWithout appends validated properties without the one that has the identifier id.
func appendWithout(dst, raw []byte, allowed propertySet, id byte) []byte {
	p := properties{reader: reader{b: raw}, allowed: allowed}
	for rest := raw; p.next(); rest = p.b {
		if p.id == id {
			return append(append(dst, raw[:len(raw)-len(rest)]...), p.b...)
		}
	}
	return append(dst, raw...)
}
