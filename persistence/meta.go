package persistence

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"
)

// Meta is a small key-value store for the broker's metadata. Keys and values are opaque to it.
type Meta interface {
	// Load calls visit for every key, in ascending order, and stops at the first error. The slices
	// are valid only during the call.
	Load(visit func(key, value []byte) error) error
	// Commit applies the changes atomically and in order. They are durable when it returns.
	Commit(changes []Change) error
	// Snapshot captures the committed state without copying it, and calls atSnapshot once at that point in time, while
	// commits are blocked. read returns the state as the contents of a file that OpenMeta can open. It must be called
	// once and soon, because a commit that enlarges the file may wait for it.
	Snapshot(atSnapshot func()) (read func() ([]byte, error), err error)
	// AddChecksums converts a store of an earlier data format, once Open has raised that of its directory. After an
	// error the store is unchanged, and still works.
	AddChecksums() error
	// Close closes the file.
	Close() error
}

// Change sets a key, or removes it when Value is nil.
type Change struct {
	Key, Value []byte
}

// metaHeadroom is the free space that the metadata file keeps preallocated. The file cannot grow on
// a full disk, yet a client may have to declare something before it can drain a queue.
const metaHeadroom = 1 << 20

// lockTimeout is how long to wait for another process to unlock the file.
const lockTimeout = time.Second

// boltMeta implements Meta with bbolt.
type boltMeta struct {
	db   *bolt.DB
	file *os.File // the file that db uses
	size int64    // bytes of the file allocated on disk; 0 means not yet known
}

// reserve preallocates metaHeadroom bytes beyond what tx uses whenever less than half of that
// remains. This keeps bbolt from growing the file itself, which would make it sparse. Errors are
// ignored: if space really runs out, the commit fails.
func (m *boltMeta) reserve(tx *bolt.Tx) {
	if m.size >= tx.Size()+metaHeadroom/2 {
		return
	}
	size := tx.Size() + metaHeadroom
	if info, err := m.file.Stat(); err == nil {
		size = max(size, info.Size())
	}
	if allocate(m.file, size) == nil {
		m.size = size
	}
}

func (m *boltMeta) Load(visit func(key, value []byte) error) error {
	return m.db.View(func(tx *bolt.Tx) error {
		b, checked := entriesOf(tx)
		if !checked {
			return b.ForEach(visit)
		}
		return b.ForEach(func(key, stored []byte) error {
			value, ok := cutChecksum(key, stored)
			if !ok {
				return &CorruptionError{File: metaName, Reason: fmt.Sprintf(wrongEntryChecksum, key)}
			}
			return visit(key, value)
		})
	})
}

func (m *boltMeta) Commit(changes []Change) error {
	return wrapNoSpace(m.db.Update(func(tx *bolt.Tx) error {
		m.reserve(tx)
		b, checked := entriesOf(tx)
		for _, c := range changes {
			if checked && c.Value != nil {
				c.Value = withChecksum(c.Key, c.Value)
			}
			if err := applyChange(b, c); err != nil {
				return fmt.Errorf("metadata key %q: %w", c.Key, err)
			}
		}
		return nil
	}))
}

// wrapNoSpace makes IsNoSpace recognize bbolt errors that include their cause only as text, such as
// the error for a file that cannot grow.
func wrapNoSpace(err error) error {
	for _, cause := range noSpaceErrors() {
		if err != nil && !errors.Is(err, cause) && strings.HasSuffix(err.Error(), cause.Error()) {
			return fmt.Errorf("%s%w", strings.TrimSuffix(err.Error(), cause.Error()), cause)
		}
	}
	return err
}

func applyChange(b *bolt.Bucket, c Change) error {
	if c.Value == nil {
		return b.Delete(c.Key)
	}
	return b.Put(c.Key, c.Value)
}

// Snapshot copies into memory rather than streaming, because an open read transaction blocks
// commits that need to remap the file, and the consumer of the copy may be slow.
func (m *boltMeta) Snapshot(atSnapshot func()) (read func() ([]byte, error), err error) {
	writer, err := m.db.Begin(true) // blocks commits
	if err != nil {
		return nil, err
	}
	reader, err := m.db.Begin(false)
	if err != nil {
		return nil, errors.Join(err, writer.Rollback())
	}
	atSnapshot()
	if err := writer.Rollback(); err != nil {
		return nil, errors.Join(err, reader.Rollback())
	}
	return func() ([]byte, error) {
		var out bytes.Buffer
		out.Grow(int(reader.Size()))
		_, err := reader.WriteTo(&out)
		return out.Bytes(), errors.Join(err, reader.Rollback())
	}, nil
}

func (m *boltMeta) Close() error { return m.db.Close() }

// SkipMetaSyncs turns off the fsyncs of a store from OpenMeta, for tests that simulate them.
func SkipMetaSyncs(m Meta) { m.(*boltMeta).db.NoSync = true }

// MemoryMeta is an in-memory Meta, for tests and for nodes without a data directory. Clone
// simulates a crash, which keeps everything committed.
type MemoryMeta struct {
	mu     sync.Mutex
	values map[string][]byte
	fault  func([]Change) error
}

// NewMemoryMeta returns an empty MemoryMeta.
func NewMemoryMeta() *MemoryMeta { return &MemoryMeta{values: map[string][]byte{}} }

// SetFault installs f, which is called before every Commit. If f returns an error, the commit
// fails.
func (m *MemoryMeta) SetFault(f func([]Change) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
}

// Clone returns an independent copy of the committed state.
func (m *MemoryMeta) Clone() *MemoryMeta {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &MemoryMeta{values: maps.Clone(m.values)}
}

// Load implements Meta.
func (m *MemoryMeta) Load(visit func(key, value []byte) error) error {
	c := m.Clone()
	for _, k := range slices.Sorted(maps.Keys(c.values)) {
		if err := visit([]byte(k), c.values[k]); err != nil {
			return err
		}
	}
	return nil
}

// Commit implements Meta.
func (m *MemoryMeta) Commit(changes []Change) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fault != nil {
		if err := m.fault(changes); err != nil {
			return err
		}
	}
	for _, c := range changes {
		if len(c.Key) == 0 {
			return errors.New("metadata key is empty")
		}
	}
	for _, c := range changes {
		if c.Value == nil {
			delete(m.values, string(c.Key))
		} else {
			m.values[string(c.Key)] = slices.Clone(c.Value)
		}
	}
	return nil
}

// Snapshot returns an error, because there is no file to copy.
func (m *MemoryMeta) Snapshot(func()) (func() ([]byte, error), error) {
	return nil, errors.New("cannot snapshot in-memory metadata")
}

// AddChecksums implements Meta.
func (m *MemoryMeta) AddChecksums() error { return nil }

// Close implements Meta.
func (m *MemoryMeta) Close() error { return nil }
