// Package convert converts messages between AMQP 0-9-1 and AMQP 1.0, the encoding of the stream
// protocol. It follows RabbitMQ 4.2; docs/reference/message-conversion.md has the tables and the differences. It
// also converts between both and MQTT, and between both and Kafka's records.
//
// A stream converts a message when it is read, long after the publisher received its confirm.
// That conversion therefore never fails. A message of an AMQP 1.0 or MQTT publisher is converted when it is
// published, and stored with an envelope that restores the original; see AppendEnvelope and AppendMQTTEnvelope.
//
// All conversions append to the caller's buffer, and allocate only for a message with many headers.
package convert

import (
	"bytes"
	"encoding/hex"
	"unicode/utf8"
)

const (
	// EncodedType is the type property of a message whose body consists of AMQP 1.0 sections.
	EncodedType = "amqp-1.0"
	// queuePrefix turns the name of a queue into an AMQP 1.0 address.
	queuePrefix = "/queues/"
	uuidPrefix  = "urn:uuid:"

	exchangeAnnotation   = "x-exchange"
	routingKeyAnnotation = "x-routing-key"
	typeAnnotation       = "x-basic-type"
	ccAnnotation         = "x-cc"
	ccHeader             = "CC"

	deathsAnnotation       = "x-opt-deaths"
	deathHeader            = "x-death"
	receivedAnnotation     = "x-opt-rabbitmq-received-time"
	receivedHeader         = "timestamp_in_ms"
	deliveryTimeAnnotation = "x-opt-delivery-time"
	deliveryCountHeader    = "x-delivery-count"
	acquiredCountHeader    = "x-acquired-count"

	replyPseudoQueue = "amq.rabbitmq.reply-to"

	maxShortString = 255
)

func hasPrefix(b []byte, prefix string) bool {
	return len(b) >= len(prefix) && string(b[:len(prefix)]) == prefix
}

// isText reports whether b is valid UTF-8 without NUL.
func isText(b []byte) bool { return bytes.IndexByte(b, 0) < 0 && utf8.Valid(b) }

// uuidGroups holds the number of bytes in each group of a UUID's text form.
var uuidGroups = [...]int{4, 2, 2, 2, 6}

// appendURN appends a UUID of 16 bytes in the form urn:uuid:550e8400-e29b-41d4-a716-446655440000.
func appendURN(dst, uuid []byte) []byte {
	dst = append(dst, uuidPrefix...)
	for _, n := range uuidGroups {
		dst, uuid = append(hex.AppendEncode(dst, uuid[:n]), '-'), uuid[n:]
	}
	return dst[:len(dst)-1]
}

// parseURN is the inverse of appendURN.
func parseURN(s []byte) (uuid [16]byte, ok bool) {
	if len(s) != len(uuidPrefix)+36 || !hasPrefix(s, uuidPrefix) {
		return uuid, false
	}
	s, out := s[len(uuidPrefix):], uuid[:]
	for _, n := range uuidGroups {
		if _, err := hex.Decode(out, s[:2*n]); err != nil || len(s) > 2*n && s[2*n] != '-' {
			return uuid, false
		}
		s, out = s[min(2*n+1, len(s)):], out[n:]
	}
	return uuid, true
}

// appendEscaped percent-encodes all bytes but the unreserved characters of RFC 3986.
func appendEscaped(dst, s []byte) []byte {
	const digits = "0123456789ABCDEF"
	for _, c := range s {
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '-', c == '.', c == '_', c == '~':
			dst = append(dst, c)
		default:
			dst = append(dst, '%', digits[c>>4], digits[c&15])
		}
	}
	return dst
}

// appendUnescaped is the inverse of appendEscaped. It keeps a percent sign that starts no escape.
func appendUnescaped(dst, s []byte) []byte {
	for ; len(s) > 0; s = s[1:] {
		c := [1]byte{s[0]}
		if s[0] == '%' && len(s) >= 3 {
			if _, err := hex.Decode(c[:], s[1:3]); err == nil {
				s = s[2:]
			}
		}
		dst = append(dst, c[0])
	}
	return dst
}
