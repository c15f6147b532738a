// Package archivetest has an object store in memory, for tests of the archive.
package archivetest

import (
	"context"
	"crypto/md5"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/archive"
)

// Fault is how a Store misbehaves.
type Fault int

// Faults of a Store.
const (
	None        Fault = iota
	Down              // requests fail
	Hang              // requests wait until the fault ends
	LoseAnswer        // Put stores the object and then fails
	FlipBit           // Get returns a wrong byte
	WriteOnce         // Put refuses to replace an object
	NoReads           // Get fails
	OnlyStreams       // the credentials allow only the prefix streams/
)

var errDown = &archive.Error{Cause: archive.Unreachable, Err: errors.New("the store is down")}

// Store implements archive.ObjectStore.
type Store struct {
	mu      sync.Mutex // guards the fields below
	objects map[string][]byte
	deleted map[string][]byte // as a bucket with versioning keeps them
	fault   Fault
	changed chan struct{} // closed by the next SetFault
}

// New returns an empty Store.
func New() *Store {
	return &Store{objects: map[string][]byte{}, deleted: map[string][]byte{}, changed: make(chan struct{})}
}

// Undelete brings back all deleted objects.
func (s *Store) Undelete() {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.Copy(s.objects, s.deleted)
	clear(s.deleted)
}

// SetFault replaces the current fault.
func (s *Store) SetFault(f Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.changed)
	s.fault, s.changed = f, make(chan struct{})
}

// Objects returns the objects whose keys start with prefix. It omits the owner markers, which always change.
func (s *Store) Objects(prefix string) map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := maps.Clone(s.objects)
	maps.DeleteFunc(all, func(key string, _ []byte) bool {
		return !strings.HasPrefix(key, prefix) || strings.HasPrefix(key, archive.OwnersPrefix)
	})
	return all
}

// request calls f with s.mu held, unless a fault prevents it.
func (s *Store) request(ctx context.Context, key string, f func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.fault == Hang && ctx.Err() == nil {
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		s.mu.Lock()
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case s.fault == OnlyStreams && !strings.HasPrefix(key, "streams/"):
		return &archive.Error{Cause: archive.Denied, Err: errors.New("access denied")}
	case s.fault == Down:
		return errDown
	}
	return f()
}

// Put implements archive.ObjectStore.
func (s *Store) Put(ctx context.Context, key string, data []byte, sum [md5.Size]byte) error {
	return s.request(ctx, key, func() error {
		if md5.Sum(data) != sum {
			return errors.New("wrong MD5 checksum")
		}
		if s.fault == WriteOnce && s.objects[key] != nil {
			return &archive.Error{Cause: archive.Denied, Err: errors.New("the object exists")}
		}
		if s.objects[key] = slices.Clone(data); s.fault == LoseAnswer {
			return errDown
		}
		return nil
	})
}

// Get implements archive.ObjectStore.
func (s *Store) Get(ctx context.Context, key string, offset int64, dst []byte) error {
	return s.request(ctx, key, func() error {
		data, ok := s.objects[key]
		switch {
		case s.fault == NoReads:
			return errDown
		case !ok:
			return &archive.Error{Cause: archive.NotFound, Err: errors.New("no such object")}
		case offset+int64(len(dst)) > int64(len(data)):
			return &archive.Error{Cause: archive.Corrupt, Err: errors.New("the object is truncated")}
		}
		if copy(dst, data[offset:]); s.fault == FlipBit {
			dst[len(dst)/2] ^= 1
		}
		return nil
	})
}

// List implements archive.ObjectStore.
func (s *Store) List(ctx context.Context, prefix string, visit func(key string) error) error {
	err := s.request(ctx, prefix, func() error { return nil })
	for key := range s.Objects(prefix) {
		if err == nil {
			err = visit(key)
		}
	}
	return err
}

// Delete implements archive.ObjectStore.
func (s *Store) Delete(ctx context.Context, key string) error {
	return s.request(ctx, key, func() error {
		if data, ok := s.objects[key]; ok {
			s.deleted[key] = data
		}
		delete(s.objects, key)
		return nil
	})
}
