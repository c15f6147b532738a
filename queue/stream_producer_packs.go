package queue

import (
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"sort"
	"time"
)

// An idempotent producer may retry a batch at any time within producerLifetime, so nothing may forget it earlier. An
// idle one moves into a pack instead, where it takes about 20 bytes. Its next batch gives it a record of its own again,
// which hides its entry. A newer pack likewise hides an older one, and packs expire oldest first, so no hidden entry
// ever shows again.

const (
	maxPackBytes = 8000
	// maxPackSpan limits how much the last batches of a pack's producers differ in age. They expire together.
	maxPackSpan = time.Hour

	packHeaderSize = 8 + 2 // the time of the latest batch, and the number of producers
	packSlotSize   = 8 + 2 // a producer's ID, and where its entry ends
)

// producerPack is a statePack. Its name is its number, and its data is a header, the slots in the order of their IDs,
// and the entries. An entry is a kafkaProducer without its time, in varints.
type producerPack struct {
	*stateRecord
	since  int64    // the earliest usedAt of its producers
	hidden []uint16 // the slots that are known to be hidden
}

func (p *producerPack) uint16At(at int) int { return int(p.data[at]) | int(p.data[at+1])<<8 }
func (p *producerPack) len() int            { return p.uint16At(packHeaderSize - 2) }
func (p *producerPack) number() uint64      { return binary.BigEndian.Uint64([]byte(p.name)) }

func (p *producerPack) producer(slot int) string {
	return p.data[packHeaderSize+slot*packSlotSize:][:8]
}

func (p *producerPack) entry(slot int) string {
	from := packHeaderSize + p.len()*packSlotSize
	if slot > 0 {
		from = p.uint16At(packHeaderSize + slot*packSlotSize - 2)
	}
	return p.data[from:p.uint16At(packHeaderSize+(slot+1)*packSlotSize-2)]
}

// unpack appends the kafkaProducer in a slot. It has the time of the pack.
func (p *producerPack) unpack(dst []byte, slot int) kafkaProducer {
	le, rest := binary.LittleEndian, []byte(p.entry(slot))
	next := func() uint64 {
		v, n := binary.Uvarint(rest)
		rest = rest[max(n, 1):]
		return v
	}
	for dst = le.AppendUint16(append(dst, p.data[:8]...), uint16(next())); len(rest) > 0; {
		dst = le.AppendUint64(le.AppendUint32(le.AppendUint32(dst, uint32(next())), uint32(next())), next())
	}
	return dst
}

func (k kafkaProducer) packEntry() string {
	le, entry := binary.LittleEndian, binary.AppendUvarint(nil, uint64(uint16(k.epoch())))
	for b := range slices.Chunk(k[producerHeaderSize:], producerBatchSize) {
		for _, v := range [...]uint64{uint64(le.Uint32(b)), uint64(le.Uint32(b[4:])), le.Uint64(b[8:])} {
			entry = binary.AppendUvarint(entry, v)
		}
	}
	return string(entry)
}

// entries returns the entries that may not be hidden, by producer.
func (p *producerPack) entries() map[string]string {
	all := make(map[string]string, p.len())
	for slot := range p.len() {
		all[p.producer(slot)] = p.entry(slot)
	}
	for _, slot := range p.hidden {
		delete(all, p.producer(int(slot)))
	}
	return all
}

func encodePack(ms int64, entries map[string]string) string {
	le, producers := binary.LittleEndian, slices.Sorted(maps.Keys(entries))
	data := le.AppendUint16(le.AppendUint64(make([]byte, 0, maxPackBytes), uint64(ms)), uint16(len(entries)))
	end := packHeaderSize + len(entries)*packSlotSize
	for _, producer := range producers {
		end += len(entries[producer])
		data = le.AppendUint16(append(data, producer...), uint16(end))
	}
	for _, producer := range producers {
		data = append(data, entries[producer]...)
	}
	return string(data)
}

// findPacked returns the newest entry of a producer, or a nil pack. l may be nil.
func (l *producerLists) findPacked(producer string) (*producerPack, int) {
	if l == nil {
		return nil, 0
	}
	for _, p := range slices.Backward(l.packs) {
		n := p.len()
		if slot := sort.Search(n, func(i int) bool { return p.producer(i) >= producer }); slot < n &&
			p.producer(slot) == producer {
			return p, slot
		}
	}
	return nil, 0
}

// kafkaProducers yields the state of each Kafka producer, by its name.
func (t *stateTable) kafkaProducers() iter.Seq2[string, kafkaProducer] {
	return func(yield func(string, kafkaProducer) bool) {
		for key, r := range t.byKey {
			if key.kind == stateKafkaProducer && !yield(key.name, kafkaProducer(r.data)) {
				return
			}
		}
		if t.producers == nil {
			return
		}
		seen := map[string]bool{}
		for _, p := range slices.Backward(t.producers.packs) {
			for slot := range p.len() {
				name := p.producer(slot)
				isHidden := seen[name] || t.byKey[stateKey{stateKafkaProducer, name}] != nil
				if !isHidden && !yield(name, p.unpack(nil, slot)) {
					return
				}
				seen[name] = true
			}
		}
	}
}

// pack moves the idempotent producers that were last used until a time into packs.
func (u *upkeep) pack(until int64) {
	for r := u.due(listIdempotent, until); r != nil; r = u.due(listIdempotent, until) {
		p, entries, size := u.openPack(r.usedAt)
		for r != nil && size < maxPackBytes && r.usedAt-p.since < int64(maxPackSpan) {
			entries[r.name] = kafkaProducer(r.data).packEntry()
			size, p.usedAt = size+packSlotSize+len(entries[r.name]), max(p.usedAt, r.usedAt)
			u.drop(r)
			r = u.due(listIdempotent, until)
		}
		u.storePack(p, entries)
	}
}

// openPack returns the pack for a producer that was last used at a time, with its entries and their size.
func (u *upkeep) openPack(usedAt int64) (p *producerPack, entries map[string]string, size int) {
	number, latest := uint64(0), usedAt
	if n := len(u.packs); n > 0 {
		if p = u.packs[n-1]; len(p.data) < maxPackBytes && usedAt-p.since < int64(maxPackSpan) {
			return p, p.entries(), len(p.data)
		}
		number, latest = p.number()+1, max(latest, p.usedAt)
	}
	key := stateKey{statePack, string(binary.BigEndian.AppendUint64(nil, number))}
	p = &producerPack{stateRecord: u.table.touch(key), since: usedAt}
	p.usedAt, u.packs = latest, append(u.packs, p)
	return p, map[string]string{}, packHeaderSize
}

func (u *upkeep) storePack(p *producerPack, entries map[string]string) {
	u.table.setData(p.stateKey, encodePack(u.q.toUnixMilli(u.wall, p.usedAt), entries))
	p.hidden = nil
}

// trimPacks removes the packs that were last used until a time, and rewrites those whose entries are mostly hidden.
func (u *upkeep) trimPacks(until int64) {
	kept := 0
	u.packs = slices.DeleteFunc(u.packs, func(p *producerPack) bool {
		switch {
		case u.steps <= 0:
		case kept == 0 && p.usedAt <= until || len(p.hidden) >= p.len():
			u.drop(p.stateRecord)
			return true
		case 2*len(p.hidden) >= p.len():
			u.steps -= p.len()
			u.storePack(p, p.entries())
		}
		kept++
		return false
	})
	if cap(u.packs) > 4*len(u.packs) {
		u.packs = append([]*producerPack(nil), u.packs...)
	}
}
