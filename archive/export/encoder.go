package export

import (
	"encoding/base64"
	"io"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/queue"
)

// pieceBytes is how much of a key or a body is encoded at once, and how much text is collected for the
// compressor. It is a multiple of 3, so that pieces in base64 need no padding.
const pieceBytes = 48 << 10

// encoder writes one file. It shows each message as an AMQP 0-9-1 consumer receives it.
type encoder struct {
	out    io.WriteCloser
	err    error // the first error of out
	stream string
	// inspect, unless nil, gets each message instead of out.
	inspect func(route, body []byte)

	timestamp []byte // of the current batch
	text      []byte // not yet written to out
	converted []byte // the current message in the encoding of AMQP 0-9-1
	nested    []byte // the JSON of the current headers or properties
}

// Encode implements archive.ExportEncoder. Lost messages have no line.
func (e *encoder) Encode(p stream.Page) error {
	for b := range p.Batches() {
		e.timestamp = time.UnixMilli(b.Time).UTC().AppendFormat(e.timestamp[:0], "2006-01-02T15:04:05.000Z")
		// Compressed data was checked when it arrived, and a checksum has protected it since.
		switch b.Format {
		case stream.FormatMessage:
			c := queue.MessageContent(b)
			e.appendLine(b.Offset, nil, c.Route, c.Props, notNull(c.Body))
		case stream.FormatEntries:
			e.appendEntries(b)
		case stream.FormatKafka:
			_ = records.Batch(b.Data).Records(func(r records.Record) bool {
				var route, props []byte
				e.converted, route, props, _ = convert.AppendKafkaAsAMQP091(e.converted[:0], &r, e.stream)
				e.appendLine(b.Offset+uint64(r.OffsetDelta), r.Key, route, props, r.Value)
				return e.err == nil
			})
		}
	}
	return e.err
}

func (e *encoder) appendEntries(b *stream.Batch) {
	for next, data := b.Offset, b.Data; ; {
		entry, size, ok := entries.Cut(data)
		if !ok {
			return
		}
		offset := next
		_ = entry.Messages(func(encoded []byte) {
			var route, props, body []byte
			e.converted, route, props, body = convert.AppendAMQP091(e.converted[:0], encoded, e.stream)
			e.appendLine(offset, nil, route, props, notNull(body))
			offset++
		})
		next, data = next+uint64(entry.Count), data[size:]
	}
}

// Close implements archive.ExportEncoder.
func (e *encoder) Close() error {
	if e.flush(); e.err != nil {
		return e.err
	}
	return e.out.Close()
}

func (e *encoder) flush() {
	if e.err == nil {
		_, e.err = e.out.Write(e.text)
	}
	e.text = e.text[:0]
}

func notNull(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// appendLine adds one message. If key is nil, the header x-kafka-key provides it. A nil body is null.
func (e *encoder) appendLine(offset uint64, key, route, props, body []byte) {
	if e.inspect != nil {
		e.inspect(route, body)
		return
	}
	p, _ := message.ParseProperties(props) // validated on arrival; without them the line still has its body
	headers := slices.DeleteFunc(p.Headers, func(f message.Field) bool {
		value, isText := bytesOf(f.Value)
		isKey := isText && f.Name == convert.KafkaKeyHeader
		if isKey && key == nil {
			key = notNull([]byte(value))
		}
		return isKey
	})
	e.text = strconv.AppendUint(append(e.text, `{"offset":`...), offset, 10)
	e.text = append(append(append(e.text, `,"timestamp":"`...), e.timestamp...), '"')
	e.appendBytes("key", key)
	e.nested = appendValue(e.nested[:0], headers)
	e.text = message.AppendJSONString(append(e.text, `,"headers":`...), string(e.nested))
	e.nested = appendProperties(e.nested[:0], route, &p)
	e.text = message.AppendJSONString(append(e.text, `,"properties":`...), string(e.nested))
	if text, ok := convert.ValueText(p.Type, body); ok {
		e.appendFields("body", notNull(text), body) // only the sections have the value's type and the footer
	} else {
		e.appendBytes("body", body)
	}
	if e.text = append(e.text, "}\n"...); len(e.text) >= pieceBytes {
		e.flush()
	}
}

// appendBytes adds the fields name and name_base64. The first has the value if it is UTF-8, and otherwise
// the second has it. Both are null if value is nil.
func (e *encoder) appendBytes(name string, value []byte) {
	if utf8.Valid(value) {
		e.appendFields(name, value, nil)
	} else {
		e.appendFields(name, nil, value)
	}
}

// appendFields adds text as the field name, and data as name_base64.
func (e *encoder) appendFields(name string, text, data []byte) {
	e.text = append(append(append(e.text, `,"`...), name...), `":`...)
	e.appendString(text, appendText)
	e.text = append(append(append(e.text, `,"`...), name...), `_base64":`...)
	e.appendString(data, appendBase64)
}

// appendString adds value, or null if it is nil. encode consumes one piece, and returns the rest.
func (e *encoder) appendString(value []byte, encode func(dst, value []byte) (out, rest []byte)) {
	if value == nil {
		e.text = append(e.text, "null"...)
		return
	}
	for e.text = append(e.text, '"'); len(value) > 0; {
		if e.text, value = encode(e.text, value); len(e.text) >= pieceBytes {
			e.flush()
		}
	}
	e.text = append(e.text, '"')
}

func appendText(dst, value []byte) (out, rest []byte) {
	n := min(len(value), pieceBytes)
	for n < len(value) && !utf8.RuneStart(value[n]) {
		n--
	}
	out = message.AppendJSONString(dst, string(value[:n]))
	return append(out[:len(dst)], out[len(dst)+1:len(out)-1]...), value[n:] // without the quotes
}

func appendBase64(dst, value []byte) (out, rest []byte) {
	n := min(len(value), pieceBytes)
	return base64.StdEncoding.AppendEncode(dst, value[:n]), value[n:]
}

// bytesOf returns the contents of a string or a byte array.
func bytesOf(v any) (string, bool) {
	if b, ok := v.([]byte); ok {
		return string(b), true
	}
	s, ok := v.(string)
	return s, ok
}

// appendValue is message.AppendJSON, except that it keeps bytes that are not UTF-8, as {"base64":"..."}.
func appendValue(dst []byte, v any) []byte {
	switch v := v.(type) {
	case message.Table:
		dst = append(dst, '{')
		for i, f := range v {
			dst = appendValue(append(message.AppendJSONString(appendComma(dst, i), f.Name), ':'), f.Value)
		}
		return append(dst, '}')
	case message.Array:
		dst = append(dst, '[')
		for i, element := range v {
			dst = appendValue(appendComma(dst, i), element)
		}
		return append(dst, ']')
	}
	if text, ok := bytesOf(v); ok && !utf8.ValidString(text) {
		return append(base64.StdEncoding.AppendEncode(append(dst, `{"base64":"`...), []byte(text)), `"}`...)
	}
	return message.AppendJSON(dst, v)
}

func appendComma(dst []byte, index int) []byte {
	if index > 0 {
		return append(dst, ',')
	}
	return dst
}

// appendProperties appends the route and the properties that are present, by their names in the HTTP API.
func appendProperties(dst, route []byte, p *message.Properties) []byte {
	exchange, routingKey := message.SplitRoute(route)
	dst = appendValue(append(dst, `{"exchange":`...), exchange)
	dst = appendValue(append(dst, `,"routing_key":`...), routingKey)
	for _, property := range [...]struct {
		flag  uint16
		name  string
		value any
	}{
		{message.FlagContentType, "content_type", p.ContentType},
		{message.FlagContentEncoding, "content_encoding", p.ContentEncoding},
		{message.FlagDeliveryMode, "delivery_mode", p.DeliveryMode},
		{message.FlagPriority, "priority", p.Priority},
		{message.FlagCorrelationID, "correlation_id", p.CorrelationID},
		{message.FlagReplyTo, "reply_to", p.ReplyTo},
		{message.FlagExpiration, "expiration", p.Expiration},
		{message.FlagMessageID, "message_id", p.MessageID},
		{message.FlagTimestamp, "timestamp", p.Timestamp},
		{message.FlagType, "type", p.Type},
		{message.FlagUserID, "user_id", p.UserID},
		{message.FlagAppID, "app_id", p.AppID},
		{message.FlagClusterID, "cluster_id", p.ClusterID},
	} {
		if p.Has(property.flag) {
			dst = appendValue(append(append(append(dst, `,"`...), property.name...), `":`...), property.value)
		}
	}
	return append(dst, '}')
}
