package wire

import (
	"bytes"
	"io"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

func BenchmarkParsePublish(b *testing.B) {
	payload := payload(&BasicPublish{Exchange: "exchange", RoutingKey: "routing.key"})
	for b.Loop() {
		if _, err := ParsePublish(payload); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkParseAck(b *testing.B) {
	payload := payload(&BasicAck{DeliveryTag: 1})
	for b.Loop() {
		if _, _, err := ParseAck(payload); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkAppendDeliver(b *testing.B) {
	route, dst := message.AppendRoute(nil, "exchange", "routing.key"), make([]byte, 0, 256)
	for b.Loop() {
		dst = AppendDeliver(dst[:0], 1, "consumer", 7, false, route)
	}
}

func BenchmarkAppendAck(b *testing.B) {
	dst := make([]byte, 0, 64)
	for b.Loop() {
		dst = AppendAck(dst[:0], 1, 7, true)
	}
}

// BenchmarkReaderMessage reads the three frames of a published 128-byte message.
func BenchmarkReaderMessage(b *testing.B) {
	msg := AppendMethod(nil, 1, &BasicPublish{RoutingKey: "queue"})
	msg = AppendHeader(msg, 1, 128, []byte("\x10\x00\x02"))
	msg = AppendBody(msg, 1, pattern(128), 0)
	stream := bytes.Repeat(msg, 1000)
	src := bytes.NewReader(stream)
	r := NewReader(io.Reader(src))
	b.SetBytes(int64(len(msg)))
	for b.Loop() {
		if src.Len() == 0 && !r.Buffered() {
			src.Reset(stream)
		}
		for range 3 {
			if _, _, err := readFrame(r, false); err != nil {
				b.Fatal(err)
			}
		}
	}
}
