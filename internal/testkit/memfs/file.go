package memfs

import (
	"io"
	"sync"
	"sync/atomic"
)

const (
	blockSize  = 64 << 10 // unit of storage; a missing block reads as zeros
	pageSize   = 4 << 10  // unit in which synced contents are saved before an overwrite
	sectorSize = 512      // unit that a power failure keeps, loses or tears
)

// Contents holds the contents of a file of an FS.
type Contents struct {
	handles atomic.Int32 // those that are open

	mu          sync.RWMutex
	blocks      [][]byte
	Size        int64
	syncedSize  int64            // size at the last sync
	syncedPages map[int64][]byte // synced contents of each dirty page, by page number; nil means zeros
	freePages   [][]byte         // buffers to reuse in syncedPages
	failedPages map[int64]bool   // pages whose sync failed; they reach the disk only if written again
}

// handle is an open file.
type handle struct {
	m      *FS
	f      *Contents
	name   string
	closed atomic.Bool
}

func (h *handle) ReadAt(b []byte, off int64) (int, error) {
	h.f.mu.RLock()
	defer h.f.mu.RUnlock()
	if off >= h.f.Size {
		return 0, io.EOF
	}
	n := int(min(int64(len(b)), h.f.Size-off))
	h.f.Read(b[:n], off)
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// Read fills b with the bytes at off. It takes no lock.
func (f *Contents) Read(b []byte, off int64) {
	for len(b) > 0 {
		i, at := off/blockSize, off%blockSize
		n := int(min(int64(len(b)), blockSize-at))
		if i < int64(len(f.blocks)) && f.blocks[i] != nil {
			copy(b[:n], f.blocks[i][at:])
		} else {
			clear(b[:n])
		}
		b, off = b[n:], off+int64(n)
	}
}

// HideFailedPages takes the bytes b that were read at off, and replaces those whose sync has failed by the synced ones.
func (h *handle) HideFailedPages(b []byte, off int64) {
	f := h.f
	f.mu.RLock()
	defer f.mu.RUnlock()
	for p := range f.failedPages {
		start := p * pageSize
		if from, to := max(start, off), min(start+pageSize, off+int64(len(b))); from < to {
			if clear(b[from-off : to-off]); f.syncedPages[p] != nil {
				copy(b[from-off:to-off], f.syncedPages[p][from-start:])
			}
		}
	}
}

func (h *handle) WriteAt(b []byte, off int64) (int, error) {
	skip, err := h.m.injectFault("write", h.name)
	if skip {
		return 0, err
	}
	h.f.mu.Lock()
	defer h.f.mu.Unlock()
	h.f.save(off, off+int64(len(b)))
	h.f.Write(b, off)
	h.f.Size = max(h.f.Size, off+int64(len(b)))
	return len(b), err
}

// Write stores b at off, and leaves Size unchanged. It takes no lock.
func (f *Contents) Write(b []byte, off int64) {
	for len(b) > 0 {
		i, at := off/blockSize, off%blockSize
		for i >= int64(len(f.blocks)) {
			f.blocks = append(f.blocks, nil)
		}
		if f.blocks[i] == nil {
			f.blocks[i] = make([]byte, blockSize)
		}
		n := copy(f.blocks[i][at:], b)
		b, off = b[n:], off+int64(n)
	}
}

// save records the synced contents of the pages that cover from..to, before they are modified.
func (f *Contents) save(from, to int64) {
	for p := from / pageSize; p*pageSize < to; p++ {
		delete(f.failedPages, p)
		if _, ok := f.syncedPages[p]; ok {
			continue
		}
		if i := p * pageSize / blockSize; i >= int64(len(f.blocks)) || f.blocks[i] == nil {
			f.syncedPages[p] = nil
			continue
		}
		f.syncedPages[p] = f.page(p)
	}
}

func (f *Contents) page(p int64) []byte {
	var b []byte
	if n := len(f.freePages); n > 0 {
		b, f.freePages = f.freePages[n-1], f.freePages[:n-1]
	} else {
		b = make([]byte, pageSize)
	}
	f.Read(b, p*pageSize)
	return b
}

func (h *handle) Datasync() error {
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
		if h.f.failedPages[p] && p*pageSize < h.f.Size { // a durable truncation frees the pages beyond the end
			continue
		}
		delete(h.f.syncedPages, p)
		delete(h.f.failedPages, p)
		if b != nil && len(h.f.freePages) < 256 {
			h.f.freePages = append(h.f.freePages, b)
		}
	}
	h.f.syncedSize = h.f.Size
	return nil
}

func (h *handle) Truncate(size int64) error {
	skip, err := h.m.injectFault("truncate", h.name)
	if !skip {
		h.f.Resize(size)
	}
	return err
}

func (h *handle) Allocate(size int64) error {
	skip, err := h.m.injectFault("allocate", h.name)
	if !skip {
		h.f.Resize(size)
	}
	return err
}

func (h *handle) Unshare() error { return nil }

// Resize cuts or extends the file. It takes no lock.
func (f *Contents) Resize(size int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if size < f.Size { // truncated data reads as zeros if the file grows again
		end := min(f.Size, int64(len(f.blocks))*blockSize)
		f.save(size, end)
		whole := (size + blockSize - 1) / blockSize
		if edge := min(whole*blockSize, end); edge > size {
			f.Write(make([]byte, edge-size), size)
		}
		if whole < int64(len(f.blocks)) {
			f.blocks = f.blocks[:whole]
		}
	}
	f.Size = size
}

func (h *handle) Size() (int64, error) {
	h.f.mu.RLock()
	defer h.f.mu.RUnlock()
	return h.f.Size, nil
}

func (h *handle) Close() error {
	if !h.closed.Swap(true) {
		h.f.handles.Add(-1)
	}
	return nil
}
