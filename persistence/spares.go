package persistence

import (
	"errors"
	"fmt"
)

// spare is a file in the log directory that is not currently a segment. It was either preallocated
// or recycled from a reclaimed segment.
type spare struct {
	name    string
	size    int64
	file    File  // nil if not open
	written int64 // see segmentFile
}

// sparePool holds the spare files. fileManager.prepMu guards it.
type sparePool struct {
	list   []spare
	serial uint64 // number in the name of the newest spare
}

// maxSpares is how many spares are kept after a segment is reclaimed. One of them is the reserve,
// which holds settles and copies while the disk is full.
const maxSpares = 2

// spareBytes returns the total size of the spares. It may block while a file is being prepared.
func (f *fileManager) spareBytes() int64 {
	f.prepMu.Lock()
	defer f.unlockPrep()
	return f.pool.size()
}

func (p *sparePool) size() (n int64) {
	for _, s := range p.list {
		n += s.size
	}
	return n
}

// unlockPrep publishes the size of the spares and releases prepMu.
func (f *fileManager) unlockPrep() {
	f.lastSpareBytes.Store(f.pool.size())
	f.prepMu.Unlock()
}

// ensureReserve makes sure that there is a spare of at least the given size.
func (f *fileManager) ensureReserve(size int64) error {
	f.prepMu.Lock()
	defer f.unlockPrep()
	for _, s := range f.pool.list {
		if s.size >= size {
			return nil
		}
	}
	sp, err := f.newSpare(size)
	if IsNoSpace(err) && len(f.pool.list) > 0 {
		sp, err = f.mergeSpares(size)
	}
	if err != nil {
		return err
	}
	f.pool.list = append(f.pool.list, sp)
	return f.trimSpares(1, size)
}

// takeSpare returns an open spare of the given size and removes it from the pool. It prefers an
// existing spare of that size, then a new file, and on a full disk resizes another spare. f.prepMu
// must be held.
func (f *fileManager) takeSpare(size int64) (spare, error) {
	for i := range f.pool.list {
		if f.pool.list[i].size == size {
			return f.openSpare(i, size)
		}
	}
	sp, err := f.newSpare(size)
	if !IsNoSpace(err) || len(f.pool.list) == 0 {
		return sp, err
	}
	for i := range f.pool.list {
		if f.pool.list[i].size >= size {
			return f.openSpare(i, size)
		}
	}
	return f.mergeSpares(size)
}

// mergeSpares deletes all spares but one to free their space, and returns the remaining spare grown
// to size. f.prepMu must be held.
func (f *fileManager) mergeSpares(size int64) (spare, error) {
	before := f.pool.size()
	if err := f.trimSpares(1, size); err != nil {
		return spare{}, err
	}
	sp, err := f.openSpare(0, size)
	if err != nil {
		f.restoreSpares(before)
	}
	return sp, err
}

// restoreSpares takes back the space that the spares have given up in vain, before another writer uses it. total is
// their former size. f.prepMu must be held.
func (f *fileManager) restoreSpares(total int64) {
	var sp spare
	var err error
	switch lost := total - f.pool.size(); {
	case lost <= 0:
		return
	case len(f.pool.list) > 0:
		sp, err = f.openSpare(0, f.pool.list[0].size+lost)
	default:
		sp, err = f.newSpare(lost)
	}
	if err == nil {
		f.pool.list = append(f.pool.list, sp)
	}
}

// newSpare creates and preallocates a spare file without adding it to the pool. f.prepMu must be
// held.
func (f *fileManager) newSpare(size int64) (spare, error) {
	f.pool.serial++
	sp := spare{name: spareName(f.pool.serial), size: size}
	file, err := f.fs.OpenFile(sp.name, true)
	if err != nil {
		return spare{}, err
	}
	sp.file = file
	if err = file.Allocate(size); err != nil {
		return spare{}, errors.Join(err, f.discard(sp))
	}
	return sp, nil
}

// openSpare opens spare i, resizes it and removes it from the pool. After an error the spare stays
// in the pool. f.prepMu must be held.
func (f *fileManager) openSpare(i int, size int64) (spare, error) {
	sp := &f.pool.list[i]
	var err error
	if sp.file == nil {
		if sp.file, err = f.fs.OpenFile(sp.name, false); err != nil {
			return spare{}, err
		}
	}
	if sp.size != size {
		if err := sp.file.Allocate(size); err != nil {
			return spare{}, err
		}
		sp.size = size
	}
	taken := *sp
	f.pool.list = append(f.pool.list[:i], f.pool.list[i+1:]...)
	return taken, nil
}

// recycle turns the file of a reclaimed segment into a spare. The rename is durable before the file
// is reused; otherwise a crash could bring the segment back with the contents of another. size is
// that of the file, and want that of the next segment that will be needed.
func (f *fileManager) recycle(s *segment, file File, size, want int64) error {
	f.prepMu.Lock()
	defer f.unlockPrep()
	f.pool.serial++
	sp := spare{name: spareName(f.pool.serial), size: size, file: file, written: size}
	if s.file.sparse {
		sp.written = 0
	}
	err := f.fs.Rename(segmentName(s.number), sp.name)
	full := IsNoSpace(err) // a rename can need space on XFS
	if full {
		sp.name = segmentName(s.number)
		err = f.discard(sp)
	}
	if err == nil {
		err = f.fs.SyncDir(logDir)
	}
	if err != nil {
		return fmt.Errorf("recycle segment %016x: %w", s.number, err)
	}
	if !full {
		err = f.addSpare(sp)
	}
	if err == nil {
		err = f.trimSpares(maxSpares, want)
	}
	select {
	case f.freed <- struct{}{}:
	default:
	}
	return err
}

// shrinkReserve reduces the pool to at most one spare of at most size bytes.
func (f *fileManager) shrinkReserve(size int64) error {
	f.prepMu.Lock()
	defer f.unlockPrep()
	if err := f.trimSpares(1, size); err != nil || len(f.pool.list) == 0 || f.pool.list[0].size <= size {
		return err
	}
	sp, err := f.openSpare(0, size)
	if err == nil {
		f.pool.list = append(f.pool.list, sp)
	}
	return err
}

// addSpare adds a previously used file to the pool if overwriting it needs no new disk space, and
// deletes it otherwise.
func (f *fileManager) addSpare(sp spare) (err error) {
	if sp.file == nil {
		sp.file, err = f.fs.OpenFile(sp.name, false)
	}
	if err == nil {
		err = sp.file.Unshare()
	}
	if err != nil {
		return f.discard(sp)
	}
	f.pool.list = append(f.pool.list, sp)
	return nil
}

// trimSpares deletes spares until only keep remain, starting with those whose size is not want.
// f.prepMu must be held.
func (f *fileManager) trimSpares(keep int, want int64) error {
	for len(f.pool.list) > keep {
		i := 0
		for j := range f.pool.list {
			if f.pool.list[j].size != want {
				i = j
				break
			}
		}
		sp := f.pool.list[i]
		f.pool.list = append(f.pool.list[:i], f.pool.list[i+1:]...)
		if err := f.discard(sp); err != nil {
			return err
		}
	}
	return nil
}

// recycleUnused turns the file of a segment that was never written to into a spare. It does nothing
// if the segment has no file.
func (f *fileManager) recycleUnused(s *segment) error {
	size := s.allocated.Load() // the planned size may have changed since the file was created
	if size == 0 {
		return nil
	}
	f.release(s)
	err := f.recycle(s, f.detach(s), size, size)
	s.allocated.Store(0)
	return err
}

// releaseUnusedFiles deletes all spares and unwritten segment files, and reports whether there were
// any. A segment that loses its file gets a new one when the committer reaches it. Errors are
// ignored; the disk then just stays full.
func (c *committer) releaseUnusedFiles() bool {
	c.roundMu.Lock()
	defer c.roundMu.Unlock()
	l := c.log
	l.work.preallocMu.Lock() // keep the cleaner from preallocating meanwhile
	defer l.work.preallocMu.Unlock()
	_ = c.recycleUnused()
	f := &l.files
	f.prepMu.Lock()
	defer f.unlockPrep()
	before := len(f.pool.list)
	_ = f.trimSpares(0, 0)
	return len(f.pool.list) < before
}

// DropSpares deletes the spare files of a log that is not open, to free space for a startup on a
// full disk.
func DropSpares(fsys FS) error {
	names, err := fsys.ReadDir(logDir)
	for _, name := range names {
		if _, spare, ok := parseName(name); ok && spare && err == nil {
			err = fsys.Remove(logDir + "/" + name)
		}
	}
	return err
}

// discard closes and deletes the file of a spare.
func (f *fileManager) discard(sp spare) error {
	if sp.file != nil {
		sp.file.Close() // the contents do not matter
	}
	return f.fs.Remove(sp.name)
}

// shrinkSpares frees n bytes of the spares, or all their space if that is less. f.prepMu must be
// held.
func (f *fileManager) shrinkSpares(n int64) error {
	for n > 0 && len(f.pool.list) > 0 {
		size := f.pool.list[0].size
		if size-n < segHeaderSize {
			if err := f.trimSpares(len(f.pool.list)-1, 0); err != nil {
				return err
			}
			n -= size
			continue
		}
		sp, err := f.openSpare(0, size-n)
		if err != nil {
			return err
		}
		f.pool.list = append(f.pool.list, sp)
		return nil
	}
	return nil
}
