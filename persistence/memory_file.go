package persistence

import (
	"io"
	"sync"
	"sync/atomic"
)

const (
	memBlockSize  = 64 << 10 // unit of storage; a missing block reads as zeros
	memPageSize   = 4 << 10  // unit in which synced contents are saved before an overwrite
	memSectorSize = 512      // unit that a power failure keeps, loses or tears
)

// memFile holds the contents of a file of a MemoryFS.
type memFile struct {
	handles atomic.Int32 // those that are open

	mu          sync.RWMutex
	blocks      [][]byte
	size        int64
	syncedSize  int64            // size at the last sync
	syncedPages map[int64][]byte // synced contents of each dirty page, by page number; nil means zeros
	freePages   [][]byte         // buffers to reuse in syncedPages
	failedPages map[int64]bool   // pages whose sync failed; they reach the disk only if written again
}

// memHandle is an open file.
type memHandle struct {
	m      *MemoryFS
	f      *memFile
	name   string
	closed atomic.Bool
}

func (h *memHandle) ReadAt(b []byte, off int64) (int, error) {
	h.f.mu.RLock()
	defer h.f.mu.RUnlock()
	if off >= h.f.size {
		return 0, io.EOF
	}
	n := int(min(int64(len(b)), h.f.size-off))
	h.f.read(b[:n], off)
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

func (f *memFile) read(b []byte, off int64) {
	for len(b) > 0 {
		i, at := off/memBlockSize, off%memBlockSize
		n := int(min(int64(len(b)), memBlockSize-at))
		if i < int64(len(f.blocks)) && f.blocks[i] != nil {
			copy(b[:n], f.blocks[i][at:])
		} else {
			clear(b[:n])
		}
		b, off = b[n:], off+int64(n)
	}
}

// hideFailedPages takes the bytes b that were read at off, and replaces those whose sync has failed by the synced ones.
func (f *memFile) hideFailedPages(b []byte, off int64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for p := range f.failedPages {
		start := p * memPageSize
		if from, to := max(start, off), min(start+memPageSize, off+int64(len(b))); from < to {
			if clear(b[from-off : to-off]); f.syncedPages[p] != nil {
				copy(b[from-off:to-off], f.syncedPages[p][from-start:])
			}
		}
	}
}

func (h *memHandle) WriteAt(b []byte, off int64) (int, error) {
	skip, err := h.m.injectFault("write", h.name)
	if skip {
		return 0, err
	}
	h.f.mu.Lock()
	defer h.f.mu.Unlock()
	h.f.save(off, off+int64(len(b)))
	h.f.write(b, off)
	h.f.size = max(h.f.size, off+int64(len(b)))
	return len(b), err
}

func (f *memFile) write(b []byte, off int64) {
	for len(b) > 0 {
		i, at := off/memBlockSize, off%memBlockSize
		for i >= int64(len(f.blocks)) {
			f.blocks = append(f.blocks, nil)
		}
		if f.blocks[i] == nil {
			f.blocks[i] = make([]byte, memBlockSize)
		}
		n := copy(f.blocks[i][at:], b)
		b, off = b[n:], off+int64(n)
	}
}

// save records the synced contents of the pages that cover from..to, before they are modified.
func (f *memFile) save(from, to int64) {
	for p := from / memPageSize; p*memPageSize < to; p++ {
		delete(f.failedPages, p)
		if _, ok := f.syncedPages[p]; ok {
			continue
		}
		if i := p * memPageSize / memBlockSize; i >= int64(len(f.blocks)) || f.blocks[i] == nil {
			f.syncedPages[p] = nil
			continue
		}
		f.syncedPages[p] = f.page(p)
	}
}

func (f *memFile) page(p int64) []byte {
	var b []byte
	if n := len(f.freePages); n > 0 {
		b, f.freePages = f.freePages[n-1], f.freePages[:n-1]
	} else {
		b = make([]byte, memPageSize)
	}
	f.read(b, p*memPageSize)
	return b
}

func (h *memHandle) Datasync() error {
	skip, err := h.m.injectFault("sync", h.name)
	h.f.mu.Lock()
	defer h.f.mu.Unlock()
	if skip || err != nil {
		h.f.failedPages = map[int64]bool{} // like Linux, treat the dirty pages as clean
		for p := range h.f.syncedPages {
			h.f.failedPages[p] = true
		}
		return err
	}
	for p, b := range h.f.syncedPages {
		if h.f.failedPages[p] && p*memPageSize < h.f.size { // a durable truncation frees the pages beyond the end
			continue
		}
		delete(h.f.syncedPages, p)
		delete(h.f.failedPages, p)
		if b != nil && len(h.f.freePages) < 256 {
			h.f.freePages = append(h.f.freePages, b)
		}
	}
	h.f.syncedSize = h.f.size
	return nil
}

func (h *memHandle) Truncate(size int64) error {
	skip, err := h.m.injectFault("truncate", h.name)
	if !skip {
		h.f.resize(size)
	}
	return err
}

func (h *memHandle) Allocate(size int64) error {
	skip, err := h.m.injectFault("allocate", h.name)
	if !skip {
		h.f.resize(size)
	}
	return err
}

func (h *memHandle) Unshare() error { return nil }

func (f *memFile) resize(size int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if size < f.size { // truncated data reads as zeros if the file grows again
		end := min(f.size, int64(len(f.blocks))*memBlockSize)
		f.save(size, end)
		whole := (size + memBlockSize - 1) / memBlockSize
		if edge := min(whole*memBlockSize, end); edge > size {
			f.write(make([]byte, edge-size), size)
		}
		if whole < int64(len(f.blocks)) {
			f.blocks = f.blocks[:whole]
		}
	}
	f.size = size
}

func (h *memHandle) Size() (int64, error) {
	h.f.mu.RLock()
	defer h.f.mu.RUnlock()
	return h.f.size, nil
}

func (h *memHandle) Close() error {
	if !h.closed.Swap(true) {
		h.f.handles.Add(-1)
	}
	return nil
}
