package history

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// updateWait is how long a search waits for the index to catch up with the stream.
const updateWait = 2 * time.Second

// errLostFile means that a file of the index is unreadable. The next update rebuilds it.
var errLostFile = errors.New("an index file is unreadable")

// view is what one search sees of a stream and its index. It is not safe for concurrent use.
type view struct {
	contents
	index    *streamIndex
	retained span
	jumps    stream.Jumps
	lost     []span // the runs whose files were unreadable
	reader   *Reader
}

// view returns the index of a stream after an update, or as it is after updateWait.
func (x *Index) view(ctx context.Context, id uint64, store *stream.Store) *view {
	status := store.Status()
	v := &view{retained: span{status.Start, max(status.Start, status.Committed)}, jumps: store.Jumps(),
		reader: NewReader(store)}
	x.mu.Lock()
	index, updated := x.requestUpdateLocked(id)
	x.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, updateWait)
	defer cancel()
	select {
	case <-updated:
	case <-ctx.Done():
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if v.index, v.contents = index, index.contents; v.store != store {
		v.contents = contents{store: store}
	}
	return v
}

// search calls f with a view, and once more if f has found a file unreadable, which has been rebuilt by then.
func search[R any](
	ctx context.Context, x *Index, id uint64, store *stream.Store, f func(*view) (R, error),
) (R, error) {
	v := x.view(ctx, id, store)
	if r, err := f(v); len(v.lost) == 0 || err != nil {
		return r, err
	}
	return f(x.view(ctx, id, store))
}

// lose records that a file of a run is unreadable, and asks for its rebuild if rebuild is set.
func (v *view) lose(r span, rebuild bool) {
	if v.lost = append(v.lost, r); rebuild {
		v.index.x.mu.Lock()
		defer v.index.x.mu.Unlock()
		v.index.unreadable = append(v.index.unreadable, r)
	}
}

// unindexed returns the number of retained messages, from an offset on, that no readable file covers.
func (v *view) unindexed(from uint64) uint64 {
	messagesIn := func(r span) uint64 {
		return v.jumps.Messages(max(r.start, v.retained.start, from), min(r.end, v.retained.end))
	}
	n := messagesIn(v.retained) - messagesIn(v.tail.span)
	for _, r := range v.runs {
		if !slices.Contains(v.lost, r) {
			n -= messagesIn(r)
		}
	}
	return n
}

// candidates calls visit with the offsets, from the newest down to from, whose entries have a hash in wanted. visit
// may remove hashes, and ends the search by removing all.
func (v *view) candidates(wanted map[entry]int, from uint64, visit func(offset uint64) error) error {
	last := ^uint64(0)
	visitAll := func(start uint64, entries []entry) error {
		for _, e := range slices.Backward(entries) {
			offset := start + e.distance()
			if offset < from || len(wanted) == 0 {
				break
			}
			if _, ok := wanted[e.hash()]; !ok || offset == last {
				continue
			}
			if err := visit(offset); err != nil {
				return err
			}
			last = offset
		}
		return nil
	}
	var buf []byte
	err := visitAll(v.tail.start, v.tail.entries)
	for _, r := range slices.Backward(v.runs) {
		if err != nil || len(wanted) == 0 || r.end <= from {
			break
		}
		name := fileName(v.index.id, r)
		entries, readErr := readEntries(v.index.x.dir, name, slices.Sorted(maps.Keys(wanted)), &buf)
		if readErr != nil {
			v.lose(r, true)
			continue
		}
		slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.distance(), b.distance()) })
		err = visitAll(r.start, entries)
	}
	return err
}
