package convert

import (
	"encoding/binary"
	"math"
	"strconv"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// ToKafka converts messages to Kafka records, and reuses its memory. A record is valid until the next
// call, and aliases the message. The zero value is ready to use.
//
// A record's timestamp is never later than appended, the time at which the stream accepted the message.
// A search by time relies on that, because the stream indexes only that time.
type ToKafka struct {
	record  records.Record
	amqp091 []byte // the converted properties of an AMQP 1.0 message
	key     []byte // a key that was not a string
	keyType byte   // of the header from which the record has its key
}

// ExactKey returns the key of the last record, or nil if different values of one type yield that key: a timestamp has
// lost its milliseconds.
func (c *ToKafka) ExactKey() []byte {
	if c.keyType == 'T' {
		return nil
	}
	return c.record.Key
}

// FromAMQP10 converts a message of the stream protocol. It goes through AMQP 0-9-1, so that consumers
// of both protocols get the same body.
func (c *ToKafka) FromAMQP10(encoded []byte, appended int64) *records.Record {
	var route, props, body []byte
	c.amqp091, route, props, body = AppendAMQP091(c.amqp091[:0], encoded, "")
	return c.FromAMQP091(route, props, body, appended)
}

// FromAMQP091 converts a message whose parts are as for AppendAMQP10.
func (c *ToKafka) FromAMQP091(route, props, body []byte, appended int64) *records.Record {
	r := &c.record
	r.Timestamp, r.Key, r.Value, r.HeaderCount, r.HeaderData = appended, nil, body, 0, r.HeaderData[:0]
	if body == nil {
		r.Value = []byte{}
	}
	// With the default exchange, the routing key is only the name of the stream.
	if exchange, routingKey := message.SplitRoute(route); len(exchange) > 0 {
		c.addText(exchangeAnnotation, exchange)
		c.addText(routingKeyAnnotation, routingKey)
	}
	if len(props) <= 2 {
		return r
	}
	var p basicProperties
	p.parse(props)
	c.addProperties(&p)
	for fields := p.headers; len(fields) > 0; {
		var name, value []byte
		name, value, fields = cutField(fields)
		c.addField(name, value)
	}
	return r
}

// addText adds a header, unless value is nil.
func (c *ToKafka) addText(name string, value []byte) {
	if r := &c.record; value != nil {
		r.HeaderData, r.HeaderCount = records.AppendHeader(r.HeaderData, name, value), r.HeaderCount+1
	}
}

// addNumber adds a header for an unsigned big-endian integer, unless value is nil.
func (c *ToKafka) addNumber(name string, value []byte) {
	if value == nil {
		return
	}
	var n uint64
	for _, b := range value {
		n = n<<8 | uint64(b)
	}
	var buf [20]byte
	c.addText(name, strconv.AppendUint(buf[:0], n, 10))
}

// addProperties adds the properties under their names in the HTTP API.
func (c *ToKafka) addProperties(p *basicProperties) {
	c.addText("content_type", p.contentType)
	c.addText("content_encoding", p.contentEncoding)
	c.addNumber("delivery_mode", p.deliveryMode)
	c.addNumber("priority", p.priority)
	c.addText("correlation_id", p.correlationID)
	c.addText("reply_to", p.replyTo)
	c.addText("expiration", p.expiration)
	c.addText("message_id", p.messageID)
	c.addNumber("timestamp", p.timestamp)
	c.addText("type", p.typ)
	c.addText("user_id", p.userID)
	c.addText("app_id", p.appID)
}

// addField converts a validated header. One of Kafka's three headers whose value is unusable stays a
// header, so that the consumer can see the mistake.
func (c *ToKafka) addField(name, value []byte) {
	r, typ := &c.record, value[0]
	if typ == 'A' || typ == 'F' {
		return
	}
	switch string(name) {
	case offsetHeader:
		return
	case KafkaKeyHeader:
		if r.Key, c.keyType = scalarText(c.key[:0], value), typ; typ != 'S' && typ != 'x' {
			c.key = r.Key
		}
		return
	case KafkaNullHeader:
		if typ == 't' && value[1] != 0 && len(r.Value) == 0 {
			r.Value = nil
			return
		}
	case KafkaTimestampHeader:
		if ms, ok := integer(value); ok && ms >= 0 && typ != 'T' {
			r.Timestamp = min(r.Timestamp, ms)
			return
		}
	}
	var buf [32]byte
	r.HeaderData, r.HeaderCount = records.AppendHeader(r.HeaderData, name, scalarText(buf[:0], value)), r.HeaderCount+1
}

// scalarText returns the text of a validated field value that is neither an array nor a table, or nil
// for void. It formats numbers into buf, and returns the bytes of a string without copying them.
func scalarText(buf, value []byte) []byte {
	switch data := value[1:]; value[0] {
	case 'S', 'x':
		return data[4:]
	case 't':
		return strconv.AppendBool(buf, data[0] != 0)
	case 'f':
		return strconv.AppendFloat(buf, float64(math.Float32frombits(binary.BigEndian.Uint32(data))), 'g', -1, 32)
	case 'd':
		return strconv.AppendFloat(buf, math.Float64frombits(binary.BigEndian.Uint64(data)), 'g', -1, 64)
	case 'D':
		return decimalText(buf, int(data[0]), int32(binary.BigEndian.Uint32(data[1:])))
	}
	if n, ok := integer(value); ok {
		return strconv.AppendInt(buf, n, 10)
	}
	return nil
}

// integer decodes a validated field value that is an integer or a timestamp.
func integer(value []byte) (n int64, ok bool) {
	switch data := value[1:]; value[0] {
	case 'b':
		return int64(int8(data[0])), true
	case 'B':
		return int64(data[0]), true
	case 's':
		return int64(int16(binary.BigEndian.Uint16(data))), true
	case 'u':
		return int64(binary.BigEndian.Uint16(data)), true
	case 'I':
		return int64(int32(binary.BigEndian.Uint32(data))), true
	case 'i':
		return int64(binary.BigEndian.Uint32(data)), true
	case 'l', 'L', 'T':
		return int64(binary.BigEndian.Uint64(data)), true
	}
	return 0, false
}
