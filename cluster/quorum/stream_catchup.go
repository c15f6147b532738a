package quorum

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// The manifest of a stream lists only its state records. Before the follower fetches those, it copies
// the messages up to the manifest's end from the leader's Store into its own, by offset, and flushes
// them. A snapshot is therefore installed only when the segment files have everything that it covers.
//
// A long copy makes the manifest outdated, so the follower repeats both steps until little is left.
// Meanwhile the leader keeps more entries than usual, for the follower to continue with.

const (
	// maxPageBytes ends a fetchPage response. The last chunk may exceed the limit.
	maxPageBytes = 2 << 20
	// maxPageTime also ends it, or a slow disk could never serve the many small files of a compacted stream in time.
	maxPageTime = time.Second
	// maxFinalCopy is the most that a follower copies for the manifest that it installs.
	maxFinalCopy = 16 << 20
	// For catchUpTicks after a leader has served a manifest, it may keep a share of
	// catchUpRetainedBytes, and catchUpEntriesFactor times the usual number of entries.
	catchUpTicks         = 20
	catchUpRetainedBytes = 32 << 20
	catchUpEntriesFactor = 8
)

// catchUpRetention divides catchUpRetainedBytes among the streams of a node whose followers catch up.
// The zero value is ready to use.
type catchUpRetention struct {
	mu    sync.Mutex     // guards ticks; no other lock is taken under it
	ticks map[uint64]int // the remaining ticks, by queue ID
}

// extend gives a stream its share for the next catchUpTicks.
func (c *catchUpRetention) extend(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ticks == nil {
		c.ticks = map[uint64]int{}
	}
	c.ticks[id] = catchUpTicks
}

// share returns the bytes of entries that a stream may keep for a catch-up, or 0.
func (c *catchUpRetention) share(id uint64) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ticks[id] == 0 {
		return 0
	}
	return catchUpRetainedBytes / len(c.ticks)
}

func (c *catchUpRetention) tick() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.ticks {
		if c.ticks[id]--; c.ticks[id] == 0 {
			delete(c.ticks, id)
		}
	}
}

// servePage responds to fetchPage with the local start offset, and a page from offset on. Archived
// messages are not copied.
func (r *replica) servePage(offset uint64) ([]byte, error) {
	store := r.streamStore()
	if store == nil {
		return nil, errCannotServeSnapshot
	}
	var buf []byte
	began := time.Now()
	first, err := store.ReadLocal(offset, &buf)
	if err != nil {
		return nil, fmt.Errorf("read offset %d: %w", offset, err)
	}
	// The page starts after offset only if retention has removed the messages in between.
	start := min(store.Status().LocalStart, first.Offset)
	out := binary.AppendUvarint(binary.AppendUvarint(make([]byte, 0, maxPageBytes*9/8), start), first.Offset)
	end := first.Offset
	for p := first; err == nil && !p.Empty() && p.Offset == end && len(out) < maxPageBytes; {
		if out, end = append(out, p.Data...), p.End; time.Since(began) >= maxPageTime {
			break
		}
		p, err = store.ReadLocal(end, &buf) // the next request reports the error
	}
	return binary.LittleEndian.AppendUint64(out, end), nil
}

// streamStore returns the Store of a running stream replica, or nil.
func (r *replica) streamStore() *stream.Store {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stream == nil || r.stopErr != nil {
		return nil
	}
	return r.stream.store
}

// copyMessages brings the Store up to the offset end from the node from, and flushes it. It returns
// how many bytes it copied.
func (r *replica) copyMessages(from, end uint64) (copied int, err error) {
	store := r.streamStore()
	if store == nil {
		return 0, errCannotServeSnapshot
	}
	if err := r.stream.noteCopiedClean(from, store); err != nil {
		return 0, err
	}
	// The first page overlaps with the Store, which reveals a history that differs.
	for offset := max(min(store.Status().End, end), 1) - 1; offset < end; {
		if r.n.isClosed() {
			return copied, errUndeliverable
		}
		start, p, err := r.fetchPage(from, offset)
		if err != nil {
			return copied, err
		}
		if start > store.Status().LocalStart {
			if err := r.storeCopiedStart(start); err != nil {
				return copied, err
			}
			store.Trim(start)
		}
		// The workers are behind, or failing. The check precedes the append, or each attempt would add a page.
		if store.Status().Buffered > maxFinalCopy {
			if err := store.Flush(); err != nil {
				return copied, err
			}
		}
		if err = store.AppendPage(p); errors.Is(err, stream.ErrDiverged) {
			r.withRaft(func() { r.stream.markCorrupt(err) })
		}
		if err != nil {
			return copied, err
		}
		offset, copied = p.End, copied+len(p.Data)
	}
	if err := store.Flush(); err != nil {
		return copied, err
	}
	if status := store.Status(); status.Flushed < end { // entries that were applied meanwhile share a chunk
		return copied, fmt.Errorf("the segment files end at offset %d instead of %d", status.Flushed, end)
	}
	return copied, nil
}

// mixUntil raises mixedUntil. The trailer precedes the changes of the catch-up in the message store. r.mu must be held.
func (s *streamReplica) mixUntil(index uint64) {
	if index > max(s.mixedUntil, s.r.applied) {
		s.mixedUntil = index
		s.updateServing()
		s.r.catchPanic(s.r.writeState)
	}
}

// awaitSuccessors handles the state records that the node from has omitted from a chunk, because it has replaced them
// since the manifest at index. The state is complete only at an index at which they are gone.
func (s *streamReplica) awaitSuccessors(from, index uint64, asked []uint64, chunk []byte) error {
	received := map[uint64]bool{}
	if newReader(chunk).ops(func(o *op) { received[o.x] = true }); len(received) == len(asked) {
		return nil
	}
	later, _, err := s.r.requestManifest(from)
	if err != nil {
		return err
	}
	if later.index <= index ||
		slices.ContainsFunc(asked, func(seq uint64) bool { return !received[seq] && later.has(seq) }) {
		return errCannotServeSnapshot // it has restarted
	}
	s.r.mu.Lock()
	defer s.r.mu.Unlock()
	s.mixUntil(later.index)
	return nil
}

// storeCopiedStart makes the leader's start offset durable before the Store deletes the files below
// it. After a crash, recovery would otherwise report those files as missing.
func (r *replica) storeCopiedStart(start uint64) error {
	r.mu.Lock()
	r.catchPanic(func() {
		r.stream.copiedStart = max(r.stream.copiedStart, start)
		r.writeState()
	})
	pos, err := r.last.pos, r.stopErr
	r.mu.Unlock()
	durable := make(durableSignal)
	if err != nil || r.n.log.Notify(pos, durable) {
		return err
	}
	select {
	case <-durable:
		return nil
	case <-r.n.stop:
		return errUndeliverable
	}
}

// durableSignal is closed when the message store has fsynced a position.
type durableSignal chan struct{}

// OnDurable is called by the message store.
func (c durableSignal) OnDurable(uint64) { close(c) }

// fetchPage requests the messages from offset on. The page ends after offset.
func (r *replica) fetchPage(from, offset uint64) (start uint64, p stream.Page, err error) {
	response, err := r.n.opts.Fetch(from, binary.AppendUvarint(binary.AppendUvarint([]byte{fetchPage}, r.id), offset))
	if err != nil {
		return 0, p, err
	}
	in := newReader(response)
	start, p.Offset = in.Uvarint(), in.Uvarint()
	rest := in.Rest()
	if in.Failed() || len(rest) < 8 {
		return 0, p, errMalformed
	}
	p.Data, p.End = rest[:len(rest)-8], binary.LittleEndian.Uint64(rest[len(rest)-8:])
	if !p.Valid() || p.End <= offset || p.End >= keyBase || start > p.Offset {
		return 0, p, errMalformed
	}
	return start, p, nil
}
