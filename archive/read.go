package archive

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// readAheadBlocks is how many blocks are downloaded ahead of a reader.
const readAheadBlocks = 3

// cursor is the position of a block: block i of objects[0]. It is at the end if objects is empty.
type cursor struct {
	objects catalog
	i       int
}

// firstBlock returns the first block for which reached is true. Unless c is empty, its first object must have one.
func (c catalog) firstBlock(reached func(block) bool) cursor {
	if len(c) == 0 {
		return cursor{}
	}
	return cursor{c, slices.IndexFunc(c[0].Blocks, reached)}
}

// searchTime returns the first block of c that ends after from and has a time of at least ms. It also returns
// the end of the object before that block, or from.
func (c catalog) searchTime(ms int64, from uint64) (at cursor, previousEnd uint64) {
	c = c.from(from)
	i := 0
	for i < len(c) && c[i].last().Newest < ms { // a wrong clock leaves the objects unsorted
		i++
	}
	if previousEnd = from; i > 0 {
		previousEnd = c[i-1].last().End
	}
	return c[i:].firstBlock(func(b block) bool { return b.Newest >= ms && b.End > from }), previousEnd
}

// first returns the offset at which the block starts, or the highest offset at the end.
func (c cursor) first() uint64 {
	if len(c.objects) == 0 {
		return ^uint64(0)
	}
	return c.objects[0].before(c.i).End
}

func (c cursor) next() cursor {
	if c.i+1 < len(c.objects[0].Blocks) {
		return cursor{c.objects, c.i + 1}
	}
	return cursor{objects: c.objects[1:]}
}

func (c cursor) key() blockKey { return blockKey{c.objects[0], c.i} }

// Read implements stream.Archive.
func (a *streamArchive) Read(ctx context.Context, offset uint64, buf *[]byte) (stream.Page, error) {
	_, s := a.snapshot()
	at := s.objects.from(offset).firstBlock(func(b block) bool { return b.End > offset })
	if at.first() > offset {
		return stream.Page{}, a.readError(ctx, offset, errNoObject(offset))
	}
	poller, _ := ctx.Value(pollerKey{}).(*Poller)
	b, err := a.n.download(at.key(), poller)
	if err == nil {
		localStart := a.store.Status().LocalStart
		for i, ahead := 0, at.next(); i < readAheadBlocks && ahead.first() < localStart; i, ahead = i+1, ahead.next() {
			a.n.readAhead(ahead.key(), poller)
		}
		err = a.n.cache.wait(ctx, b, poller)
	}
	if err != nil {
		return stream.Page{}, a.readError(ctx, offset, err)
	}
	a.report(OpRead, nil)
	i := sort.Search(len(b.chunks), func(i int) bool { return b.chunks[i].End > offset })
	if isLast := i == len(b.chunks)-1; isLast && poller != nil {
		poller.finish = func() { a.n.finish(b) }
	} else if isLast {
		a.n.finish(b)
	}
	p := b.chunks[i].From(offset)
	if offset < s.attachment.End { // the object may continue with other messages than the stream
		p = p.Before(s.attachment.End)
	}
	*buf = append((*buf)[:0], p.Data...)
	p.Data = *buf
	return p, nil
}

// OffsetAtTime implements stream.Archive.
func (a *streamArchive) OffsetAtTime(ctx context.Context, ms int64, from, to uint64) (uint64, error) {
	_, s := a.snapshot()
	at, previousEnd := s.objects.searchTime(ms, from)
	switch {
	case s.objects.end() < to: // this node's leadership is over, or the descriptors are lost
		return 0, a.readError(ctx, to-1, errNoObject(to-1))
	case len(at.objects) > 0 && at.i == 0 && previousEnd < min(at.first(), to): // the message may be in that gap
		return 0, a.readError(ctx, previousEnd, errNoObject(previousEnd))
	case at.first() >= to:
		return to, nil
	}
	b, err := a.n.download(at.key(), nil)
	if err == nil {
		err = a.n.cache.wait(ctx, b, nil)
	}
	if err != nil {
		return 0, a.readError(ctx, max(at.first(), from), err)
	}
	a.n.finish(b) // a search in many partitions must not take a turn for each
	for _, p := range b.chunks {
		for batch := range p.Batches() {
			if batch.Time >= ms {
				return min(max(batch.Offset, from), to), nil
			}
		}
	}
	return max(at.first(), from), nil // the block has only lost messages
}

func errNoObject(offset uint64) error {
	return &Error{NotFound, fmt.Errorf("no object holds offset %d", offset)}
}

// readError records a failed read, and returns the error for the reader. It does not wrap the cause, so
// that no reader takes it for its own timeout or for a corruption that may be skipped.
func (a *streamArchive) readError(ctx context.Context, offset uint64, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case a.ctx.Err() != nil:
		return stream.ErrUnavailable
	}
	a.mu.Lock()
	a.unreadable = offset
	a.mu.Unlock()
	a.report(OpRead, err)
	return fmt.Errorf("%w: %v", stream.ErrArchive, err)
}

// corruptRereadInterval is longer than maxBackoff, because each attempt downloads a whole block.
const corruptRereadInterval = 10 * time.Minute

// reread is the step that repeats the last failed read, so that the failure ends with its cause even if the
// reader has left.
func (a *streamArchive) reread() (time.Duration, error) {
	a.mu.Lock()
	f, offset := a.failures[OpRead], a.unreadable
	a.mu.Unlock()
	now := a.n.clock.Now()
	switch {
	case f == nil:
		return untilWoken, nil
	case offset < a.store.Status().Start:
		a.report(OpRead, nil)
		return again, nil
	case now.Before(a.rereadAt):
		return a.rereadAt.Sub(now), nil
	}
	if a.rereadAt = now.Add(maxBackoff); f.Cause == Corrupt {
		a.rereadAt = now.Add(corruptRereadInterval)
	}
	_, err := a.Read(a.ctx, offset, new([]byte)) // reports its result
	if err != nil && f.Cause == NotFound {
		_ = a.skipDeleted() // the read's failure stays, and causes another attempt
	}
	return again, nil
}

// segments describes the objects for stream.Store.FindSteps.
func (c catalog) segments() []stream.Segment {
	all := make([]stream.Segment, len(c))
	for i, d := range c {
		all[i] = stream.Segment{Start: d.First, End: d.last().End, Oldest: d.Blocks[0].Newest, Newest: d.last().Newest}
	}
	return all
}
