package convert

import (
	"bytes"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

type sample struct {
	name    string
	encoded []byte
}

// samples returns messages with a body of 128 bytes, as publishers commonly send them.
func samples() []sample {
	header := section(amqp10.SectionHeader, list(1, amqp10.AppendBool(nil, true)))
	data := section(amqp10.SectionData, amqp10.AppendBinary(nil, make([]byte, 128)))
	properties := section(amqp10.SectionProperties, list(7, slices.Concat(str("4d1f6c0e-order-1234"),
		bytes.Repeat(amqp10.AppendNull(nil), 5), amqp10.AppendSymbol(nil, "application/json"))))
	headers := application(str("tenant"), str("acme"), str("attempt"), amqp10.AppendInt(nil, 1))
	return []sample{
		{"data", data},
		{"durable", slices.Concat(header, data)},
		{"properties", slices.Concat(header, properties, data)},
		{"every section", slices.Concat(header, annotated("x-opt-trace", str("abc")), properties, headers, data)},
	}
}

// BenchmarkAppendEnvelope includes the parsing, which a publication needs too.
func BenchmarkAppendEnvelope(b *testing.B) {
	buf := make([]byte, 0, 4096)
	for _, s := range samples() {
		b.Run(s.name, func(b *testing.B) {
			for b.Loop() {
				var m amqp10.Message
				if err := m.Parse(s.encoded); err != nil {
					b.Fatal(err)
				}
				if _, _, _, _, err := AppendEnvelope(buf, s.encoded, &m); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func BenchmarkAppendDelivery(b *testing.B) {
	buf := make([]byte, 0, 4096)
	run := func(name string, s Stored) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				AppendDelivery(buf, &s)
			}
		})
	}
	for _, sample := range samples() {
		s := mustPublish(b, sample.encoded)
		run(sample.name, s)
		run(sample.name+" from AMQP 0-9-1", Stored{Route: s.Route, Props: s.Props, Body: s.Body})
		s.Props = edit(b, s.Props, func(p *message.Properties) { setHeader(p, offsetHeader, int64(1000)) })
		run(sample.name+" from a stream", s)
	}
}
