package queue

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"testing"

	"github.com/leveretmq/leveret/internal/stream"
)

// A consumer keeps its page until it has received every message, so a page must not grow to the size
// of a sub-batch.
//
//tier:slow
func TestLargeSubBatchSpansPages(t *testing.T) {
	const count, size = 80, maxSubBatchPageBytes / 32
	var messages []byte
	for i := range count {
		messages = append(binary.BigEndian.AppendUint32(messages, size), byte(i)) // not AMQP 1.0
		messages = append(messages, make([]byte, size-1)...)
	}
	var data bytes.Buffer
	w := gzip.NewWriter(&data)
	_, err := w.Write(messages)
	equal(t, []any{err, w.Close()}, "[<nil> <nil>]")
	entry := binary.BigEndian.AppendUint32([]byte{0x90, 0, count}, uint32(len(messages)))
	entry = append(binary.BigEndian.AppendUint32(entry, uint32(data.Len())), data.Bytes()...)
	f := newFilesFixture(t)
	s := f.connect()
	s.Append(&stream.Append{Batch: stream.Batch{Format: stream.FormatEntries, Count: count + 1, Entries: 2,
		Data: append(entry, 0, 0, 0, 1, count)}}, func(err error) { equal(t, err, nil) })

	var page streamPage
	for next := uint64(0); next <= count; {
		if err := page.read(f.q.stream.store, "q", next, nil); err != nil || len(page.messages) == 0 {
			t.Fatalf("no messages at offset %d: %v", next, err)
		}
		if limit := len(entry) + maxConvertedBytes + maxSubBatchPageBytes + 2*size; len(page.buf) > limit {
			t.Errorf("the page at offset %d has %d bytes, want at most %d", next, len(page.buf), limit)
		}
		for i, m := range page.messages {
			equal(t, []any{m.offset, page.content(i).Body[0]}, []any{next, next})
			next++
		}
		equal(t, page.end, next)
	}
}
