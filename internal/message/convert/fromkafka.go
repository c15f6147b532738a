package convert

import (
	"encoding/binary"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// The headers that carry the parts of a Kafka record for which AMQP has no field.
const (
	KafkaKeyHeader       = "x-kafka-key"
	KafkaNullHeader      = "x-kafka-null"      // true if the value is null
	KafkaTimestampHeader = "x-kafka-timestamp" // in Unix milliseconds
	// kafkaOmittedHeader counts the headers, and the key, that the conversion could not keep.
	kafkaOmittedHeader = "x-kafka-omitted"
)

// maxKafkaFieldsSize limits the key and the headers of a record. The rest of maxPropertiesSize is for
// the fields of a fixed size.
const maxKafkaFieldsSize = maxPropertiesSize - 128

// AppendKafkaAsAMQP091 converts a record that a Kafka client produced to the named stream. Its results
// are those of AppendAMQP091, and body is r.Value.
func AppendKafkaAsAMQP091(dst []byte, r *records.Record, stream string) (out, route, props, body []byte) {
	out = message.AppendRoute(dst, "", stream)
	start := len(out)
	out = appendKafkaFields(append(out, 0, 0, 0, 0, 0, 0), r)
	if len(out) == start+6 {
		out = out[:start+2]
	} else {
		binary.BigEndian.PutUint16(out[start:], message.FlagHeaders)
		out = endSized(out, start+2)
	}
	return out, out[len(dst):start:start], out[start:len(out):len(out)], r.Value
}

// AppendKafkaAsAMQP10 appends a Kafka record in the encoding of AMQP 1.0. The message has the headers
// that AppendKafkaAsAMQP091 returns, as annotations and application properties.
func AppendKafkaAsAMQP10(dst []byte, r *records.Record) []byte {
	start := len(dst)
	dst = appendKafkaFields(dst, r) // temporarily; the sections replace them
	p, end := basicProperties{headers: dst[start:]}, len(dst)
	mapStart, pairs := 0, 0
	for fields := p.headers; len(fields) > 0; {
		var name, value []byte
		if name, value, fields = cutField(fields); !hasPrefix(name, "x-") {
			continue
		}
		if pairs++; pairs == 1 {
			dst, mapStart = amqp10.Begin(amqp10.AppendDescriptor(dst, amqp10.SectionMessageAnnotations))
		}
		dst = appendValue10(amqp10.AppendSymbol(dst, name), value)
	}
	if pairs > 0 {
		dst = amqp10.EndMap(dst, mapStart, pairs)
	}
	dst = p.appendApplicationProperties(dst)
	dst = append(dst[:start], dst[end:]...)
	return amqp10.AppendBinary(amqp10.AppendDescriptor(dst, amqp10.SectionData), r.Value)
}

// appendKafkaFields appends the fields of the headers table for r, sorted by name. Of two headers with
// the same name, the last wins, as in the lastHeader method of Kafka's Java client.
func appendKafkaFields(dst []byte, r *records.Record) []byte {
	start, omitted := len(dst), 0
	add := func(name, value []byte) {
		if len(name) > maxShortString || len(dst)-start+len(name)+len(value)+6 > maxKafkaFieldsSize {
			omitted++
			return
		}
		switch dst = appendShortString(dst, name); {
		case value == nil:
			dst = append(dst, 'V')
		case utf8.Valid(value):
			dst = appendLongString(append(dst, 'S'), value)
		default:
			dst = appendLongString(append(dst, 'x'), value)
		}
	}
	if r.Key != nil {
		add([]byte(KafkaKeyHeader), r.Key)
	}
	for name, value := range r.Headers() {
		if isReserved(name) || !utf8.Valid(name) {
			omitted++
		} else {
			add(name, value)
		}
	}
	if r.Value == nil {
		dst = append(appendName(dst, KafkaNullHeader, 't'), 1)
	}
	if omitted > 0 {
		dst = message.AppendUint64(appendName(dst, kafkaOmittedHeader, 'l'), uint64(omitted))
	}
	if r.Timestamp != records.NoTimestamp {
		dst = message.AppendUint64(appendName(dst, KafkaTimestampHeader, 'l'), uint64(r.Timestamp))
	}
	if r.HeaderCount == 0 {
		return dst // already sorted
	}
	return sortFields(dst, start, true)
}

// isReserved reports whether only the broker may set a header of a converted record.
func isReserved(name []byte) bool {
	switch string(name) {
	case KafkaKeyHeader, KafkaNullHeader, KafkaTimestampHeader, kafkaOmittedHeader, offsetHeader:
		return true
	}
	return false
}
