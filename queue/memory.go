package queue

import (
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/quota"
)

// MemoryPool recycles the memory of queues: index blocks, arena chunks and scratch space. All
// queues of a broker share one pool, so that they can reuse the memory of a drained queue. The zero
// value is ready to use.
type MemoryPool struct {
	blockPools
	small, large, workspaces, pageReads, streamPages sync.Pool

	arenaBytes atomic.Int64 // total size of the chunks in all arenas
	limit      atomic.Int64 // limit on arenaBytes; 0 means no limit

	Parking Parking // shared by the same queues
	// Quotas counts and limits the state that the queues keep for their clients. It may be nil.
	Quotas *quota.Ledger
}

// SetLimit limits the bytes of transient messages that all queues together keep in memory. Further
// messages are written to the log as volatile records. 0 means no limit.
func (m *MemoryPool) SetLimit(limit int64) { m.limit.Store(limit) }

// isFull reports whether the limit has been reached.
func (m *MemoryPool) isFull() bool {
	limit := m.limit.Load()
	return limit > 0 && m.arenaBytes.Load() >= limit
}

// getChunk returns an empty chunk. size must be smallChunkSize or largeChunkSize.
func (m *MemoryPool) getChunk(size int) *chunk {
	if k, ok := m.chunkPool(size).Get().(*chunk); ok {
		return k
	}
	return &chunk{buf: make([]byte, size)}
}

// putChunk recycles a chunk that has no live messages. Chunks of other than the two standard sizes
// are left to the garbage collector.
func (m *MemoryPool) putChunk(k *chunk) {
	k.body.Release()
	if n := len(k.buf); k.body == nil && (n == smallChunkSize || n == largeChunkSize) {
		k.used, k.live = 0, 0
		m.chunkPool(n).Put(k)
	}
}

func (m *MemoryPool) chunkPool(size int) *sync.Pool {
	if size == smallChunkSize {
		return &m.small
	}
	return &m.large
}

func (m *MemoryPool) getWorkspace() *workspace {
	if w, ok := m.workspaces.Get().(*workspace); ok {
		return w
	}
	return new(workspace)
}

func (m *MemoryPool) getPageRead() *pageRead {
	if r, ok := m.pageReads.Get().(*pageRead); ok {
		return r
	}
	r := new(pageRead)
	r.reset()
	return r
}

func (m *MemoryPool) putPageRead(r *pageRead) {
	r.reset()
	m.pageReads.Put(r)
}

func (m *MemoryPool) putWorkspace(w *workspace) { m.workspaces.Put(w) }

// getStreamPage returns a page for a stream consumer.
func (m *MemoryPool) getStreamPage() *streamPage {
	if p, ok := m.streamPages.Get().(*streamPage); ok {
		return p
	}
	return new(streamPage)
}

// putStreamPage recycles a page, unless large messages have made it large.
func (m *MemoryPool) putStreamPage(p *streamPage) {
	if cap(p.buf)+cap(p.scratch)+cap(p.encoded) <= 4*maxConvertedBytes {
		m.streamPages.Put(p)
	}
}
