package queue

import "github.com/leveretmq/leveret/internal/message"

const (
	smallChunkSize    = 4 << 10 // size of the first chunk of an empty arena
	largeChunkSize    = 64 << 10
	minSharedBodySize = 16 << 10 // shared bodies of at least this size are retained instead of copied
)

// arena stores the contents of the messages that are not in the log. It copies them sequentially
// into chunks and releases a chunk once all of its messages are freed, so a queue that drains in
// order releases its oldest chunk first.
type arena struct {
	chunks    window[*chunk]
	last      uint64 // number of the newest chunk, which is being filled
	liveBytes int64  // total size of the live messages
	allocated int64  // total size of the chunks
	mem       *MemoryPool
}

// chunk holds the contents of several messages, or of one message with a large shared body. Such a
// body is retained by reference, and buf then holds only the head.
type chunk struct {
	buf  []byte
	used int           // bytes of buf in use
	live int           // number of live messages
	body *message.Body // the shared body; nil if buf holds whole messages
	part []byte        // the message's body, which is only a part of body if an AMQP 1.0 message surrounds it
}

// size returns the number of bytes that k keeps allocated.
func (k *chunk) size() int64 {
	if k.body != nil {
		return int64(len(k.buf) + len(k.body.Bytes()))
	}
	return int64(len(k.buf))
}

func (a *arena) init(mem *MemoryPool) { a.mem = mem }

// put stores c and returns its location.
func (a *arena) put(c *Content) uint64 {
	size := c.payloadSize()
	if c.Shared != nil && len(c.Body) >= minSharedBodySize {
		head := c.appendHead(make([]byte, 0, size-len(c.Body)))
		return a.addSingle(&chunk{buf: head, used: len(head), body: c.Shared.Retain(), part: c.Body}, size)
	}
	k := a.current()
	if k == nil || k.used+size > len(k.buf) {
		k = a.grow(size)
	}
	at := k.used
	head := c.appendHead(k.buf[at:at])
	k.used += len(head) + copy(k.buf[at+len(head):], c.Body)
	k.live++
	a.liveBytes += int64(size)
	return a.loc(at)
}

// addSingle appends a chunk that holds exactly one message, and returns that message's location.
func (a *arena) addSingle(k *chunk, size int) uint64 {
	a.push(k)
	k.live = 1
	a.liveBytes += int64(size)
	return a.loc(0)
}

func (a *arena) push(k *chunk) {
	if k := a.current(); k != nil && k.live == 0 {
		a.release(a.last, k)
	}
	a.last++
	a.chunks.set(a.last, k)
	a.account(k.size())
}

func (a *arena) account(delta int64) {
	a.allocated += delta
	a.mem.arenaBytes.Add(delta)
}

func (a *arena) loc(at int) uint64 {
	return locArena | a.last&(1<<chunkBits-1)<<32 | uint64(at)
}

// current returns the newest chunk, or nil if it was released or holds a shared body.
func (a *arena) current() *chunk {
	if p := a.chunks.at(a.last); p != nil && *p != nil && (*p).body == nil {
		return *p
	}
	return nil
}

// grow adds a chunk with space for at least size bytes.
func (a *arena) grow(size int) *chunk {
	var k *chunk
	switch {
	case size > largeChunkSize:
		k = &chunk{buf: make([]byte, size)}
	case a.liveBytes == 0 && size <= smallChunkSize:
		k = a.mem.getChunk(smallChunkSize)
	default:
		k = a.mem.getChunk(largeChunkSize)
	}
	a.push(k)
	return k
}

// chunkNumber returns the number of the chunk that contains loc. A location stores only the low
// bits of the number, so the result is the highest number in use that ends in those bits.
func (a *arena) chunkNumber(loc uint64) uint64 {
	const mask = 1<<chunkBits - 1
	return a.last - (a.last-loc>>32)&mask
}

// at returns the contents at loc. The slices alias the chunk.
func (a *arena) at(loc uint64, size uint32) Content {
	k := *a.chunks.at(a.chunkNumber(loc))
	if k.body != nil {
		c := parseContent(k.buf)
		c.Body, c.Shared = k.part, k.body
		return c
	}
	at := uint32(loc)
	return parseContent(k.buf[at : at+size])
}

// free frees the contents at loc and releases their chunk if it is now empty. If the newest chunk
// is small, it is reused instead, so that a queue that holds one message at a time does not need a
// new chunk for each.
func (a *arena) free(loc uint64, size uint32) {
	n := a.chunkNumber(loc)
	k := *a.chunks.at(n)
	k.live--
	a.liveBytes -= int64(size)
	switch {
	case k.live > 0:
	case n != a.last || len(k.buf) != smallChunkSize || k.body != nil:
		a.release(n, k)
	default:
		k.used = 0
	}
}

func (a *arena) release(n uint64, k *chunk) {
	a.chunks.drop(n)
	a.account(-k.size())
	a.mem.putChunk(k)
}

// isSparse reports whether the chunks are much larger than the live messages in them. Without
// compaction, a few unacknowledged messages would pin all of that memory.
func (a *arena) isSparse() bool { return a.allocated > 1<<20 && a.allocated > 8*a.liveBytes }

// releaseAll returns all chunks to the pool.
func (a *arena) releaseAll() {
	for n, ok := a.chunks.next(1); ok; n, ok = a.chunks.next(n + 1) {
		a.release(n, *a.chunks.at(n))
	}
}
