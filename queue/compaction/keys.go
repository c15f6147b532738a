package compaction

import (
	"hash/maphash"

	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/stream/records"
	"github.com/leveretmq/leveret/queue"
)

// A keyMap grows fourfold from minSlots to maxSlots, which take 48 MiB, and uses three quarters of its slots.
const (
	minSlots = 1 << 9
	maxSlots = 1 << 21
)

// keyMap holds the last offset of each key. It identifies a key by 128 bits of randomly seeded hashes.
type keyMap struct {
	seeds       [2]maphash.Seed
	slots       []slot // open addressing; the length is a power of two
	used, limit int
}

type slot struct {
	hash [2]uint64
	end  uint64 // the offset plus 1, or 0 if the slot is free
}

func newKeyMap(limit int) keyMap {
	return keyMap{seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()},
		slots: make([]slot, min(minSlots, limit)), limit: limit}
}

func (m *keyMap) hash(key []byte) [2]uint64 {
	return [2]uint64{maphash.Bytes(m.seeds[0], key), maphash.Bytes(m.seeds[1], key)}
}

// find returns the slot that has the hash, or the free one that would get it.
func (m *keyMap) find(hash [2]uint64) *slot {
	for i, mask := hash[0], uint64(len(m.slots)-1); ; i++ {
		if s := &m.slots[i&mask]; s.end == 0 || s.hash == hash {
			return s
		}
	}
}

// put returns false if the key is new and the map is full.
func (m *keyMap) put(key []byte, offset uint64) bool {
	hash := m.hash(key)
	s := m.find(hash)
	if s.end == 0 {
		if m.used == len(m.slots)/4*3 {
			if len(m.slots) >= m.limit {
				return false
			}
			m.grow()
			s = m.find(hash)
		}
		m.used++
	}
	*s = slot{hash, offset + 1}
	return true
}

func (m *keyMap) grow() {
	old := m.slots
	m.slots = make([]slot, 4*len(old))
	for _, s := range old {
		if s.end != 0 {
			*m.find(s.hash) = s
		}
	}
}

// supersedes reports whether the key has a message after offset.
func (m *keyMap) supersedes(key []byte, offset uint64) bool {
	return m.find(m.hash(key)).end > offset+1
}

// eachMessage calls visit for the messages of b. Keys and tombstones are those that a Kafka consumer sees. key is
// nil for a message without an exact one. visit must not block.
func eachMessage(c *convert.ToKafka, b *stream.Batch, visit func(offset uint64, key []byte, isTombstone bool)) error {
	switch b.Format {
	case stream.FormatKafka:
		return records.Batch(b.Data).Records(func(r records.Record) bool {
			visit(b.Offset+uint64(r.OffsetDelta), r.Key, r.Value == nil)
			return true
		})
	case stream.FormatMessage:
		m := queue.MessageContent(b)
		r := c.FromAMQP091(m.Route, m.Props, m.Body, b.Time)
		visit(b.Offset, c.ExactKey(), r.Value == nil)
	case stream.FormatEntries:
		next, data := b.Offset, b.Data
		for e, size, ok := entries.Cut(data); ok; e, size, ok = entries.Cut(data) {
			if err := e.Messages(func(encoded []byte) {
				r := c.FromAMQP10(encoded, b.Time)
				visit(next, c.ExactKey(), r.Value == nil)
				next++
			}); err != nil {
				return err
			}
			data = data[size:]
		}
	}
	return nil
}
