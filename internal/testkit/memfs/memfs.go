// Package memfs is a file system in memory that simulates power cuts. It implements persistence.FS without importing
// it, because the tests of package persistence use it too.
package memfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
)

// ErrPowerCut is returned by the calls of an FS after a simulated power failure.
var ErrPowerCut = errors.New("power is off")

// ErrLocked stands for persistence.ErrLocked.
var ErrLocked = errors.New("locked")

// File is the same type as persistence.File.
type File = interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Datasync() error
	Truncate(size int64) error
	Allocate(size int64) error
	Unshare() error
	Size() (int64, error)
}

// FS is an in-memory persistence.FS. It tracks which writes and directory changes have been synced, so
// that Crash can simulate what a power failure leaves behind. Like Windows, it refuses to replace an open file.
//
// To corrupt it, a test may change Names, Stable and their files while nothing else uses them.
type FS struct {
	mu         sync.Mutex
	Names      map[string]*Contents // current directory entries
	Stable     map[string]*Contents // entries as of the last SyncDir of their directory
	ops        []dirOp              // unsynced directory changes, oldest first
	locked     map[string]bool
	fault      func(call int, op, name string) error
	calls      int
	poweredOff bool // the power has failed
	posix      bool // see AllowReplacingOpenFiles
}

// dirOp is a change to a directory: a rename, a creation (from is empty) or a removal (to is
// empty).
type dirOp struct {
	from, to string
	file     *Contents // the file that is created, renamed or removed
}

// New returns an empty file system.
func New() *FS {
	return &FS{Names: map[string]*Contents{}, Stable: map[string]*Contents{}, locked: map[string]bool{}}
}

// AllowReplacingOpenFiles lets Rename replace an open file, for tests of code that never runs on Windows.
func (m *FS) AllowReplacingOpenFiles() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.posix = true
}

// SetFault installs f, which is called before every mutating call. Calls are numbered from 1, and
// op is "create", "write", "sync", "truncate", "allocate", "rename", "remove" or "syncdir". If f
// returns an error, the call fails and has no effect. ErrPowerCut simulates a power failure: that
// call may still take effect, but nothing is synced from then on. f may block and may be called
// concurrently.
func (m *FS) SetFault(f func(call int, op, name string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
}

// Calls returns the number of mutating calls so far.
func (m *FS) Calls() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.calls
}

// injectFault runs the fault hook at the start of every mutating call. If skip is true, the call
// must have no effect.
func (m *FS) injectFault(op, name string) (skip bool, err error) {
	m.mu.Lock()
	if m.poweredOff {
		m.mu.Unlock()
		return true, ErrPowerCut
	}
	m.calls++
	call, fault := m.calls, m.fault
	m.mu.Unlock()
	if fault == nil {
		return false, nil
	}
	err = fault(call, op, name)
	if errors.Is(err, ErrPowerCut) {
		m.mu.Lock()
		m.poweredOff = true
		m.mu.Unlock()
		return op == "sync" || op == "syncdir", err
	}
	return err != nil, err
}

// OpenFile implements persistence.FS.
func (m *FS) OpenFile(name string, create bool) (File, error) {
	f, err := m.lookup(name)
	if f == nil && err == nil && create {
		f, err = m.create(name)
	} else if f == nil && err == nil {
		err = fmt.Errorf("open %s: %w", name, fs.ErrNotExist)
	}
	if err != nil {
		return nil, err
	}
	f.handles.Add(1)
	return &handle{m: m, f: f, name: name}, nil
}

func (m *FS) lookup(name string) (*Contents, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.poweredOff {
		return nil, ErrPowerCut
	}
	return m.Names[name], nil
}

func (m *FS) create(name string) (*Contents, error) {
	skip, err := m.injectFault("create", name)
	if skip {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	f := &Contents{syncedPages: map[int64][]byte{}}
	m.Names[name] = f
	m.ops = append(m.ops, dirOp{to: name, file: f})
	return f, err
}

// ReadDir implements persistence.FS.
func (m *FS) ReadDir(dir string) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.poweredOff {
		return nil, ErrPowerCut
	}
	var names []string
	for name := range m.Names {
		if path.Dir(name) == path.Clean(dir) {
			names = append(names, path.Base(name))
		}
	}
	slices.Sort(names)
	return names, nil
}

// Rename implements persistence.FS.
func (m *FS) Rename(from, to string) error {
	return m.applyDirOp("rename", dirOp{from: from, to: to})
}

// Remove implements persistence.FS.
func (m *FS) Remove(name string) error { return m.applyDirOp("remove", dirOp{from: name}) }

func (m *FS) applyDirOp(op string, d dirOp) error {
	if f, err := m.lookup(d.from); err != nil {
		return err
	} else if f == nil {
		return fmt.Errorf("%s %s: %w", op, d.from, fs.ErrNotExist)
	}
	skip, err := m.injectFault(op, d.from)
	if !skip {
		m.mu.Lock()
		defer m.mu.Unlock()
		if old := m.Names[d.to]; old != nil && d.to != d.from && old.handles.Load() > 0 && !m.posix {
			return fmt.Errorf("rename %s: %s is open: %w", d.from, d.to, fs.ErrPermission)
		}
		d.file = m.Names[d.from]
		d.apply(m.Names)
		m.ops = append(m.ops, d)
	}
	return err
}

func (d dirOp) apply(names map[string]*Contents) {
	if d.from != "" {
		// The file's creation or last rename did not reach the disk. An earlier file may still have the name, but a
		// rename never moves that one instead.
		if d.to != "" && names[d.from] != d.file {
			return
		}
		delete(names, d.from)
	}
	if d.to != "" {
		names[d.to] = d.file
	}
}

// Free implements persistence.FS. An FS never fills up.
func (m *FS) Free() (int64, error) { return math.MaxInt64 / 2, nil }

// SyncDir implements persistence.FS.
func (m *FS) SyncDir(dir string) error {
	if skip, err := m.injectFault("syncdir", dir); skip || err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ops = slices.DeleteFunc(m.ops, func(d dirOp) bool {
		if path.Dir(d.from+d.to) != path.Clean(dir) && !strings.HasPrefix(d.from+d.to, path.Clean(dir)+"/") {
			return false
		}
		d.apply(m.Stable)
		return true
	})
	return nil
}

// Lock implements persistence.FS.
func (m *FS) Lock(name string) (io.Closer, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.poweredOff {
		return nil, ErrPowerCut
	}
	if m.locked[name] {
		return nil, fmt.Errorf("in-memory file system is in use: %w", ErrLocked)
	}
	m.locked[name] = true
	return unlocker{m, name}, nil
}

type unlocker struct {
	m    *FS
	name string
}

func (u unlocker) Close() error {
	u.m.mu.Lock()
	defer u.m.mu.Unlock()
	delete(u.m.locked, u.name)
	return nil
}

// Crash returns a copy of the file system as a power failure at this moment might leave it. Synced
// data always survives. Each 512-byte sector of an unsynced write is kept, lost or torn. Each
// unsynced creation, rename, removal or size change is kept or lost. rng makes all these choices,
// and m is not modified.
func (m *FS) Crash(rng *rand.Rand) *FS {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := New()
	out.posix = m.posix
	for name, f := range m.Stable {
		out.Names[name] = f
	}
	keep := [...]float64{0, 0.1, 0.5, 0.9, 1}[rng.IntN(5)]
	for _, op := range m.ops {
		if rng.Float64() < keep {
			op.apply(out.Names)
		}
	}
	copies := map[*Contents]*Contents{}
	for _, name := range sortedNames(out.Names) { // sorted, so that a seed is reproducible
		f := out.Names[name]
		if copies[f] == nil {
			copies[f] = f.crash(rng, keep)
		}
		out.Names[name] = copies[f]
		out.Stable[name] = copies[f]
	}
	return out
}

// crash returns a copy of the file as a power failure might leave it. keep is the probability that
// an unsynced change survives.
func (f *Contents) crash(rng *rand.Rand, keep float64) *Contents {
	f.mu.RLock()
	defer f.mu.RUnlock()
	c := &Contents{syncedPages: map[int64][]byte{}, Size: f.Size}
	if rng.Float64() >= keep {
		c.Size = f.syncedSize
	}
	for _, b := range f.blocks {
		if b != nil {
			b = append([]byte(nil), b...)
		}
		c.blocks = append(c.blocks, b)
	}
	old, now := make([]byte, pageSize), make([]byte, pageSize)
	for _, p := range sortedPages(f.syncedPages) {
		clear(old)
		copy(old, f.syncedPages[p])
		f.Read(now, p*pageSize)
		for s := 0; s < pageSize; s += sectorSize {
			cut := s // bytes before this offset have the new contents
			if x := rng.Float64(); x < keep*0.95 {
				cut = s + sectorSize
			} else if x < keep {
				cut = s + rng.IntN(sectorSize)
			}
			copy(old[s:cut], now[s:cut])
		}
		c.Write(old, p*pageSize)
	}
	if blocks := (c.Size + blockSize - 1) / blockSize; blocks < int64(len(c.blocks)) {
		c.blocks = c.blocks[:blocks]
	}
	c.clearFrom(c.Size)
	c.syncedSize = c.Size
	return c
}

// clearFrom zeroes the part of the last block that lies beyond size.
func (f *Contents) clearFrom(size int64) {
	i := size / blockSize
	if i < int64(len(f.blocks)) && f.blocks[i] != nil {
		clear(f.blocks[i][size%blockSize:])
	}
}

func sortedNames(m map[string]*Contents) []string { return slices.Sorted(maps.Keys(m)) }

func sortedPages(m map[int64][]byte) []int64 { return slices.Sorted(maps.Keys(m)) }

// CloneSynced returns a copy of the file system in which everything is synced, as after a process
// kill.
func (m *FS) CloneSynced() *FS {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := New()
	for name, f := range m.Names {
		f.mu.RLock()
		c := &Contents{syncedPages: map[int64][]byte{}, Size: f.Size, syncedSize: f.Size}
		for _, b := range f.blocks {
			c.blocks = append(c.blocks, append([]byte(nil), b...))
		}
		f.mu.RUnlock()
		out.Names[name], out.Stable[name] = c, c
	}
	return out
}
