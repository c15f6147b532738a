package txn

import (
	"encoding/binary"
	"errors"
	"iter"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/stream"
)

// Flink takes a new ID for every subtask and checkpoint, and needs the outcome again when it restores a checkpoint. A
// week of that is millions of IDs, so idle IDs are packed into sorted pages, where each stores only how it differs from
// the one before it. For Flink's names, that is about 7 bytes.

// page is a sorted run of packed IDs, and one value of the group stream. It is immutable.
type page struct {
	first  string // its lowest ID, which is in its key
	data   []byte
	oldest int64 // the lowest packedID.used
	newest int64
}

// pages are sorted, and their ranges do not overlap.
type pages []page

// packedID is a transactional ID without an active transaction.
type packedID struct {
	id       []byte
	producer Producer
	previous Producer
	phase    Phase
	timeout  int64 // in milliseconds
	used     int64 // in Unix seconds
	ahead    int64 // how far the number of its last transaction exceeds numberAt(used), or 0
}

// The first byte of a packed ID has its Phase, and tells which of the optional fields follow.
const (
	phaseBits = 1<<3 - 1
	hasEpoch  = 1 << (iota + 2)
	hasPrevious
	hasTimeout // it differs from that of the ID before
	hasAhead
)

// numberAt returns the highest result of nextNumber during a second, if the clock is right.
func numberAt(second int64) int64 { return (second + 1) * 1e6 }

func (t *transaction) pack() packedID {
	used := t.since.Unix()
	return packedID{id: []byte(t.id), producer: t.producer, previous: t.previous, phase: t.phase,
		timeout: t.timeout.Milliseconds(), used: used, ahead: max(int64(t.number)-numberAt(used), 0)}
}

func (p *packedID) unpack() *transaction {
	return &transaction{id: string(p.id), producer: p.producer, previous: p.previous, phase: p.phase,
		number: uint64(numberAt(p.used) + p.ahead), timeout: time.Duration(p.timeout) * time.Millisecond,
		since: time.Unix(p.used, 0)}
}

// appendTo appends p, which follows last in its page. The first ID follows the zero value.
func (p *packedID) appendTo(b []byte, last *packedID) []byte {
	shared, head := 0, len(b)
	for shared < min(len(p.id), len(last.id)) && p.id[shared] == last.id[shared] {
		shared++
	}
	b = binary.AppendVarint(append(b, byte(p.phase)), int64(shared))
	b = append(binary.AppendVarint(b, int64(len(p.id)-shared)), p.id[shared:]...)
	b = binary.AppendVarint(binary.AppendVarint(b, p.producer.ID-last.producer.ID), p.used-last.used)
	optional := func(flag byte, present bool, fields ...int64) {
		if present {
			b[head] |= flag
			for _, n := range fields {
				b = binary.AppendVarint(b, n)
			}
		}
	}
	optional(hasEpoch, p.producer.Epoch != 0, int64(p.producer.Epoch))
	optional(hasPrevious, p.previous != NoProducer, p.previous.ID, int64(p.previous.Epoch))
	optional(hasTimeout, p.timeout != last.timeout, p.timeout)
	optional(hasAhead, p.ahead != 0, p.ahead)
	return b
}

// advance replaces p with the ID at the start of b, which must not be empty, and returns the rest of b.
func (p *packedID) advance(b []byte) (rest []byte, valid bool) {
	head, r := b[0], codec.NewReader(b[1:])
	next := r.Varint
	shared, own := next(), r.Take(uint64(next()))
	if uint64(shared) > uint64(len(p.id)) {
		return nil, false
	}
	p.id = append(p.id[:shared], own...)
	p.producer = Producer{ID: p.producer.ID + next()}
	p.used += next()
	p.phase, p.previous, p.ahead = Phase(head&phaseBits), NoProducer, 0
	if head&hasEpoch != 0 {
		p.producer.Epoch = int16(next())
	}
	if head&hasPrevious != 0 {
		p.previous = Producer{next(), int16(next())}
	}
	if head&hasTimeout != 0 {
		p.timeout = next()
	}
	if head&hasAhead != 0 {
		p.ahead = next()
	}
	return r.Rest(), !r.Failed() && p.phase <= Aborted && !p.phase.IsActive()
}

// loadPage checks a stored page.
func loadPage(first string, data []byte) (page, error) {
	pg := page{first: first, data: data, oldest: math.MaxInt64, newest: math.MinInt64}
	var p packedID
	for valid := true; len(data) > 0; {
		if data, valid = p.advance(data); !valid {
			return page{}, errors.New("a page of transactional IDs is incomplete")
		}
		pg.oldest, pg.newest = min(pg.oldest, p.used), max(pg.newest, p.used)
	}
	return pg, nil
}

func (pg *page) key() string { return string(kindPage) + pg.first }

// all yields the IDs in order. Each is valid only until the next.
func (pg *page) all() iter.Seq[*packedID] {
	return func(yield func(*packedID) bool) {
		var p packedID
		for rest := pg.data; len(rest) > 0; {
			if rest, _ = p.advance(rest); !yield(&p) { // loadPage has checked it
				return
			}
		}
	}
}

// all is like page.all.
func (ps pages) all() iter.Seq[*packedID] {
	return func(yield func(*packedID) bool) {
		for i := range ps {
			for p := range ps[i].all() {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// indexOf returns the index of the page to which an ID belongs. It is 0 if there are no pages.
func (ps pages) indexOf(id string) int {
	return max(sort.Search(len(ps), func(i int) bool { return ps[i].first > id })-1, 0)
}

// find returns a copy of an ID, or nil.
func (ps pages) find(id string) *transaction {
	if len(ps) == 0 {
		return nil
	}
	for p := range ps[ps.indexOf(id)].all() {
		if string(p.id) == id {
			return p.unpack()
		} else if string(p.id) > id {
			break
		}
	}
	return nil
}

// pageBuilder packs IDs in ascending order.
type pageBuilder struct {
	pages pages
	last  packedID
	limit int // a page ends with the ID that takes it beyond this size
}

// fullPage leaves room for the largest ID.
const fullPage = stream.MaxValueBytes - MaxIDBytes - 100

func (b *pageBuilder) add(p *packedID) {
	if n := len(b.pages); n == 0 || len(b.pages[n-1].data) > b.limit {
		b.pages = append(b.pages, page{first: string(p.id), oldest: p.used, newest: p.used})
		b.last = packedID{id: b.last.id[:0]}
	}
	pg, id := &b.pages[len(b.pages)-1], b.last.id
	pg.data = p.appendTo(pg.data, &b.last)
	pg.oldest, pg.newest = min(pg.oldest, p.used), max(pg.newest, p.used)
	b.last = *p
	b.last.id = append(id[:0], p.id...)
}

// merged returns the pages for the IDs of ps that were used after a time, and for added, which is sorted and takes
// precedence.
func (ps pages) merged(added []packedID, after int64) pages {
	build := func(limit int) pages {
		b, rest := pageBuilder{limit: limit}, added
		for p := range ps.all() {
			for len(rest) > 0 && string(rest[0].id) <= string(p.id) {
				b.add(&rest[0])
				rest = rest[1:]
			}
			if p.used > after && string(p.id) != string(b.last.id) {
				b.add(p)
			}
		}
		for i := range rest {
			b.add(&rest[i])
		}
		return b.pages
	}
	result := build(fullPage)
	if len(result) == 2 { // or else every later ID could split a tiny page off the first
		result = build(min((len(result[0].data)+len(result[1].data))/2, fullPage))
	}
	for i := range result {
		result[i].data = slices.Clone(result[i].data) // without spare capacity
	}
	return result
}
