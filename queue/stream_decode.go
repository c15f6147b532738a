package queue

import (
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// MessageContent returns the contents of a stream.FormatMessage batch. They alias b.Data.
func MessageContent(b *stream.Batch) Content { return parseContent(b.Data) }

// streamPage holds messages of a stream as AMQP 0-9-1 messages.
type streamPage struct {
	messages []pageMessage
	end      uint64 // the offset after the last message that was examined
	// buf holds the stream.Page as it was read, followed by the payloads of converted messages.
	buf     []byte
	rawLen  int // the length of the stream.Page in buf
	scratch []byte
	native  bool // converted messages get an envelope; see ConsumerOptions.Native

	// These fields serve filter expressions.
	now      int64  // the value of UTC()
	encoded  []byte // the message that is being evaluated
	filtered int    // see work
}

// work measures in bytes what reading the page has cost so far. Filter expressions add to it even if
// nothing matches, so that they cannot occupy the goroutines that page in for all queues.
func (p *streamPage) work() int { return len(p.buf) + p.filtered }

// pageMessage is a message whose payload is streamPage.buf[from:to].
type pageMessage struct {
	offset   uint64
	time     int64
	from, to int
}

// content returns the contents of message i.
func (p *streamPage) content(i int) Content {
	return parseContent(p.buf[p.messages[i].from:p.messages[i].to])
}

// maxConvertedBytes ends a page after the entry with which its converted messages reach this size.
// Compressed entries could otherwise expand one page to gigabytes.
const maxConvertedBytes = 512 << 10

// maxSubBatchPageBytes is how far a sub-batch or a Kafka batch may extend a page beyond
// maxConvertedBytes. It is large because the next page decompresses the batch again.
const maxSubBatchPageBytes = 8 << 20

// read fills p with the next messages of a stream from offset on that pass filter, which may be nil.
// It blocks on disk I/O, and must be called without the queue's mutex.
func (p *streamPage) read(store *stream.Store, name string, offset uint64, filter *streamFilter) error {
	p.messages, p.end, p.filtered = p.messages[:0], offset, 0
	in, err := store.Read(offset, &p.buf)
	if err != nil || in.Empty() {
		return err
	}
	raw := p.buf
	p.rawLen = len(raw)
	for b := range in.Batches() {
		switch b.Format {
		case stream.FormatMessage:
			if p.filtered >= maxConvertedBytes {
				p.end = b.Offset
				return nil
			}
			if filter == nil || p.admitsMessage(filter, b) {
				from := indexIn(raw, b.Data)
				p.messages = append(p.messages, pageMessage{b.Offset, b.Time, from, from + len(b.Data)})
			}
		case stream.FormatEntries:
			if !p.convertBatch(b, name, offset, filter, len(raw)+maxConvertedBytes) {
				return nil
			}
		case stream.FormatKafka:
			if (filter == nil || filter.matchesHash(stream.NoFilter)) &&
				!p.convertRecords(b, name, offset, filter, len(raw)+maxConvertedBytes) {
				return nil
			}
		}
	}
	p.end = in.End
	return nil
}

// indexIn returns where part starts in whole, of which it is a slice with unlimited capacity.
func indexIn(whole, part []byte) int { return cap(whole) - cap(part) }

// convertBatch adds the messages of b from offset on. It returns false if it stopped at p.end because
// p.work has reached limit.
func (p *streamPage) convertBatch(b *stream.Batch, name string, offset uint64, filter *streamFilter, limit int) bool {
	next := b.Offset
	for i, data := 0, b.Data; ; i++ {
		e, size, ok := entries.Cut(data)
		if !ok {
			return true
		}
		if p.work() >= limit {
			p.end = next
			return false
		}
		at, end := next, next+uint64(e.Count)
		if data, next = data[size:], end; end <= offset || filter != nil && !filter.matchesHash(b.Filter(i)) {
			continue
		}
		// The entry was checked when it arrived, and the chunk's checksum has protected it since.
		_ = e.Messages(func(encoded []byte) {
			if p.work() >= limit+maxSubBatchPageBytes {
				return
			}
			if at >= offset && at < end && p.admitsEncoded(filter, encoded) {
				p.addConverted(at, b.Time, encoded, name)
			}
			at++
		})
		if p.work() >= limit+maxSubBatchPageBytes {
			p.end = at
			return false
		}
	}
}

// convertRecords is convertBatch for a Kafka batch.
func (p *streamPage) convertRecords(b *stream.Batch, name string, offset uint64, filter *streamFilter, limit int) bool {
	if p.work() >= limit {
		p.end = b.Offset
		return false
	}
	complete := true
	// The batch was validated when it arrived, and the chunk's checksum has protected it since.
	_ = records.Batch(b.Data).Records(func(r records.Record) bool {
		at := b.Offset + uint64(r.OffsetDelta)
		if p.work() >= limit+maxSubBatchPageBytes {
			p.end, complete = at, false
		} else if at >= offset {
			var c Content
			p.scratch, c.Route, c.Props, c.Body = convert.AppendKafkaAsAMQP091(p.scratch[:0], &r, name)
			if p.admitsRecord(filter, &c) {
				p.add(at, b.Time, &c)
			}
		}
		return complete
	})
	return complete
}

// addConverted adds an AMQP 1.0 message.
func (p *streamPage) addConverted(offset uint64, ms int64, encoded []byte, name string) {
	var c Content
	if p.native {
		p.scratch, c.Route, c.Props, c.Native, c.Body = convert.AppendStreamEnvelope(p.scratch[:0], encoded, name)
	} else {
		p.scratch, c.Route, c.Props, c.Body = convert.AppendAMQP091(p.scratch[:0], encoded, name)
	}
	p.add(offset, ms, &c)
}

func (p *streamPage) add(offset uint64, ms int64, c *Content) {
	from := len(p.buf)
	p.buf = append(c.appendHead(p.buf), c.Body...)
	p.messages = append(p.messages, pageMessage{offset, ms, from, len(p.buf)})
}
