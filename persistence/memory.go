package persistence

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

// ErrPowerCut is returned by the calls of a MemoryFS after a simulated power failure.
var ErrPowerCut = errors.New("power is off")

// MemoryFS is an in-memory FS. It tracks which writes and directory changes have been synced, so
// that Crash can simulate what a power failure leaves behind. Like Windows, it refuses to replace an open file.
type MemoryFS struct {
	mu         sync.Mutex
	names      map[string]*memFile // current directory entries
	stable     map[string]*memFile // entries as of the last SyncDir of their directory
	ops        []dirOp             // unsynced directory changes, oldest first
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
	file     *memFile // the new file of a creation
}

// NewMemoryFS returns an empty file system.
func NewMemoryFS() *MemoryFS {
	return &MemoryFS{names: map[string]*memFile{}, stable: map[string]*memFile{}, locked: map[string]bool{}}
}

// AllowReplacingOpenFiles lets Rename replace an open file, for tests of code that never runs on Windows.
func (m *MemoryFS) AllowReplacingOpenFiles() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.posix = true
}

// SetFault installs f, which is called before every mutating call. Calls are numbered from 1, and
// op is "create", "write", "sync", "truncate", "allocate", "rename", "remove" or "syncdir". If f
// returns an error, the call fails and has no effect. ErrPowerCut simulates a power failure: that
// call may still take effect, but nothing is synced from then on. f may block and may be called
// concurrently.
func (m *MemoryFS) SetFault(f func(call int, op, name string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
}

// Calls returns the number of mutating calls so far.
func (m *MemoryFS) Calls() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.calls
}

// injectFault runs the fault hook at the start of every mutating call. If skip is true, the call
// must have no effect.
func (m *MemoryFS) injectFault(op, name string) (skip bool, err error) {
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

// OpenFile implements FS.
func (m *MemoryFS) OpenFile(name string, create bool) (File, error) {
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
	return &memHandle{m: m, f: f, name: name}, nil
}

func (m *MemoryFS) lookup(name string) (*memFile, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.poweredOff {
		return nil, ErrPowerCut
	}
	return m.names[name], nil
}

func (m *MemoryFS) create(name string) (*memFile, error) {
	skip, err := m.injectFault("create", name)
	if skip {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	f := &memFile{syncedPages: map[int64][]byte{}}
	m.names[name] = f
	m.ops = append(m.ops, dirOp{to: name, file: f})
	return f, err
}

// ReadDir implements FS.
func (m *MemoryFS) ReadDir(dir string) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.poweredOff {
		return nil, ErrPowerCut
	}
	var names []string
	for name := range m.names {
		if path.Dir(name) == path.Clean(dir) {
			names = append(names, path.Base(name))
		}
	}
	slices.Sort(names)
	return names, nil
}

// Rename implements FS.
func (m *MemoryFS) Rename(from, to string) error {
	return m.applyDirOp("rename", dirOp{from: from, to: to})
}

// Remove implements FS.
func (m *MemoryFS) Remove(name string) error { return m.applyDirOp("remove", dirOp{from: name}) }

func (m *MemoryFS) applyDirOp(op string, d dirOp) error {
	if f, err := m.lookup(d.from); err != nil {
		return err
	} else if f == nil {
		return fmt.Errorf("%s %s: %w", op, d.from, fs.ErrNotExist)
	}
	skip, err := m.injectFault(op, d.from)
	if !skip {
		m.mu.Lock()
		defer m.mu.Unlock()
		if old := m.names[d.to]; old != nil && d.to != d.from && old.handles.Load() > 0 && !m.posix {
			return fmt.Errorf("rename %s: %s is open: %w", d.from, d.to, fs.ErrPermission)
		}
		d.apply(m.names)
		m.ops = append(m.ops, d)
	}
	return err
}

func (d dirOp) apply(names map[string]*memFile) {
	f := d.file
	if d.from != "" {
		f = names[d.from]
		if f == nil { // the file's creation or last rename did not reach the disk
			return
		}
		delete(names, d.from)
	}
	if d.to != "" {
		names[d.to] = f
	}
}

// Free implements FS. A MemoryFS never fills up.
func (m *MemoryFS) Free() (int64, error) { return math.MaxInt64 / 2, nil }

// SyncDir implements FS.
func (m *MemoryFS) SyncDir(dir string) error {
	if skip, err := m.injectFault("syncdir", dir); skip || err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ops = slices.DeleteFunc(m.ops, func(d dirOp) bool {
		if path.Dir(d.from+d.to) != path.Clean(dir) && !strings.HasPrefix(d.from+d.to, path.Clean(dir)+"/") {
			return false
		}
		d.apply(m.stable)
		return true
	})
	return nil
}

// Lock implements FS.
func (m *MemoryFS) Lock(name string) (io.Closer, error) {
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
	m    *MemoryFS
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
func (m *MemoryFS) Crash(rng *rand.Rand) *MemoryFS {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := NewMemoryFS()
	out.posix = m.posix
	for name, f := range m.stable {
		out.names[name] = f
	}
	keep := [...]float64{0, 0.1, 0.5, 0.9, 1}[rng.IntN(5)]
	for _, op := range m.ops {
		if rng.Float64() < keep {
			op.apply(out.names)
		}
	}
	copies := map[*memFile]*memFile{}
	for _, name := range sortedNames(out.names) { // sorted, so that a seed is reproducible
		f := out.names[name]
		if copies[f] == nil {
			copies[f] = f.crash(rng, keep)
		}
		out.names[name] = copies[f]
		out.stable[name] = copies[f]
	}
	return out
}

// crash returns a copy of the file as a power failure might leave it. keep is the probability that
// an unsynced change survives.
func (f *memFile) crash(rng *rand.Rand, keep float64) *memFile {
	f.mu.RLock()
	defer f.mu.RUnlock()
	c := &memFile{syncedPages: map[int64][]byte{}, size: f.size}
	if rng.Float64() >= keep {
		c.size = f.syncedSize
	}
	for _, b := range f.blocks {
		if b != nil {
			b = append([]byte(nil), b...)
		}
		c.blocks = append(c.blocks, b)
	}
	old, now := make([]byte, memPageSize), make([]byte, memPageSize)
	for _, p := range sortedPages(f.syncedPages) {
		clear(old)
		copy(old, f.syncedPages[p])
		f.read(now, p*memPageSize)
		for s := 0; s < memPageSize; s += memSectorSize {
			cut := s // bytes before this offset have the new contents
			if x := rng.Float64(); x < keep*0.95 {
				cut = s + memSectorSize
			} else if x < keep {
				cut = s + rng.IntN(memSectorSize)
			}
			copy(old[s:cut], now[s:cut])
		}
		c.write(old, p*memPageSize)
	}
	if blocks := (c.size + memBlockSize - 1) / memBlockSize; blocks < int64(len(c.blocks)) {
		c.blocks = c.blocks[:blocks]
	}
	c.clearFrom(c.size)
	c.syncedSize = c.size
	return c
}

// clearFrom zeroes the part of the last block that lies beyond size.
func (f *memFile) clearFrom(size int64) {
	i := size / memBlockSize
	if i < int64(len(f.blocks)) && f.blocks[i] != nil {
		clear(f.blocks[i][size%memBlockSize:])
	}
}

func sortedNames(m map[string]*memFile) []string { return slices.Sorted(maps.Keys(m)) }

func sortedPages(m map[int64][]byte) []int64 { return slices.Sorted(maps.Keys(m)) }
