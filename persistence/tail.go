package persistence

import (
	"encoding/binary"
	"sort"
	"sync"
	"sync/atomic"
)

const (
	firstChunkSize = 32 << 10  // small, so that an idle log needs little memory
	fullChunkSize  = 256 << 10 // later chunks double up to this size
	maxFreeChunks  = 8         // evicted chunks kept for reuse
)

// chunk is a contiguous piece of the log in memory. An append never spans chunks. Bytes below used
// are immutable, except for COMMIT records, locators and header CRCs, which only the committer accesses.
type chunk struct {
	base uint64 // position of buf[0]
	buf  []byte
	used atomic.Int64
}

func (c *chunk) end() uint64 { return c.base + uint64(c.used.Load()) }

// clip returns the bytes of the chunk that lie in from..to, and their position.
func (c *chunk) clip(from, to uint64) (p []byte, at uint64) {
	end := min(c.end(), to)
	at = max(c.base, from)
	if at >= end {
		return nil, at
	}
	return c.buf[at-c.base : end-c.base], at
}

// tail is the newest part of the log, in memory. It holds everything not yet synced, and caches
// recent data so that consumers that keep up never read from disk. Changing the list of chunks
// requires both Log.mu and mu; readers hold only mu.
type tail struct {
	mu            sync.RWMutex
	chunks        []*chunk // in ascending order of position
	free          []*chunk
	size          int64 // total size of the chunks in the list
	limit         int64 // size is allowed above this only for unsynced data
	nextChunkSize int
	smallChunks   bool   // see Options.SmallChunks
	synced        uint64 // the last argument of evict
}

// chunkFor returns a chunk with space for n bytes at position pos. Log.mu must be held.
func (t *tail) chunkFor(n int, pos uint64) *chunk {
	if len(t.chunks) > 0 {
		c := t.chunks[len(t.chunks)-1]
		if c.end() == pos && len(c.buf)-int(c.used.Load()) >= n {
			return c
		}
	}
	t.evict(t.synced) // a large round reuses old chunks one by one, instead of allocating new ones
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.allocChunk(n)
	c.base = pos
	c.used.Store(0)
	t.chunks = append(t.chunks, c)
	t.size += int64(len(c.buf))
	return c
}

// allocChunk returns an empty chunk of at least n bytes.
func (t *tail) allocChunk(n int) *chunk {
	if last := len(t.free) - 1; last >= 0 && n <= fullChunkSize {
		c := t.free[last]
		t.free = t.free[:last]
		return c
	}
	size := max(t.nextChunkSize, firstChunkSize)
	if !t.smallChunks {
		t.nextChunkSize = min(2*size, fullChunkSize)
	}
	return &chunk{buf: make([]byte, max(n, size))}
}

// evict drops the oldest chunks that end at or before the position written, while the tail is
// larger than its limit. It keeps the last chunk, which still has space, unless that chunk was
// allocated for one large append. Log.mu must be held.
func (t *tail) evict(written uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.synced = written
	n := 0
	for n < len(t.chunks) && t.size > t.limit && t.chunks[n].end() <= written {
		c := t.chunks[n]
		if n == len(t.chunks)-1 && len(c.buf) <= fullChunkSize {
			break
		}
		t.size -= int64(len(c.buf))
		if len(t.free) < maxFreeChunks && len(c.buf) == fullChunkSize {
			t.free = append(t.free, c)
		}
		n++
	}
	if n > 0 {
		rest := copy(t.chunks, t.chunks[n:])
		clear(t.chunks[rest:])
		t.chunks = t.chunks[:rest]
	}
}

// findLocked returns the chunk that contains pos, or nil.
func (t *tail) findLocked(pos uint64) *chunk {
	i := sort.Search(len(t.chunks), func(i int) bool { return t.chunks[i].base > pos }) - 1
	if i < 0 || pos >= t.chunks[i].end() {
		return nil
	}
	return t.chunks[i]
}

// payload appends the payload of the record at pos to dst, and reports whether the record was in
// memory.
func (t *tail) payload(pos uint64, size uint32, dst []byte) ([]byte, bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	c := t.findLocked(pos)
	if c == nil {
		return dst, false
	}
	b := c.buf[pos-c.base : c.used.Load()]
	length, kind, err := parsePrefix(b)
	if err != nil || kind != kindStore || uint64(len(b)) < uint64(length)+uint64(size) ||
		binary.LittleEndian.Uint32(b[prefixSize:]) != size {
		return dst, false
	}
	return append(dst, b[length:][:size]...), true
}

// span appends the chunks that cover from..to to out. The range must be unsynced, which keeps the
// chunks from being evicted while the committer writes them.
func (t *tail) span(from, to uint64, out []*chunk) []*chunk {
	t.mu.RLock()
	defer t.mu.RUnlock()
	i := sort.Search(len(t.chunks), func(i int) bool { return t.chunks[i].end() > from })
	for ; i < len(t.chunks) && t.chunks[i].base < to; i++ {
		out = append(out, t.chunks[i])
	}
	return out
}
