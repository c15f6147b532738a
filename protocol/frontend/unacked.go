package frontend

import "sort"

// Delivery is an entry of Unacked: a message that was sent to the client and needs an ack. It holds
// no pointer, so the garbage collector does not scan the ring.
type Delivery struct {
	tag   uint64 // the delivery tag that the client knows
	id    uint64
	slot  uint32
	state deliveryState
}

type deliveryState uint32

const (
	free deliveryState = iota // settled, so the entry can be reused
	open                      // not settled yet
	inTx                      // settled in a transaction that is not committed yet
)

// ID returns the queue's delivery ID.
func (d *Delivery) ID() uint64 { return d.id }

// Slot returns the number by which the protocol identifies the delivery's consumer.
func (d *Delivery) Slot() uint32 { return d.slot }

// IsOpen reports whether the client has yet to settle the delivery.
func (d *Delivery) IsOpen() bool { return d.state == open }

// InTx reports whether the delivery was settled in a transaction that is not committed yet.
func (d *Delivery) InTx() bool { return d.state == inTx }

// MarkInTx records that an open delivery was settled in a transaction. Unacked.Drop commits that,
// and Reopen rolls it back.
func (d *Delivery) MarkInTx() { d.state = inTx }

// Reopen undoes MarkInTx.
func (d *Delivery) Reopen() { d.state = open }

// Unacked assigns delivery tags, and holds the unacknowledged deliveries in a ring in the order of
// their tags. The tags in the ring have gaps, because a delivery that needs no ack takes a tag but
// no entry. The zero value is ready to use. It is not safe for concurrent use.
type Unacked struct {
	last uint64     // the last delivery tag used
	ring []Delivery // its length is a power of two
	head int        // index of the oldest entry
	n    int        // entries from head on, including free ones
	live int        // entries that are not free
}

// Len returns the number of deliveries that have not been dropped.
func (u *Unacked) Len() int { return u.live }

// At returns the entry at an index that Span returned, which may be one that was dropped. Indexes
// and entries are valid until the next Push or Trim.
func (u *Unacked) At(i int) *Delivery { return &u.ring[(u.head+i)&(len(u.ring)-1)] }

// NextTag returns the tag for a delivery that needs no ack.
func (u *Unacked) NextTag() uint64 {
	u.last++
	return u.last
}

// Push adds a delivery that needs an ack and returns its tag.
func (u *Unacked) Push(slot uint32, id uint64) uint64 {
	if u.n == len(u.ring) {
		u.compactOrGrow()
	}
	u.n++
	u.live++
	*u.At(u.n - 1) = Delivery{tag: u.NextTag(), id: id, slot: slot, state: open}
	return u.last
}

const minRing = 16 // entries

// compactOrGrow removes the free entries, and doubles the ring only if more than half of it is in
// use. One message that is never acked therefore does not make the ring grow.
func (u *Unacked) compactOrGrow() {
	size := len(u.ring)
	if u.live > size/2 || size == 0 {
		size = max(2*size, minRing)
	}
	ring := make([]Delivery, size)
	n := 0
	for i := range u.n {
		if e := u.At(i); e.state != free {
			ring[n] = *e
			n++
		}
	}
	u.ring, u.head, u.n = ring, 0, n
}

// find returns the index of the entry with the tag, or -1. The index is at most the difference
// between tag and the oldest tag. Without gaps it equals that difference, and no search is needed.
func (u *Unacked) find(tag uint64) int {
	if u.n == 0 || tag < u.At(0).tag {
		return -1
	}
	high := u.n - 1
	if d := tag - u.At(0).tag; d < uint64(high) {
		high = int(d)
	}
	if u.At(high).tag == tag {
		return high
	}
	i := sort.Search(high, func(i int) bool { return u.At(i).tag >= tag })
	if i < high && u.At(i).tag == tag {
		return i
	}
	return -1
}

// Span returns the indexes of the first and the last entry that an ack, nack or reject refers to. As
// in RabbitMQ, tag 0 with multiple set means all entries, even if there are none. Any other tag must
// belong to an open delivery, or ok is false.
func (u *Unacked) Span(tag uint64, multiple bool) (from, to int, ok bool) {
	if tag == 0 && multiple {
		return 0, u.n - 1, true
	}
	i := u.find(tag)
	if i < 0 || u.At(i).state != open {
		return 0, 0, false
	}
	if multiple {
		return 0, i, true
	}
	return i, i, true
}

// LastTag returns the last tag that was assigned.
func (u *Unacked) LastTag() uint64 { return u.last }

// Range returns the indexes from which and up to which (exclusive) the entries have tags in [first, last]. Unlike with
// Span, the tags need not belong to open deliveries.
func (u *Unacked) Range(first, last uint64) (from, end int) {
	if u.n > 0 && first > u.At(0).tag {
		from = sort.Search(u.n, func(i int) bool { return u.At(i).tag >= first })
	}
	for end = from; end < u.n && u.At(end).tag <= last; {
		end++
	}
	return from, end
}

// Drop removes a settled delivery. The caller calls Trim after it has dropped one or more.
func (u *Unacked) Drop(e *Delivery) {
	e.state = free
	u.live--
}

// Trim reclaims the dropped entries at the head, and the memory of a large empty ring.
func (u *Unacked) Trim() {
	for u.n > 0 && u.At(0).state == free {
		u.head = (u.head + 1) & (len(u.ring) - 1)
		u.n--
	}
	if u.n == 0 && len(u.ring) > 4096 {
		u.ring, u.head = nil, 0
	}
}
