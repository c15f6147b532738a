package queue

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/message/convert"
	"github.com/leveretmq/leveret/stream"
	"github.com/leveretmq/leveret/stream/entries"
	"github.com/leveretmq/leveret/stream/records"
)

// MessageContent returns the contents of a stream.FormatMessage batch. They alias b.Data.
func MessageContent(b *stream.Batch) Content { return parseContent(b.Data) }

// streamPage holds messages of a stream as AMQP 0-9-1 messages.
type streamPage struct {
	messages []pageMessage
	end      uint64 // the offset after the last message that was examined
	// buf holds the stream.Page as it was read, followed by the payloads of converted messages.
	buf     []byte
	scratch []byte
}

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
	p.messages, p.end = p.messages[:0], offset
	in, err := store.Read(offset, &p.buf)
	if err != nil || in.Empty() {
		return err
	}
	raw := p.buf
	for b := range in.Batches() {
		switch b.Format {
		case stream.FormatMessage:
			if filter == nil || filter.matches(MessageContent(b).Props) {
				from := indexIn(raw, b.Data)
				p.messages = append(p.messages, pageMessage{b.Offset, b.Time, from, from + len(b.Data)})
			}
		case stream.FormatEntries:
			if !p.convertBatch(b, name, offset, filter, len(raw)+maxConvertedBytes) {
				return nil
			}
		case stream.FormatKafka:
			if (filter == nil || filter.matchesHash(stream.NoFilter)) &&
				!p.convertRecords(b, name, offset, len(raw)+maxConvertedBytes) {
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
// p.buf has reached limit.
func (p *streamPage) convertBatch(b *stream.Batch, name string, offset uint64, filter *streamFilter, limit int) bool {
	next := b.Offset
	for i, data := 0, b.Data; ; i++ {
		e, size, ok := entries.Cut(data)
		if !ok {
			return true
		}
		if len(p.buf) >= limit {
			p.end = next
			return false
		}
		at, end := next, next+uint64(e.Count)
		if data, next = data[size:], end; end <= offset || filter != nil && !filter.matchesHash(b.Filter(i)) {
			continue
		}
		// The entry was checked when it arrived, and the chunk's checksum has protected it since.
		_ = e.Messages(func(encoded []byte) {
			if len(p.buf) >= limit+maxSubBatchPageBytes {
				return
			}
			if at >= offset && at < end {
				p.addConverted(at, b.Time, encoded, name)
			}
			at++
		})
		if len(p.buf) >= limit+maxSubBatchPageBytes {
			p.end = at
			return false
		}
	}
}

// convertRecords is convertBatch for a Kafka batch.
func (p *streamPage) convertRecords(b *stream.Batch, name string, offset uint64, limit int) bool {
	if len(p.buf) >= limit {
		p.end = b.Offset
		return false
	}
	complete := true
	// The batch was validated when it arrived, and the chunk's checksum has protected it since.
	_ = records.Batch(b.Data).Records(func(r records.Record) bool {
		at := b.Offset + uint64(r.OffsetDelta)
		if len(p.buf) >= limit+maxSubBatchPageBytes {
			p.end, complete = at, false
		} else if at >= offset {
			var route, props, body []byte
			p.scratch, route, props, body = convert.AppendKafkaAsAMQP091(p.scratch[:0], &r, name)
			p.add(at, b.Time, route, props, body)
		}
		return complete
	})
	return complete
}

// addConverted adds an AMQP 1.0 message.
func (p *streamPage) addConverted(offset uint64, ms int64, encoded []byte, name string) {
	var route, props, body []byte
	p.scratch, route, props, body = convert.AppendAMQP091(p.scratch[:0], encoded, name)
	p.add(offset, ms, route, props, body)
}

func (p *streamPage) add(offset uint64, ms int64, route, props, body []byte) {
	from := len(p.buf)
	p.buf = binary.LittleEndian.AppendUint32(append(p.buf, route...), uint32(len(props)))
	p.buf = append(append(p.buf, props...), body...)
	p.messages = append(p.messages, pageMessage{offset, ms, from, len(p.buf)})
}
