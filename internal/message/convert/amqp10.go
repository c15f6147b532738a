package convert

import (
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// maxTextHeader is the size up to which RabbitMQ checks whether a string header is text. Longer
// strings become binaries.
const maxTextHeader = 4096

// AppendAMQP10 appends an AMQP 0-9-1 message in the encoding of AMQP 1.0. route is the exchange and
// the routing key, as message.AppendRoute encodes them. props are the properties of a content header;
// if they do not decode, the message has none. The result has the bytes that RabbitMQ would store.
func AppendAMQP10(dst, route, props, body []byte) []byte {
	var p basicProperties
	p.parse(props)
	dst = p.appendHeader(dst, true, 0)
	dst = p.appendAnnotations(dst, route, nil)
	dst = p.appendProperties(dst)
	dst = p.appendApplicationProperties(dst)
	if string(p.typ) == EncodedType && isEncodedBody(body) {
		return append(dst, body...)
	}
	return amqp10.AppendBinary(amqp10.AppendDescriptor(dst, amqp10.SectionData), body)
}

// isEncodedBody reports whether body consists of body sections and an optional footer. A publisher
// can claim so for any bytes, which consumers would then fail to decode.
func isEncodedBody(body []byte) bool {
	var m amqp10.Message
	return m.Parse(body) == nil && m.BodySections > 0 && m.BodyStart == 0 && m.FooterEnd == len(body)
}

// ValueText returns the text of an AMQP 0-9-1 body that is one amqp-value section with a string, a symbol or a binary
// in UTF-8. typ is the message's type property.
func ValueText(typ string, body []byte) (text []byte, ok bool) {
	var m amqp10.Message
	if typ != EncodedType || m.Parse(body) != nil || m.BodySections != 1 || m.DataSections != 0 || m.BodyStart != 0 {
		return nil, false
	}
	v, _, _ := amqp10.Cut(body) // Parse has validated it
	t := v.Type()
	return v.Bytes(), (t == amqp10.String || t == amqp10.Symbol || t == amqp10.Binary) && utf8.Valid(v.Bytes())
}

// basicProperties holds AMQP 0-9-1 properties as they are encoded, without their lengths. An absent
// property is nil.
type basicProperties struct {
	flags                                 uint16
	contentType, contentEncoding, headers []byte
	deliveryMode, priority                []byte
	correlationID, replyTo, expiration    []byte
	messageID, timestamp                  []byte
	typ, userID, appID                    []byte
}

// parse fills in p, or leaves it empty if props are malformed.
func (p *basicProperties) parse(props []byte) {
	var v message.PropertyView
	if v.Scan(props) == nil {
		p.split(props)
	}
}

// split fills in p from properties that have passed message.ScanProperties, or are empty.
func (p *basicProperties) split(props []byte) {
	if len(props) == 0 {
		return
	}
	flags := binary.BigEndian.Uint16(props)
	p.flags, props = flags, props[2:]
	fixed := func(flag uint16, size int) (value []byte) {
		if flags&flag != 0 {
			value, props = props[:size], props[size:]
		}
		return value
	}
	short := func(flag uint16) (value []byte) {
		if flags&flag != 0 {
			end := 1 + int(props[0])
			value, props = props[1:end], props[end:]
		}
		return value
	}
	p.contentType, p.contentEncoding = short(message.FlagContentType), short(message.FlagContentEncoding)
	if flags&message.FlagHeaders != 0 {
		p.headers = fixed(message.FlagHeaders, 4+int(binary.BigEndian.Uint32(props)))[4:]
	}
	p.deliveryMode, p.priority = fixed(message.FlagDeliveryMode, 1), fixed(message.FlagPriority, 1)
	if len(props) == 0 {
		return
	}
	p.correlationID, p.replyTo = short(message.FlagCorrelationID), short(message.FlagReplyTo)
	p.expiration, p.messageID = short(message.FlagExpiration), short(message.FlagMessageID)
	p.timestamp, p.typ = fixed(message.FlagTimestamp, 8), short(message.FlagType)
	p.userID, p.appID = short(message.FlagUserID), short(message.FlagAppID)
}

func (p *basicProperties) appendHeader(dst []byte, firstAcquirer bool, deliveryCount uint32) []byte {
	if firstAcquirer && deliveryCount == 0 && p.priority == nil && p.expiration == nil { // nearly every delivery
		if p.deliveryMode != nil && p.deliveryMode[0] == 2 {
			return append(dst, "\x00\x53\x70\xc0\x06\x05\x41\x40\x40\x41\x43"...)
		}
		return append(dst, "\x00\x53\x70\xc0\x06\x05\x42\x40\x40\x41\x43"...)
	}
	dst, start := amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionHeader))
	dst = amqp10.AppendBool(dst, p.deliveryMode != nil && p.deliveryMode[0] == 2)
	if p.priority != nil {
		dst = amqp10.AppendUbyte(dst, p.priority[0])
	} else {
		dst = amqp10.AppendNull(dst)
	}
	dst = appendTTL(dst, p.expiration)
	dst = amqp10.AppendUint(amqp10.AppendBool(dst, firstAcquirer), deliveryCount)
	return amqp10.EndList(dst, start, amqp10.HeaderFields)
}

func appendTTL(dst, expiration []byte) []byte {
	if len(expiration) > 0 {
		if ms, err := strconv.ParseInt(string(expiration), 10, 64); err == nil && ms >= 0 {
			return amqp10.AppendUint(dst, uint32(min(ms, math.MaxUint32)))
		}
	}
	return amqp10.AppendNull(dst)
}

// appendAnnotations appends the type, the headers that start with "x-", and the route. The type and
// the route replace headers of the same name, because the keys of a map must be distinct. If owned is
// not nil, it replaces the headers that it stands for.
func (p *basicProperties) appendAnnotations(dst, route []byte, owned *ownedValues) []byte {
	dst, start := amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionMessageAnnotations))
	pairs := 2
	if p.typ != nil {
		dst = amqp10.AppendString(amqp10.AppendSymbol(dst, typeAnnotation), p.typ)
		pairs++
	}
	for fields := p.headers; len(fields) > 0; {
		var name, value []byte
		name, value, fields = cutField(fields)
		switch {
		case owned != nil && owned.replaces(name):
			continue
		case string(name) == ccHeader && value[0] == 'A':
			dst = amqp10.AppendSymbol(dst, ccAnnotation)
		case !hasPrefix(name, "x-"), string(name) == exchangeAnnotation, string(name) == routingKeyAnnotation,
			string(name) == typeAnnotation && p.typ != nil:
			continue
		default:
			dst = amqp10.AppendSymbol(dst, name)
		}
		dst = appendValue10(dst, value)
		pairs++
	}
	if owned != nil {
		dst, pairs = owned.appendPairs(dst, false), pairs+owned.len()
	}
	return amqp10.EndMap(appendRoutePairs(dst, route), start, pairs)
}

// appendRoutePairs appends the two annotations for the exchange and the routing key.
func appendRoutePairs(dst, route []byte) []byte {
	exchange, routingKey := message.SplitRoute(route)
	dst = amqp10.AppendString(amqp10.AppendSymbol(dst, exchangeAnnotation), exchange)
	return amqp10.AppendString(amqp10.AppendSymbol(dst, routingKeyAnnotation), routingKey)
}

func (p *basicProperties) appendProperties(dst []byte) []byte {
	const converted = message.FlagMessageID | message.FlagUserID | message.FlagReplyTo | message.FlagCorrelationID |
		message.FlagContentType | message.FlagContentEncoding | message.FlagTimestamp | message.FlagAppID
	if p.flags&converted == 0 {
		return dst
	}
	dst, start := amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionProperties))
	count := 0
	// field fills the gap before a field with nulls. Nulls after the last field are omitted.
	field := func(position int) []byte {
		for ; count < position; count++ {
			dst = amqp10.AppendNull(dst)
		}
		count++
		return dst
	}
	if p.messageID != nil {
		dst = appendID10(field(amqp10.PropertyMessageID), p.messageID)
	}
	if p.userID != nil {
		dst = amqp10.AppendBinary(field(amqp10.PropertyUserID), p.userID)
	}
	if p.replyTo != nil {
		var buf [len(queuePrefix) + 3*maxShortString]byte
		address := appendEscaped(append(buf[:0], queuePrefix...), p.replyTo)
		dst = amqp10.AppendString(field(amqp10.PropertyReplyTo), address)
	}
	if p.correlationID != nil {
		dst = appendID10(field(amqp10.PropertyCorrelationID), p.correlationID)
	}
	if p.contentType != nil {
		dst = amqp10.AppendSymbol(field(amqp10.PropertyContentType), p.contentType)
	}
	if p.contentEncoding != nil {
		dst = amqp10.AppendSymbol(field(amqp10.PropertyContentEncoding), p.contentEncoding)
	}
	if p.timestamp != nil {
		dst = appendTimestamp10(field(amqp10.PropertyCreationTime), p.timestamp)
	}
	if p.appID != nil {
		dst = amqp10.AppendString(field(amqp10.PropertyGroupID), p.appID)
	}
	return amqp10.EndList(dst, start, count)
}

// appendApplicationProperties appends the headers that are not annotations. It leaves out tables and
// arrays, which AMQP 1.0 forbids here, and the whole section if it would be empty.
func (p *basicProperties) appendApplicationProperties(dst []byte) []byte {
	start, pairs := 0, 0
	for fields := p.headers; len(fields) > 0; {
		var name, value []byte
		name, value, fields = cutField(fields)
		if hasPrefix(name, "x-") || value[0] == 'A' || value[0] == 'F' {
			continue
		}
		if pairs++; pairs == 1 {
			dst, start = amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionApplicationProperties))
		}
		dst = appendValue10(amqp10.AppendString(dst, name), value)
	}
	if pairs == 0 {
		return dst
	}
	return amqp10.EndMap(dst, start, pairs)
}

func appendID10(dst, id []byte) []byte {
	if uuid, ok := parseURN(id); ok {
		return amqp10.AppendUUID(dst, uuid)
	}
	return amqp10.AppendString(dst, id)
}

// appendTimestamp10 converts 8 bytes of seconds. It reads them as signed, because that is how clients
// write times before 1970.
func appendTimestamp10(dst, seconds []byte) []byte {
	const limit = math.MaxInt64 / 1000
	return amqp10.AppendTimestamp(dst, 1000*min(max(int64(binary.BigEndian.Uint64(seconds)), -limit), limit))
}

// cutField splits a validated field table after its first field. value starts with its type letter.
func cutField(fields []byte) (name, value, rest []byte) {
	end := 1 + int(fields[0])
	value, rest = cutValue(fields[end:])
	return fields[1:end], value, rest
}

// cutValue splits validated field values after the first one.
func cutValue(values []byte) (value, rest []byte) {
	size := 0
	switch values[0] {
	case 't', 'b', 'B':
		size = 1
	case 's', 'u':
		size = 2
	case 'I', 'i', 'f':
		size = 4
	case 'D':
		size = 5
	case 'l', 'L', 'd', 'T':
		size = 8
	case 'S', 'x', 'F', 'A':
		size = 4 + int(binary.BigEndian.Uint32(values[1:]))
	}
	return values[:1+size], values[1+size:]
}

// appendValue10 converts a validated field value, which starts with its type letter.
func appendValue10(dst, value []byte) []byte {
	switch data := value[1:]; value[0] {
	case 't':
		return amqp10.AppendWideBool(dst, data[0] != 0)
	case 'b':
		return amqp10.AppendByte(dst, int8(data[0]))
	case 'B':
		return amqp10.AppendUbyte(dst, data[0])
	case 's':
		return amqp10.AppendShort(dst, int16(binary.BigEndian.Uint16(data)))
	case 'u':
		return amqp10.AppendUshort(dst, binary.BigEndian.Uint16(data))
	case 'I':
		return amqp10.AppendInt(dst, int32(binary.BigEndian.Uint32(data)))
	case 'i':
		return amqp10.AppendUint(dst, binary.BigEndian.Uint32(data))
	case 'l', 'L':
		return amqp10.AppendLong(dst, int64(binary.BigEndian.Uint64(data)))
	case 'f':
		return amqp10.AppendFloat(dst, math.Float32frombits(binary.BigEndian.Uint32(data)))
	case 'd':
		return amqp10.AppendDouble(dst, math.Float64frombits(binary.BigEndian.Uint64(data)))
	case 'D':
		// Several stream clients cannot decode a message that contains one of AMQP 1.0's decimals.
		var buf [32]byte
		return amqp10.AppendString(dst, decimalText(buf[:0], int(data[0]), int32(binary.BigEndian.Uint32(data[1:]))))
	case 'T':
		return appendTimestamp10(dst, data)
	case 'S':
		if s := data[4:]; len(s) <= maxTextHeader && isText(s) {
			return amqp10.AppendString(dst, s)
		}
		return amqp10.AppendBinary(dst, data[4:])
	case 'x':
		return amqp10.AppendBinary(dst, data[4:])
	case 'A':
		return appendList10(dst, data[4:])
	case 'F':
		return appendMap10(dst, data[4:])
	}
	return amqp10.AppendNull(dst)
}

func appendList10(dst, values []byte) []byte {
	dst, start := amqp10.Begin(dst)
	count := 0
	for ; len(values) > 0; count++ {
		var value []byte
		value, values = cutValue(values)
		dst = appendValue10(dst, value)
	}
	return amqp10.EndList(dst, start, count)
}

func appendMap10(dst, fields []byte) []byte {
	dst, start := amqp10.Begin(dst)
	pairs := 0
	for ; len(fields) > 0; pairs++ {
		var name, value []byte
		name, value, fields = cutField(fields)
		dst = appendValue10(amqp10.AppendSymbol(dst, name), value)
	}
	return amqp10.EndMap(dst, start, pairs)
}

// decimalText formats value / 10^scale into buf. Unusual scales get an exponent.
func decimalText(buf []byte, scale int, value int32) []byte {
	text := strconv.AppendInt(buf[:0], int64(value), 10)
	if scale > 18 {
		return strconv.AppendInt(append(text, 'E'), int64(-scale), 10)
	}
	sign := 0
	if value < 0 {
		sign = 1
	}
	for len(text)-sign <= scale {
		text = slices.Insert(text, sign, '0')
	}
	if scale > 0 {
		text = slices.Insert(text, len(text)-scale, '.')
	}
	return text
}
