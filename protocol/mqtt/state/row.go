package state

import (
	"encoding/binary"

	"github.com/leveretmq/leveret/message"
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
	b = append(binary.AppendUvarint(b, uint64(len(h.key))), h.key...)
	b = append(binary.AppendUvarint(b, uint64(len(h.topic))), h.topic...)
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
	b := row.Props
	if len(b) == 0 || rowType(b[0]) < rowRetained || rowType(b[0]) > rowRecord {
		return h, c, false
	}
	h.kind, b = rowType(b[0]), b[1:]
	for _, number := range [...]*int64{&h.deadline, &h.stamp} {
		n, size := binary.Varint(b)
		if size <= 0 {
			return h, c, false
		}
		*number, b = n, b[size:]
	}
	for _, text := range [...]*[]byte{&h.key, &h.topic} {
		n, size := binary.Uvarint(b)
		if size <= 0 || n > uint64(len(b)-size) {
			return h, c, false
		}
		*text, b = b[size:size+int(n)], b[size+int(n):]
	}
	row.Props = b
	return h, row, true
}
