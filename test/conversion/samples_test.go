package conversion_test

import (
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

const (
	body = "bo\x00dy\xff"
	urn  = "urn:uuid:550e8400-e29b-41d4-a716-446655440000"
	past = 1_500_000_000
)

func long(size int) string { return strings.Repeat("v", size) }

func samples() []sample {
	return slices.Concat(amqp091Samples(), amqp10Samples(), mqttSamples(), []sample{
		{"stomp-plain", publishSTOMP("text"), throughExchange},
		{"stomp-full", publishSTOMP(body, "content-length:6", "persistent:true", "content-type:text/plain",
			"content-encoding:gzip", "priority:3", "correlation-id:c", "reply-to:/queue/replies", "expiration:3600000",
			"amqp-message-id:m", "timestamp:1500000000", "type:t", "user-id:guest", "app-id:a", `k:a\cb`, "x-k:v",
			"x-reply-to-topic:r.s"), throughExchange},
		{"kafka-plain", publishKafka(kgo.Record{Value: []byte(body), Timestamp: time.Unix(past, 0)}), throughStream},
		{"kafka-full", publishKafka(kgo.Record{Key: []byte("key"), Value: []byte(body), Timestamp: time.Unix(past, 0),
			Headers: []kgo.RecordHeader{{Key: "k", Value: []byte("v")}, {Key: "binary", Value: []byte{0xff}},
				{Key: "x-k", Value: []byte("v")}}}), throughStream},
	})
}

func amqp091Samples() []sample {
	withHeaders := func(headers amqp.Table) func(*run) {
		return publishAMQP091(amqp.Publishing{Headers: headers, Body: []byte(body)})
	}
	return []sample{
		{"amqp091-plain", withHeaders(nil), throughExchange},
		{"amqp091-full", publishAMQP091(amqp.Publishing{ContentType: "text/plain", ContentEncoding: "gzip",
			DeliveryMode: 2, Priority: 3, CorrelationId: "c", ReplyTo: "replies", Expiration: "3600000", MessageId: "m",
			Timestamp: time.Unix(past, 0), Type: "t", UserId: "guest", AppId: "a", Body: []byte(body),
			Headers: amqp.Table{"k": "v", "x-k": "v", "x-reply-to-topic": "r.s", "x-correlation-id": "other"}}),
			throughExchange},
		{"amqp091-values", withHeaders(amqp.Table{"bool": true, "byte": int8(-1), "short": int16(-2), "int": int32(-3),
			"long": int64(-4), "float": float32(0.1), "double": 1.5, "time": time.Unix(past, 0), "void": nil,
			"bytes": []byte("b"), "array": []any{"a"}, "table": amqp.Table{"k": "v"}, "not-text": "\xff", "text": "é",
			"x-correlation-id": "\xff"}), throughExchange},
		{"amqp091-decimal", withHeaders(amqp.Table{"k": amqp.Decimal{Scale: 2, Value: 256}}), throughExchange},
		{"amqp091-dead", publishAMQP091(amqp.Publishing{DeliveryMode: 2, Headers: amqp.Table{"k": "v"},
			Body: []byte(body)}), throughDeadLetter},
	}
}

func mqttSamples() []sample {
	text, user := mqtttest.Text, mqtttest.User
	v5 := func(properties ...mqtttest.Property) func(*run) {
		return publishMQTT(mqtttest.V5, mqtttest.Packet{QoS: 1, Properties: properties, Payload: body})
	}
	expiry := mqtttest.Int(mqtttest.MessageExpiry, 3600)
	return []sample{
		{"mqtt311-transient", publishMQTT(mqtttest.V311, mqtttest.Packet{Payload: body}), throughExchange},
		{"mqtt311-retained", publishMQTT(mqtttest.V311, mqtttest.Packet{QoS: 1, Retain: true, Payload: body}),
			throughExchange},
		{"mqtt5-empty", publishMQTT(mqtttest.V5, mqtttest.Packet{}), throughExchange},
		{"mqtt5-full", v5(user("k", "first"), mqtttest.Int(mqtttest.PayloadFormat, 0), expiry, user("x-k", "first"),
			text(mqtttest.ContentType, "text/plain"), user("a", ""), text(mqtttest.ResponseTopic, "r/s t"),
			text(mqtttest.CorrelationData, "c"), user("k", "second"), user("x-k", "second")), throughExchange},
		{"mqtt5-uuid", v5(text(mqtttest.CorrelationData, urn)), throughExchange},
		{"mqtt5-unusual", v5(text(mqtttest.ContentType, "é"), text(mqtttest.CorrelationData, "\xff\x00"),
			user("x-correlation-id", "user"), user("x-é", "v"), user("é", "v"), user(long(256), "v"),
			user("x-"+long(256), "v"), user("long", long(5000)), user("x-long", long(5000))), throughExchange},
		{"mqtt5-reserved", v5(user("CC", "v"), user("BCC", "v"), user("x-exchange", "v")), throughExchange},
		{"mqtt5-dead", v5(expiry, user("k", "first"), user("k", "second")), throughDeadLetter},
	}
}

func str(s string) []byte    { return amqp10.AppendString(nil, s) }
func symbol(s string) []byte { return amqp10.AppendSymbol(nil, s) }

// section encodes a list or a map as the section with the descriptor. A nil element is null.
func section(descriptor uint64, elements ...[]byte) []byte {
	b, start := amqp10.Begin(amqp10.AppendDescriptor(nil, descriptor))
	for _, e := range elements {
		if b = append(b, e...); e == nil {
			b = amqp10.AppendNull(b)
		}
	}
	if descriptor == amqp10.SectionHeader || descriptor == amqp10.SectionProperties {
		return amqp10.EndList(b, start, len(elements))
	}
	return amqp10.EndMap(b, start, len(elements)/2)
}

func amqp10Samples() []sample {
	data := amqp10.AppendBinary(amqp10.AppendDescriptor(nil, amqp10.SectionData), body)
	uuid, created := amqp10.AppendUUID(nil, [16]byte{0: 0x55, 15: 1}), amqp10.AppendTimestamp(nil, 1000*past+500)
	withProperties := func(replyTo, correlationID []byte) []byte {
		return section(amqp10.SectionProperties, nil, nil, nil, nil, replyTo, correlationID)
	}
	full := slices.Concat(
		section(amqp10.SectionHeader, amqp10.AppendBool(nil, true), amqp10.AppendUbyte(nil, 3),
			amqp10.AppendUint(nil, 3600000)),
		section(amqp10.SectionMessageAnnotations, symbol("x-k"), str("v")),
		section(amqp10.SectionProperties, str("m"), amqp10.AppendBinary(nil, "guest"), nil, str("subject"),
			str("/exchanges/amq.topic/r.s%20t"), str("c"), symbol("text/plain"), symbol("gzip"), nil, created,
			str("g")),
		section(amqp10.SectionApplicationProperties, str("k"), str("v"), str("a"), str("")), data)
	values := slices.Concat(withProperties(str("/queues/replies"), uuid),
		section(amqp10.SectionApplicationProperties, str("bool"), amqp10.AppendBool(nil, true),
			str("ubyte"), amqp10.AppendUbyte(nil, 1), str("int"), amqp10.AppendInt(nil, -3),
			str("ulong"), amqp10.AppendUlong(nil, 4), str("float"), amqp10.AppendFloat(nil, 0.1),
			str("double"), amqp10.AppendDouble(nil, 1.5), str("time"), created, str("null"), nil,
			str("symbol"), symbol("s"), str("binary"), amqp10.AppendBinary(nil, "b")), data, data)
	value := slices.Concat(withProperties(str("/exchanges/amq.direct/r"), amqp10.AppendUlong(nil, 7)),
		amqp10.AppendString(amqp10.AppendDescriptor(nil, amqp10.SectionValue), "text"))
	return []sample{
		{"amqp10-plain", publishAMQP10(data), throughExchange},
		{"amqp10-full", publishAMQP10(full), throughExchange},
		{"amqp10-values", publishAMQP10(values), throughExchange},
		{"amqp10-value", publishAMQP10(value), throughExchange},
		{"amqp10-binary", publishAMQP10(append(withProperties(nil, amqp10.AppendBinary(nil, "\xff")), data...)),
			throughExchange},
		{"amqp10-uuid", publishAMQP10(append(section(amqp10.SectionApplicationProperties, str("k"), uuid), data...)),
			throughExchange},
		{"stream-plain", publishStream(data), throughStream},
		{"stream-full", publishStream(full), throughStream},
	}
}
