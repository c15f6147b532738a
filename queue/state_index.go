package queue

import (
	"math"
	"sync"
)

// entry is the index entry of one message. It is 16 bytes and has no pointers, so ten million
// entries take 160 MB that the garbage collector never scans.
type entry struct {
	loc  uint64 // location of the contents; see content.go
	size uint32 // stored size of the contents; see Content.payloadSize
	meta uint32 // status, flags, priority and head size; see below
}

// entry.meta holds the status in bits 0 and 1, flags in bits 2 to 7, the priority in bits 8 to 15,
// and the size of the payload's head (everything but the body) in bits 16 to 31. The package
// comment lists the status transitions.
const (
	statusFree    = 0 // the entry holds no message
	statusReady   = 1 // available for delivery
	statusUnacked = 2 // assigned to a consumer, whether sent or not, and not yet settled
	statusLeaving = 3 // being dead-lettered, unreadable or, with metaDelayed, delayed or reserved
	statusMask    = 3

	// metaPersistent is set if the message is in the log and survives a restart.
	metaPersistent = 1 << 2
	// metaDelivered is set once the message has been sent to a consumer. Its next delivery carries
	// the redelivered flag.
	metaDelivered = 1 << 3
	// metaHasDeadline is set if the message has a deadline in indexBlock.deadlines.
	metaHasDeadline = 1 << 4
	// metaRequeued is set if the message has an entry in state.redeliveries.
	metaRequeued = 1 << 5
	// metaSentLogged is set if the log has a ControlDelivered for the message with no later
	// ControlRequeue. After a crash, that delivery counts as a requeue.
	metaSentLogged = 1 << 6
	// metaDelayed is set, only with statusLeaving, if the message is waiting for a delayed retry or
	// is reserved for a move.
	metaDelayed = 1 << 7
	// metaRedelivered is set, only with statusUnacked, if the current delivery is not the first. It
	// shares its bit with metaDelayed.
	metaRedelivered = 1 << 7
)

const (
	priorityShift = 8

	headShift   = 16
	maxHeadSize = 1<<16 - 1 // head bytes beyond this are counted as body
)

// headMeta returns the meta bits that encode a head of the given size.
func headMeta(size int) uint32 { return uint32(min(size, maxHeadSize)) << headShift }

// bodySize returns the size of a message for x-max-length-bytes. RabbitMQ counts only the body.
func bodySize(size, meta uint32) int64 { return int64(size) - int64(meta>>headShift) }

func (e *entry) priority() uint8 { return uint8(e.meta >> priorityShift) }

func (e *entry) bodySize() int64 { return bodySize(e.size, e.meta) }

const (
	blockShift = 7
	blockLen   = 1 << blockShift // entries per block
	blockMask  = blockLen - 1
)

// noDeadline is later than every deadline.
const noDeadline = math.MaxInt64

type (
	block     [blockLen]entry
	deadlines [blockLen]int64 // nanoseconds since the queue's epoch
)

// indexBlock holds the entries of blockLen consecutive sequence numbers.
type indexBlock struct {
	block     *block     // nil if the block is thin
	deadlines *deadlines // nil until a message in the block has a deadline
	live      int        // number of messages in the block
}

// blockPools recycles index blocks and deadline arrays. All queues of a broker share it.
type blockPools struct{ blocks, times sync.Pool }

func (p *blockPools) getBlock() *block {
	if b, ok := p.blocks.Get().(*block); ok {
		return b
	}
	return new(block)
}

// putBlock recycles a block. All of its entries must be free.
func (p *blockPools) putBlock(b *block) { p.blocks.Put(b) }

func (p *blockPools) getDeadlines() *deadlines {
	if d, ok := p.times.Get().(*deadlines); ok {
		return d
	}
	return new(deadlines)
}

func (p *blockPools) putDeadlines(d *deadlines) {
	if d != nil {
		p.times.Put(d)
	}
}

// index maps sequence numbers to entries. Sequence numbers start at 1 and only increase. A block is
// recycled as soon as all of its messages are removed.
type index struct {
	blocks window[indexBlock]
	tail   uint64 // the next sequence number
	pools  *blockPools
	// thin has the entries of the thin blocks, by block number; see state_index_thin.go.
	thin map[uint64][]thinEntry
}

func (x *index) init(pools *blockPools) { x.tail, x.pools = 1, pools }

// entry returns the live entry of seq or nil.
func (x *index) entry(seq uint64) *entry {
	s := x.blocks.at(seq >> blockShift)
	if s == nil || s.block == nil {
		if s == nil || s.live == 0 {
			return nil
		}
		return x.thinEntry(seq)
	}
	e := &s.block[seq&blockMask]
	if e.meta&statusMask == statusFree {
		return nil
	}
	return e
}

// push stores e under the next sequence number.
func (x *index) push(e entry, deadline int64) (seq uint64, at *entry) {
	seq = x.tail
	x.tail++
	at = x.put(seq, e, deadline)
	if seq&blockMask == 0 {
		x.releaseIfEmpty(seq>>blockShift - 1)
	}
	return seq, at
}

// put stores e under seq, which must be free.
func (x *index) put(seq uint64, e entry, deadline int64) *entry {
	s := x.blocks.at(seq >> blockShift)
	if s == nil || s.block == nil {
		s = x.addBlock(seq >> blockShift)
	}
	s.live++
	if deadline != noDeadline {
		if s.deadlines == nil {
			s.deadlines = x.pools.getDeadlines()
		}
		s.deadlines[seq&blockMask] = deadline
		e.meta |= metaHasDeadline
	}
	at := &s.block[seq&blockMask]
	*at = e
	return at
}

// free removes the entry of seq, and releases its block if that is now empty. The tail block is
// kept, because otherwise a queue that holds one message at a time would need a new block for each.
func (x *index) free(seq uint64) {
	n := seq >> blockShift
	s := x.blocks.at(n)
	if s.block == nil {
		x.freeThin(seq, s)
		return
	}
	s.block[seq&blockMask] = entry{}
	s.live--
	if s.live == 0 && n != x.tail>>blockShift {
		x.release(n, s)
	}
}

// raiseTail advances x.tail to tail if it is lower.
func (x *index) raiseTail(tail uint64) {
	if tail <= x.tail {
		return
	}
	last := x.tail >> blockShift
	x.tail = tail
	if last != tail>>blockShift {
		x.releaseIfEmpty(last)
	}
}

// releaseIfEmpty releases block n if it has no live entries.
func (x *index) releaseIfEmpty(n uint64) {
	if s := x.blocks.at(n); s != nil && s.block != nil && s.live == 0 {
		x.release(n, s)
	}
}

func (x *index) release(n uint64, s *indexBlock) {
	x.pools.putBlock(s.block)
	x.pools.putDeadlines(s.deadlines)
	x.blocks.drop(n)
}

// deadline returns when the message expires, or noDeadline.
func (x *index) deadline(seq uint64, e *entry) int64 {
	if e.meta&metaHasDeadline == 0 {
		return noDeadline
	}
	return *x.deadlineOf(seq)
}

func (x *index) deadlineOf(seq uint64) *int64 {
	if d := x.blocks.at(seq >> blockShift).deadlines; d != nil {
		return &d[seq&blockMask]
	}
	return &x.thinAt(seq).deadline
}

// setDeadline changes the deadline of a message that has one.
func (x *index) setDeadline(seq uint64, deadline int64) { *x.deadlineOf(seq) = deadline }

// nextCandidate returns the lowest sequence number at or after seq that may have an entry, skipping
// missing blocks. It returns false if there is none.
func (x *index) nextCandidate(seq uint64) (uint64, bool) {
	if s := x.blocks.at(seq >> blockShift); s != nil && s.block != nil {
		return seq, seq < x.tail
	}
	if t := x.thinFrom(seq); t != nil {
		return t.seq, true
	}
	n, ok := x.blocks.next(seq>>blockShift + 1)
	if !ok {
		return x.tail, false
	}
	return n << blockShift, true
}

// nextLive returns the first live entry at or after seq, or the tail and nil if there is none.
func (x *index) nextLive(seq uint64) (uint64, *entry) {
	for seq < x.tail {
		var ok bool
		if seq, ok = x.nextCandidate(seq); !ok {
			break
		}
		if e := x.entry(seq); e != nil {
			return seq, e
		}
		seq++
	}
	return x.tail, nil
}
