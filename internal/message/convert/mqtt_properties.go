package convert

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"unicode/utf8"
)

// The identifiers of the properties that a server forwards with an MQTT 5.0 message.
const (
	propPayloadFormat   = 0x01
	propExpiry          = 0x02
	propContentType     = 0x03
	propResponseTopic   = 0x08
	propCorrelationData = 0x09
	propUser            = 0x26
)

// maxMQTTString is the largest size of a string or of binary data in MQTT.
const maxMQTTString = math.MaxUint16

// mqttProperties holds the values of PUBLISH properties, without their lengths. An absent property is nil.
type mqttProperties struct {
	expiry, contentType, responseTopic, correlation []byte

	expiryAt int    // where the identifier of expiry is
	users    []byte // all properties from the first user property on
}

// parse fills in p, which must be zero, and reports whether all properties decode.
func (p *mqttProperties) parse(properties []byte) bool {
	for at := 0; at < len(properties); {
		value, size := mqttPropertyAt(properties[at:])
		if size == 0 {
			return false
		}
		switch properties[at] {
		case propExpiry:
			p.expiry, p.expiryAt = value, at
		case propContentType:
			p.contentType = value
		case propResponseTopic:
			p.responseTopic = value
		case propCorrelationData:
			p.correlation = value
		case propUser:
			if p.users == nil {
				p.users = properties[at:]
			}
		}
		at += size
	}
	return true
}

// needsCorrelationHeader reports whether the correlation data has no form as a correlation ID.
func (p *mqttProperties) needsCorrelationHeader() bool {
	return len(p.correlation) > maxShortString || !isText(p.correlation)
}

// mqttPropertyAt returns the value and the whole size of the property at the start of b, which is not empty.
// The value of a user property is its name. The size is 0 if the property is malformed or is not forwarded.
func mqttPropertyAt(b []byte) (value []byte, size int) {
	switch b[0] {
	case propPayloadFormat:
		if len(b) >= 2 {
			return b[1:2], 2
		}
	case propExpiry:
		if len(b) >= 5 {
			return b[1:5], 5
		}
	case propContentType, propResponseTopic, propCorrelationData, propUser:
		value, rest := cutMQTTString(b[1:])
		last := value
		if b[0] == propUser {
			last, rest = cutMQTTString(rest)
		}
		if last != nil {
			return value, len(b) - len(rest)
		}
	}
	return nil, 0
}

// cutMQTTString splits b after a string or binary data. Both results are nil if b ends too early.
func cutMQTTString(b []byte) (s, rest []byte) {
	if len(b) < 2 {
		return nil, nil
	}
	end := 2 + int(binary.BigEndian.Uint16(b))
	if end > len(b) {
		return nil, nil
	}
	return b[2:end], b[end:]
}

// appendMQTTString appends a string or binary data of at most maxMQTTString bytes.
func appendMQTTString(dst, s []byte) []byte {
	return append(binary.BigEndian.AppendUint16(dst, uint16(len(s))), s...)
}

func isMQTTString(s []byte) bool { return len(s) <= maxMQTTString && isText(s) }

func isASCII(s []byte) bool {
	return !slices.ContainsFunc(s, func(c byte) bool { return c >= utf8.RuneSelf })
}

type userProperty struct{ name, value []byte }

// cutUserProperty splits properties that have passed mqttProperties.parse after the first user property. Its
// name is nil if there is none.
func cutUserProperty(properties []byte) (u userProperty, rest []byte) {
	for len(properties) > 0 {
		name, size := mqttPropertyAt(properties)
		if properties[0] == propUser {
			return userProperty{name, properties[5+len(name) : size]}, properties[size:]
		}
		properties = properties[size:]
	}
	return u, nil
}

// distinctUserProperties returns the first user property of each name, in the published order. Each is an
// argument for cutUserProperty. Sorting keeps thousands of properties from taking quadratic time.
func (p *mqttProperties) distinctUserProperties(buf [][]byte) [][]byte {
	for rest := p.users; len(rest) > 0; {
		if rest[0] == propUser {
			buf = append(buf, rest)
		}
		_, size := mqttPropertyAt(rest)
		rest = rest[size:]
	}
	byName := func(a, b []byte) int {
		a, _ = cutMQTTString(a[1:])
		b, _ = cutMQTTString(b[1:])
		return bytes.Compare(a, b)
	}
	slices.SortStableFunc(buf, byName)
	buf = slices.CompactFunc(buf, func(a, b []byte) bool { return byName(a, b) == 0 })
	slices.SortFunc(buf, func(a, b []byte) int { return cmp.Compare(len(b), len(a)) })
	return buf
}
