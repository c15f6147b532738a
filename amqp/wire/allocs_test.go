//go:build !race

package wire

import (
	"bytes"
	"io"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// The per-message paths do not allocate. The race detector does, hence the build tag.
func TestHotPathsDoNotAllocate(t *testing.T) {
	pub := payload(&BasicPublish{Exchange: "exchange", RoutingKey: "routing.key"})
	ack := payload(&BasicAck{DeliveryTag: 1})
	props := []byte("\x10\x00\x02")
	route, body := message.AppendRoute(nil, "exchange", "routing.key"), pattern(10000)
	dst := make([]byte, 0, 1<<16)
	m := &BasicAck{DeliveryTag: 1}
	for _, c := range []struct {
		name string
		do   func()
	}{
		{"ParsePublish", func() { _, _ = ParsePublish(pub) }},
		{"ParseAck", func() { _, _, _ = ParseAck(ack) }},
		{"AppendDeliver", func() { dst = AppendDeliver(dst[:0], 1, "consumer", 2, true, route) }},
		{"AppendAck", func() { dst = AppendAck(dst[:0], 1, 2, true) }},
		{"AppendNack", func() { dst = AppendNack(dst[:0], 1, 2, true) }},
		{"AppendHeader", func() { dst = AppendHeader(dst[:0], 1, 2, props) }},
		{"AppendBody", func() { dst = AppendBody(dst[:0], 1, body, 4096) }},
		{"AppendMethod", func() { dst = AppendMethod(dst[:0], 1, m) }},
	} {
		if n := testing.AllocsPerRun(200, c.do); n != 0 {
			t.Errorf("%s allocates %v times", c.name, n)
		}
	}
}

// repeatingReader returns the same data in an endless loop.
type repeatingReader struct {
	data []byte
	at   int
}

func (e *repeatingReader) Read(p []byte) (int, error) {
	n := copy(p, e.data[e.at:])
	e.at = (e.at + n) % len(e.data)
	return n, nil
}

func (e *repeatingReader) Wait() error { return nil }

func TestReaderDoesNotAllocate(t *testing.T) {
	data := bytes.Repeat(frame(FrameMethod, 1, pattern(100)), 1000)
	for _, from := range []io.Reader{&repeatingReader{data: data}, struct{ io.Reader }{&repeatingReader{data: data}}} {
		r := NewReader(from)
		read := func() {
			if _, _, err := readFrame(r, false); err != nil {
				t.Fatal(err)
			}
		}
		read()
		if n := testing.AllocsPerRun(5000, read); n != 0 {
			t.Errorf("%v allocations per frame", n)
		}
	}
}
