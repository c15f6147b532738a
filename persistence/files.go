package persistence

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/iolock"
)

// maxOpenFiles limits how many files of sealed segments stay open for readers.
const maxOpenFiles = 64

// segmentFile is the file of a segment. fileManager.mu guards all fields except written and sparse, which
// only the committer and recovery set.
type segmentFile struct {
	file    File  // nil while closed
	users   int   // current readers, plus the committer until it seals the segment
	dropped bool  // the segment was reclaimed; new readers are refused
	written int64 // all bytes before this offset have been written, possibly before recycling
	sparse  bool  // the committer has left holes, which are an exception to that
}

func (h *segmentFile) writeAt(b []byte, off uint32) error {
	_, err := h.file.WriteAt(b, int64(off))
	return err
}

// fileManager opens and closes segment files, and owns the spare files.
type fileManager struct {
	fs     FS
	prepMu iolock.Mutex  // held while a file is prepared or recycled, including I/O; taken before mu
	pool   sparePool     // guarded by prepMu
	oldest uint64        // the bound for new segments (see bounds.go); guarded by prepMu
	freed  chan struct{} // signalled after a file is recycled

	lastSpareBytes atomic.Int64 // the size of pool when prepMu was last released

	mu     sync.Mutex // guards the fields below
	idle   sync.Cond  // signalled when a segment loses its last user
	open   []*segment // sealed segments with an open file, least recently used first
	closed bool       // the log is closed
}

// acquire returns the file of a segment for reading, opening it if necessary. The caller must call
// release. acquire returns ErrMoved if the segment was reclaimed.
func (f *fileManager) acquire(s *segment) (File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	h := &s.file
	switch {
	case f.closed:
		return nil, ErrClosed
	case h.dropped:
		return nil, ErrMoved
	case h.file == nil:
		file, err := f.fs.OpenFile(segmentName(s.number), false)
		if err != nil {
			return nil, err
		}
		h.file = file
		f.open = append(f.open, s)
		f.evictLocked()
	default:
		f.touchLocked(s)
	}
	h.users++
	return h.file, nil
}

func (f *fileManager) release(s *segment) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if s.file.users--; s.file.users == 0 {
		f.idle.Broadcast()
	}
}

// releaseSealed drops the committer's reference to a segment that has been sealed. From then on the
// file may be closed whenever it has no readers.
func (f *fileManager) releaseSealed(s *segment) {
	f.mu.Lock()
	if !slices.Contains(f.open, s) {
		f.open = append(f.open, s)
	}
	f.evictLocked()
	f.mu.Unlock()
	f.release(s)
}

// touchLocked moves s to the most recently used end of f.open. The active segment is not in that
// list.
func (f *fileManager) touchLocked(s *segment) {
	last := len(f.open) - 1
	if last < 0 || f.open[last] == s {
		return
	}
	if i := slices.Index(f.open, s); i >= 0 {
		copy(f.open[i:], f.open[i+1:])
		f.open[last] = s
	}
}

// evictLocked closes the least recently used idle files until at most maxOpenFiles are open.
func (f *fileManager) evictLocked() {
	for i := 0; i < len(f.open) && len(f.open) > maxOpenFiles; {
		s := f.open[i]
		if s.file.users > 0 {
			i++
			continue
		}
		s.file.file.Close() // an error is harmless: the file is synced
		s.file.file = nil
		f.open = slices.Delete(f.open, i, i+1)
	}
}

// detach refuses new readers of a segment, waits for the current ones, and returns the file, or nil
// if the file is closed.
func (f *fileManager) detach(s *segment) File {
	f.mu.Lock()
	defer f.mu.Unlock()
	s.file.dropped = true
	for s.file.users > 0 {
		f.idle.Wait()
	}
	f.open = slices.DeleteFunc(f.open, func(o *segment) bool { return o == s })
	file := s.file.file
	s.file.file = nil
	return file
}

// attach makes sp the file of s, with the committer as its first user.
func (f *fileManager) attach(s *segment, sp spare) {
	f.mu.Lock()
	defer f.mu.Unlock()
	s.file = segmentFile{file: sp.file, users: 1, written: sp.written}
	s.allocated.Store(sp.size)
}

// close closes the spares and the files of segs. An element of segs may be nil.
func (f *fileManager) close(segs []*segment) error {
	f.prepMu.Lock()
	defer f.unlockPrep()
	f.mu.Lock()
	defer f.mu.Unlock()
	var errs []error
	for _, s := range segs {
		if s != nil && s.file.file != nil {
			errs = append(errs, s.file.file.Close())
			s.file.file = nil
		}
	}
	for _, s := range f.pool.list {
		if s.file != nil {
			errs = append(errs, s.file.Close())
		}
	}
	f.open, f.pool.list, f.closed = nil, nil, true
	return errors.Join(errs...)
}
