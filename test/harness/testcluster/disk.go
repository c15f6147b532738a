package testcluster

import (
	"cmp"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// DiskSize is the capacity of a simulated disk, in bytes.
const DiskSize int64 = 1 << 40

const syncTime = 2 * time.Millisecond

// disk simulates fsyncs, free space and power cuts on a real directory. Real files let reset, restore
// and tests that damage a file work as they do on processes. Directory changes, truncations and the
// writes of a process that has exited by itself are durable; memfs.FS can lose those too.
type disk struct {
	dir string

	mu     sync.Mutex // guards the fields below and all mounts; held during each change to a file
	free   int64
	read   int64 // in bytes, by all processes
	random *rand.Rand
}

func (d *disk) UseSmallDisk() {} // a simulated disk of any size fills immediately
func (d *disk) FillDisk()     { d.setFree(0) }
func (d *disk) FreeDisk()     { d.setFree(DiskSize) }

func (d *disk) setFree(n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.free = n
}

// mount is one process's access to a disk. It implements trial.Disk.
type mount struct {
	persistence.FS
	*disk
	inodes    map[string]*inode
	locks     []io.Closer // a power cut releases them
	syncDelay time.Duration
	frozen    bool
	off       bool
	updated   chan struct{} // closed and replaced by update
}

func (d *disk) mount() *mount {
	return &mount{FS: persistence.OS(d.dir), disk: d, inodes: map[string]*inode{}, updated: make(chan struct{})}
}

// inode holds what a power cut can undo of a file.
type inode struct {
	size     int64
	unsynced []overwrite
	writes   int // counts all writes, including those in unsynced
	handles  int // those that are open
}

// overwrite is the state before one write.
type overwrite struct {
	offset, size int64
	data         []byte
}

// update changes the state that running fsyncs depend on.
func (m *mount) update(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
	close(m.updated)
	m.updated = make(chan struct{})
}

// do runs a file operation unless the power is off.
func (m *mount) do(operation func() error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.off {
		return memfs.ErrPowerCut
	}
	return operation()
}

func (m *mount) sync(operation func() error) error { return m.after(syncTime, operation) }

// after waits for d and any injected delay, and then calls do.
func (m *mount) after(d time.Duration, operation func() error) error {
	for began := time.Now(); ; {
		m.mu.Lock()
		left, updated, off := d+m.syncDelay-time.Since(began), m.updated, m.off
		if m.frozen {
			left = time.Hour
		}
		m.mu.Unlock()
		if left <= 0 || off {
			return m.do(operation)
		}
		select {
		case <-time.After(left):
		case <-updated:
		}
	}
}

// cutPower makes all further operations fail, and discards, tears or keeps each unsynced write.
func (m *mount) cutPower() (err error) {
	m.update(func() {
		m.off = true
		for _, name := range slices.Sorted(maps.Keys(m.inodes)) {
			if unsynced := m.inodes[name].unsynced; len(unsynced) > 0 {
				err = errors.Join(err, m.undo(name, unsynced))
			}
		}
	})
	for _, lock := range m.locks { // no longer changes
		_ = lock.Close() // the node may have closed it
	}
	return err
}

func (m *mount) undo(name string, writes []overwrite) error {
	f, err := m.FS.OpenFile(name, false)
	if errors.Is(err, os.ErrNotExist) { // a reset or the test has removed it
		return nil
	} else if err != nil {
		return err
	}
	all := m.random.IntN(2) == 0
	for _, w := range slices.Backward(writes) {
		kept := 0
		if !all {
			kept = []int{0, m.random.IntN(len(w.data) + 1), len(w.data)}[m.random.IntN(3)]
		}
		_, failed := f.WriteAt(w.data[kept:], w.offset+int64(kept))
		err = errors.Join(err, failed)
	}
	if all {
		err = errors.Join(err, f.Truncate(writes[0].size))
	}
	return errors.Join(err, f.Close())
}

func (m *mount) OpenFile(name string, create bool) (opened persistence.File, err error) {
	err = m.do(func() error {
		path := filepath.Join(m.dir, name)
		if _, missing := os.Stat(path); missing != nil && create {
			delete(m.inodes, name)
			_ = os.MkdirAll(filepath.Dir(path), 0o700) // saves OpenFile a real fsync; it reports any error
		}
		f, err := m.FS.OpenFile(name, create)
		if err != nil {
			return err
		}
		if m.inodes[name] == nil {
			m.inodes[name] = new(inode)
		}
		opened = &file{File: f, m: m, inode: m.inodes[name]}
		m.inodes[name].handles++
		m.inodes[name].size, err = f.Size()
		return err
	})
	return opened, err
}

// Rename refuses to replace an open file, as Windows does. The exception is compaction: these nodes use sendfile, whose
// readers keep a stream's file open, but which only Linux has.
func (m *mount) Rename(from, to string) error {
	return m.do(func() error {
		if old := m.inodes[to]; old != nil && old.handles > 0 && from != to && filepath.Ext(from) != ".compacting" {
			return &os.LinkError{Op: "rename over an open file", Old: from, New: to, Err: os.ErrPermission}
		}
		replaced, missing := os.Stat(filepath.Join(m.dir, to))
		err := m.FS.Rename(from, to)
		if err == nil {
			if missing == nil {
				m.free += replaced.Size()
			}
			m.inodes[to] = cmp.Or(m.inodes[from], new(inode))
			delete(m.inodes, from)
		}
		return err
	})
}

func (m *mount) Remove(name string) error {
	return m.do(func() error {
		if info, err := os.Stat(filepath.Join(m.dir, name)); err == nil {
			m.free += info.Size()
		}
		delete(m.inodes, name)
		return m.FS.Remove(name)
	})
}

func (m *mount) SyncDir(string) error { return m.sync(func() error { return nil }) }

// Free is as slow as a delayed fsync, as on a network file system.
func (m *mount) Free() (free int64, err error) {
	err = m.after(0, func() error { free = m.free; return nil })
	return free, err
}

func (m *mount) Lock(name string) (lock io.Closer, err error) {
	err = m.do(func() (err error) {
		if lock, err = m.FS.Lock(name); err == nil {
			m.locks = append(m.locks, lock)
		}
		return err
	})
	return lock, err
}

func (m *mount) OpenMeta(name string) (opened persistence.Meta, err error) {
	err = m.do(func() error {
		store, err := persistence.OpenMeta(name)
		if err == nil {
			persistence.SkipMetaSyncs(store)
			opened, m.locks = metaFile{store, m}, append(m.locks, store)
		}
		return err
	})
	return opened, err
}

// metaFile applies each commit at the end of its fsync, so a power cut loses the whole commit.
type metaFile struct {
	persistence.Meta
	m *mount
}

func (f metaFile) Commit(changes []persistence.Change) error {
	return f.m.sync(func() error { return f.Meta.Commit(changes) })
}

type file struct {
	persistence.File
	m *mount
	*inode
	closed bool
}

func (f *file) Close() error {
	f.m.mu.Lock()
	if !f.closed {
		f.closed, f.handles = true, f.handles-1
	}
	f.m.mu.Unlock()
	return f.File.Close()
}

// SyscallConn lets a node choose sendfile, but keeps all reads in ReadAt.
func (f *file) SyscallConn() (syscall.RawConn, error) { return nil, errors.ErrUnsupported }

// resize accounts for a new size.
func (f *file) resize(size int64) error {
	if size-f.size > f.m.free {
		return syscall.ENOSPC
	}
	f.m.free, f.size = f.m.free-(size-f.size), size
	return nil
}

// ReadAt is as slow as a delayed fsync, as if nothing were cached.
func (f *file) ReadAt(b []byte, offset int64) (int, error) {
	_ = f.m.after(0, func() error { f.m.read += int64(len(b)); return nil }) // a read after a power cut is harmless
	return f.File.ReadAt(b, offset)
}

func (f *file) WriteAt(b []byte, offset int64) (n int, err error) {
	err = f.m.do(func() (err error) {
		before := overwrite{offset, f.size, make([]byte, len(b))}
		if offset < f.size {
			if _, err := f.File.ReadAt(before.data, offset); err != nil && err != io.EOF {
				return err
			}
		}
		if err = f.resize(max(f.size, offset+int64(len(b)))); err == nil {
			f.unsynced, f.writes = append(f.unsynced, before), f.writes+1
			n, err = f.File.WriteAt(b, offset)
		}
		return err
	})
	return n, err
}

// Datasync covers only the writes that preceded the call.
func (f *file) Datasync() error {
	f.m.mu.Lock()
	covered := f.writes
	f.m.mu.Unlock()
	return f.m.sync(func() error {
		f.unsynced = slices.Delete(f.unsynced, 0, max(0, len(f.unsynced)-(f.writes-covered)))
		return nil
	})
}

func (f *file) Truncate(size int64) error {
	return f.m.do(func() error {
		if err := f.resize(size); err != nil {
			return err
		}
		for i := range f.unsynced {
			w := &f.unsynced[i]
			w.size, w.data = size, w.data[:max(0, min(int64(len(w.data)), size-w.offset))]
		}
		return f.File.Truncate(size)
	})
}

func (f *file) Allocate(size int64) error { return f.Truncate(size) }
func (f *file) Unshare() error            { return nil }
