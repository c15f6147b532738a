package bench

import (
	"fmt"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// batchBytes is the maximum size of a write, unless a single message is larger.
const batchBytes = 64 << 10

// maxTemplateBytes is the maximum size of a template.
const maxTemplateBytes = 64 << 20

// A template holds the encoded frames of many publishes. To publish, the producer updates the
// stamps in a part of the template and writes that part, so it encodes no frames under load. The
// routing keys are used round-robin.
type template struct {
	buf   []byte
	slots []slot
	pos   int      // the slot that is published next
	batch int      // the maximum number of slots in one write
	seqs  []uint64 // the number of messages published in each stream
}

// A slot is one publish in buf. It starts where the previous slot ends.
type slot struct {
	end    int
	stamp  int // offset of the stamp, or -1 if the body is too small for one
	stream int
}

// newTemplate encodes publishes for the routing keys with the given indexes in the plan. Each key
// gets the same number of slots.
func newTemplate(l *loadOptions, p *plan, producer int, keys []int, frameMax uint32) (*template, error) {
	t := &template{seqs: make([]uint64, len(keys))}
	body := make([]byte, l.Size)
	for i := range body {
		body[i] = byte('a' + i%26)
	}
	widest := 0
	for i := 0; i < len(keys) || i%len(keys) != 0 || len(t.buf)+widest*len(keys) <= batchBytes; i++ {
		stream := i % len(keys)
		if l.Size >= stampSize {
			stamp{run: p.run, producer: uint16(producer), stream: uint16(stream)}.put(body)
		}
		start := len(t.buf)
		t.buf = wire.AppendMethod(t.buf, 1,
			&wire.BasicPublish{Exchange: p.exchange, RoutingKey: p.keys[keys[stream]], Mandatory: l.Mandatory})
		t.buf = wire.AppendHeader(t.buf, 1, uint64(l.Size), l.properties(stream))
		s := slot{stream: stream, stamp: -1}
		if l.Size >= stampSize {
			s.stamp = len(t.buf) + frameHeaderBytes
		}
		t.buf = wire.AppendBody(t.buf, 1, body, frameMax)
		s.end = len(t.buf)
		t.slots = append(t.slots, s)
		widest = max(widest, s.end-start)
		if len(t.buf) > maxTemplateBytes {
			return nil, fmt.Errorf("%d routing keys with bodies of %d bytes need more than %d MiB; reduce --routing-keys or --size", len(keys), l.Size, maxTemplateBytes>>20)
		}
	}
	t.batch = max(batchBytes/widest, 1)
	return t, nil
}

// nextBatch stamps up to n publishes, and returns their frames and their number. It returns fewer
// than n at the end of the template, or if the write would be too large. The frames are valid until
// the next call.
func (t *template) nextBatch(n int, now int64) (data []byte, count int) {
	first := t.pos
	count = min(n, t.batch, len(t.slots)-first)
	start := 0
	if first > 0 {
		start = t.slots[first-1].end
	}
	for i := first; i < first+count; i++ {
		s := &t.slots[i]
		if s.stamp >= 0 {
			putStamp(t.buf[s.stamp:], t.seqs[s.stream], now)
		}
		t.seqs[s.stream]++
	}
	t.pos = (first + count) % len(t.slots)
	return t.buf[start:t.slots[first+count-1].end], count
}

// properties returns the encoded properties of the messages of a stream.
func (l *loadOptions) properties(stream int) []byte {
	var flags uint16
	var values []byte
	if l.Persistent {
		flags, values = message.FlagDeliveryMode, append(values, 2)
	}
	if l.Priorities > 0 {
		flags, values = flags|message.FlagPriority, append(values, uint8(stream%l.Priorities))
	}
	return append([]byte{byte(flags >> 8), byte(flags)}, values...)
}
