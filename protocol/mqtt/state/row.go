package state

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// rowType is the first byte of a row's properties. See docs/internals/storage-format.md.
type rowType byte

const (
	rowRetained rowType = iota + 1
	rowDeletion
	rowWill
	rowRetainedWill
	rowRecord // the head or an item of a session record, as the body
)

// header is what a row stores before the properties of its message.
type header struct {
	kind     rowType
	deadline int64 // when the message expires or the will is due, in Unix milliseconds; 0 means never
	// stamp identifies a will, and is when it was stored, in Unix nanoseconds. For a retained message, it is a Fence.
	stamp int64
	key   []byte // the topic of a retained message, the client ID of a will, or see keySeparator
	topic []byte // of a will
}

// wrap returns the row for a message. It owns its memory.
func (h *header) wrap(c queue.Content) queue.Content {
	if len(c.Route) == 0 {
		c.Route = message.AppendRoute(nil, "", "")
	}
	b := make([]byte, 0, 1+4*binary.MaxVarintLen64+len(h.key)+len(h.topic)+c.Size())
	b = binary.AppendVarint(binary.AppendVarint(append(b, byte(h.kind)), h.deadline), h.stamp)
	b = codec.AppendBytes(codec.AppendBytes(b, h.key), h.topic)
	start := 0
	add := func(part []byte) (added []byte) {
		b = append(b, part...)
		added, start = b[start:len(b):len(b)], len(b)
		return added
	}
	return queue.Content{Props: add(c.Props), Route: add(c.Route), Native: add(c.Native), Body: add(c.Body)}
}

// unwrap reverses wrap. The results alias the row. It returns false if the row is corrupt.
func unwrap(row queue.Content) (h header, c queue.Content, ok bool) {
	r := codec.NewReader(row.Props)
	h = header{kind: rowType(r.Byte()), deadline: r.Varint(), stamp: r.Varint(), key: r.Bytes(), topic: r.Bytes()}
	if r.Failed() || h.kind < rowRetained || h.kind > rowRecord {
		return header{}, c, false
	}
	row.Props = r.Rest()
	return h, row, true
}
