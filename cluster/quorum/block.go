package quorum

import (
	"bytes"
	"encoding/binary"
	"math/bits"
)

// blockLen is the number of consecutive sequence numbers in a block.
const blockLen = 256

// block holds the records of blockLen consecutive sequence numbers, by slot. It is deleted when none
// of them is live.
//
// Every replica has a record for each message, and the leader's queue has an index entry too. The
// records of one block are similar, so storing them by column takes about 5 bytes each instead of 16.
type block struct {
	pos, size, flags packedColumn
	attrs            packedAttrs // the queue's attribute of each message
	// deliveredAt is the index of the entry that recorded the delivery, for the slots in isDelivered.
	deliveredAt         packedColumn
	isLive, isDelivered slotSet
	live                int // the number of slots in isLive
	// thin is nil, or the only slots for which the columns and attrs have a place; see thinOut.
	thin *slotSet
}

// maxThinSlots is the most live messages with which a block becomes thin.
const maxThinSlots = blockLen / 4

// place returns the place of slot k in the columns and attrs.
func (b *block) place(k int) int {
	if b.thin == nil {
		return k
	}
	return b.thin.rank(k)
}

// thinOut frees the places of the slots that are not live. A parked message would otherwise keep them allocated.
func (b *block) thinOut() {
	b.repack(new(b.isLive))
	for _, c := range [...]*packedColumn{&b.pos, &b.size, &b.flags, &b.deliveredAt} {
		c.data = bytes.Clone(c.data[:min(len(c.data), b.live*c.width)])
	}
}

// repack stores the live messages again with another value of thin.
func (b *block) repack(thin *slotSet) {
	old := *b
	*b = block{thin: thin}
	for k := range blockLen {
		if !old.has(k) {
			continue
		}
		b.set(k, old.get(k))
		if b.attrs.set(b.place(k), old.attr(k)); old.isDelivered.has(k) {
			b.setDelivered(k, old.deliveryIndex(k))
		}
	}
}

// attr returns the attribute of the live message in slot k; see packedAttrs.get.
func (b *block) attr(k int) []byte { return b.attrs.get(b.place(k)) }

// deliveryIndex returns what setDelivered has recorded for slot k.
func (b *block) deliveryIndex(k int) uint64 { return b.deliveredAt.get(b.place(k)) }

// compactAttrs drops the attributes of settled messages.
func (b *block) compactAttrs() {
	if b.thin == nil {
		b.attrs.compact(b.has)
	}
}

// slotSet is a set of the slots of a block.
type slotSet [blockLen / 64]uint64

func (s *slotSet) has(k int) bool { return s[k>>6]&(1<<(k&63)) != 0 }
func (s *slotSet) add(k int)      { s[k>>6] |= 1 << (k & 63) }
func (s *slotSet) clear(k int)    { s[k>>6] &^= 1 << (k & 63) }

// rank returns the number of slots below k in the set.
func (s *slotSet) rank(k int) int {
	n := bits.OnesCount64(s[k>>6] & (1<<(k&63) - 1))
	for _, word := range s[:k>>6] {
		n += bits.OnesCount64(word)
	}
	return n
}

// has reports whether slot k holds a live message.
func (b *block) has(k int) bool { return b.isLive.has(k) }

// get returns the record in slot k, or the zero record if the message is not live.
func (b *block) get(k int) record {
	if !b.has(k) {
		return record{}
	}
	k = b.place(k)
	return record{b.pos.get(k), uint32(b.size.get(k)), uint8(b.flags.get(k))}
}

// set stores a live message in slot k.
func (b *block) set(k int, r record) {
	if b.thin != nil && !b.thin.has(k) {
		b.repack(nil)
	}
	if b.live == 0 {
		b.pos, b.size, b.flags = packedColumn{base: r.pos}, packedColumn{base: uint64(r.size)},
			packedColumn{base: uint64(r.flags)}
	}
	if !b.has(k) {
		b.isLive.add(k)
		b.live++
	}
	k = b.place(k)
	b.pos.set(k, r.pos)
	b.size.set(k, uint64(r.size))
	b.flags.set(k, uint64(r.flags))
}

// setDelivered records that the entry at index delivered the live message in slot k.
func (b *block) setDelivered(k int, index uint64) {
	if b.deliveredAt.base == 0 {
		b.deliveredAt.base = index
	}
	b.deliveredAt.set(b.place(k), index)
	b.isDelivered.add(k)
}

// remove empties slot k, which must hold a live message.
func (b *block) remove(k int) {
	b.isLive.clear(k)
	b.isDelivered.clear(k)
	b.live--
	b.attrs.garbage += len(b.attr(k))
}

// packedColumn stores one number for each slot of a block, as its signed difference from base. All
// differences have the width of the largest.
type packedColumn struct {
	data  []byte // the differences; slots beyond its end have the value base
	base  uint64
	width int // 0, 1, 2, 4 or 8 bytes
}

func (c *packedColumn) get(k int) uint64 {
	at := k * c.width
	if at >= len(c.data) {
		return c.base
	}
	switch b := c.data[at:]; c.width {
	case 1:
		return c.base + uint64(int8(b[0]))
	case 2:
		return c.base + uint64(int16(binary.LittleEndian.Uint16(b)))
	case 4:
		return c.base + uint64(int32(binary.LittleEndian.Uint32(b)))
	default:
		return c.base + binary.LittleEndian.Uint64(b)
	}
}

func (c *packedColumn) set(k int, v uint64) {
	diff := int64(v - c.base)
	if diff == 0 && k*c.width >= len(c.data) {
		return
	}
	size := uint(bits.Len64(uint64(diff^diff>>63))) / 8 // the bytes that diff needs with its sign, minus 1
	if width := 1 << bits.Len(size); width > c.width {
		c.widen(width)
	}
	if end := (k + 1) * c.width; end > len(c.data) {
		c.grow(end)
	}
	switch b := c.data[k*c.width:]; c.width {
	case 1:
		b[0] = byte(diff)
	case 2:
		binary.LittleEndian.PutUint16(b, uint16(diff))
	case 4:
		binary.LittleEndian.PutUint32(b, uint32(diff))
	default:
		binary.LittleEndian.PutUint64(b, uint64(diff))
	}
}

// grow extends data to at least size bytes. A queue with few messages gets an eighth of a block.
func (c *packedColumn) grow(size int) {
	full := blockLen * c.width
	if size <= full/8 {
		full /= 8
	}
	data := make([]byte, full)
	copy(data, c.data)
	c.data = data
}

// widen repacks the column with a larger width.
func (c *packedColumn) widen(width int) {
	old := *c
	c.data, c.width = nil, width
	for k := len(old.data)/max(old.width, 1) - 1; k >= 0; k-- {
		c.set(k, old.get(k))
	}
}
