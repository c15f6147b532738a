package archive

import (
	"bytes"
	"context"
	"crypto/md5"
	"errors"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

const (
	// writersPerStore limits the uploads and exports that run at the same time. Each has a buffer of
	// about objectBytes.
	writersPerStore = 4
	// sweepersPerStore limits the listings, checks and deletions that run at the same time.
	sweepersPerStore = 4
	// attachersPerStore limits the jobs that attach archives at the same time. Each holds two objects.
	attachersPerStore = 4
	// A request times out after requestTimeout plus the time that its bytes take at minBytesPerSecond.
	requestTimeout    = 30 * time.Second
	minBytesPerSecond = 128 << 10
	listTimeout       = 30 * time.Minute
)

// bucket is a configured store. Each has its own limits, so an unreachable store delays no other.
type bucket struct {
	name                         string
	store                        ObjectStore
	writers, sweepers, attachers chan struct{} // semaphores

	owner     ownership
	downloads int // in progress; guarded by cache.mu

	mu    sync.Mutex // guards stats
	stats StoreStats
}

func newBucket(name string, store ObjectStore) *bucket {
	return &bucket{name: name, store: store, stats: StoreStats{Name: name},
		writers: make(chan struct{}, writersPerStore), sweepers: make(chan struct{}, sweepersPerStore),
		attachers: make(chan struct{}, attachersPerStore), owner: ownership{turn: make(chan struct{}, 1)}}
}

// storeError adds the name of the store to an error.
type storeError struct {
	store string
	err   error
}

func (e *storeError) Error() string { return e.err.Error() }
func (e *storeError) Unwrap() error { return e.err }

// failureOf describes err. previous is the failure of the attempt before, or nil.
func failureOf(op Operation, err error, previous *Failure) *Failure {
	f := &Failure{Operation: op, Cause: CauseOf(err), Error: err.Error(), Since: time.Now()}
	if e, ok := errors.AsType[*storeError](err); ok {
		f.Store = e.store
	}
	if previous != nil {
		f.Since = previous.Since
	}
	return f
}

// request runs f with a timeout and records the result. count is called after a success, with b.mu held.
func (b *bucket) request(ctx context.Context, op Operation, timeout time.Duration, f func(context.Context) error,
	count func(*StoreStats)) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := f(limited)
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		b.stats.Failure = nil
		count(&b.stats)
		return nil
	}
	err = &storeError{b.name, err}
	b.stats.Errors++
	if op != OpManifest { // the credentials may allow only the messages, which need no manifest
		b.stats.Failure = failureOf(op, err, b.stats.Failure)
	}
	return err
}

func transferTimeout(size int) time.Duration {
	return requestTimeout + time.Duration(size/minBytesPerSecond)*time.Second
}

// put stores an object for OpUpload, or a file for OpExport.
func (b *bucket) put(ctx context.Context, op Operation, key string, data []byte) error {
	return b.request(ctx, op, transferTimeout(len(data)), func(ctx context.Context) error {
		return b.store.Put(ctx, key, data, md5.Sum(data))
	}, func(s *StoreStats) {
		if op == OpExport {
			s.ExportedFiles, s.ExportedBytes = s.ExportedFiles+1, s.ExportedBytes+uint64(len(data))
		} else {
			s.UploadedObjects, s.UploadedBytes = s.UploadedObjects+1, s.UploadedBytes+uint64(len(data))
		}
	})
}

// list calls visit, which must not block, for each key with a prefix.
func (b *bucket) list(ctx context.Context, op Operation, prefix string, visit func(key string)) error {
	return hold(ctx, b.sweepers, func() error {
		return b.request(ctx, op, listTimeout, func(ctx context.Context) error {
			return b.store.List(ctx, prefix, func(key string) error {
				visit(key)
				return nil
			})
		}, func(*StoreStats) {})
	})
}

// check fails with NotFound or Corrupt unless the store has the object of d in its full length.
func (b *bucket) check(ctx context.Context, d *descriptor) error {
	return b.smallRequest(ctx, OpCheck, func(ctx context.Context) error {
		return b.store.Get(ctx, d.Key, d.last().Limit-1, make([]byte, 1))
	})
}

// smallRequest runs a request for a few bytes, which no statistic counts.
func (b *bucket) smallRequest(ctx context.Context, op Operation, f func(context.Context) error) error {
	return hold(ctx, b.sweepers, func() error { return b.request(ctx, op, requestTimeout, f, func(*StoreStats) {}) })
}

// buffers holds the buffers of finished uploads and exports.
var buffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// write calls f with an empty buffer once one of the store's writers is free. After a failed request the
// writer rests, or many streams would spend an outage on building objects.
func (b *bucket) write(ctx context.Context, f func(*bytes.Buffer) error) error {
	return hold(ctx, b.writers, func() error {
		buf := buffers.Get().(*bytes.Buffer)
		err := f(buf)
		if buf.Reset(); buf.Cap() <= 2*objectBytes {
			buffers.Put(buf)
		}
		if _, failed := errors.AsType[*storeError](err); failed {
			clocks.Sleep(minBackoff, ctx.Done())
		}
		return err
	})
}

// hold calls f while it holds a place in a semaphore.
func hold(ctx context.Context, semaphore chan struct{}, f func() error) error {
	select {
	case semaphore <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-semaphore }()
	return f()
}

func (b *bucket) snapshot() StoreStats {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.stats
}
