package compaction

import (
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/stream/entries"
	"github.com/leveretmq/leveret/internal/stream/records"
)

// maxMergedInput limits the input of one new file, in full segments, because none of it is freed before the end.
const maxMergedInput = 8

// minShrinkage is more than the framing of a small file.
const minShrinkage = 4096

// pass compacts one replica, as far as one keyMap reaches.
type pass struct {
	n      *Node
	store  *stream.Store
	limits stream.Limits
	// The pass takes the keys from cleaned to below, and drops the tombstones below purge.
	cleaned, below, purge uint64
	stored                uint64 // the segments up to here are in files
	keys                  keyMap
	tight                 bool // a new file did not fit on the disk, so no segments are merged

	tombstoneEnd uint64   // of the segment that is being written; see stream.Segment
	kept         []uint64 // the result of judge, with a bit for each offset of the batch
	page, sparse []byte
	converter    convert.ToKafka
	compressor   entries.Compressor
}

// hasWork reports whether a pass would change a replica.
func hasWork(store *stream.Store) bool {
	p := store.Progress()
	segments, limits := store.Layout()
	return limits.Compacted && slices.ContainsFunc(segments, func(g stream.Segment) bool {
		return max(g.Start, p.Cleaned) < min(g.End, p.Target) || hasTombstone(g, p.Purge)
	})
}

func hasTombstone(g stream.Segment, below uint64) bool {
	return g.TombstoneEnd != 0 && g.TombstoneEnd <= below
}

func (n *Node) runPass(store *stream.Store) error {
	target := store.Progress().Target
	err := store.Seal(target)
	if store.IsNoSpace(err) { // the segments that are in files may free the space for the rest
		flushed := store.Status().Flushed
		if err := n.compact(store, min(target, flushed), flushed); err != nil && !store.IsNoSpace(err) {
			return err
		}
		if err = store.Seal(target); store.IsNoSpace(err) && store.BorrowForFlush() {
			err = store.Seal(target)
		}
	}
	if err != nil {
		return err
	}
	return n.compact(store, target, math.MaxUint64)
}

// compact takes the keys below an offset, and rewrites no segment that ends after stored.
func (n *Node) compact(store *stream.Store, below, stored uint64) error {
	at := store.Progress()
	segments, limits := store.Layout()
	p := &pass{n: n, store: store, limits: limits, cleaned: at.Cleaned, below: below, purge: at.Purge, stored: stored,
		keys: newKeyMap(n.maxSlots)}
	for _, g := range segments {
		if err := p.scan(g); err != nil {
			return err
		}
	}
	for {
		stuck, err := p.sweep()
		if !store.IsNoSpace(err) {
			return err
		}
		if p.tight {
			if freed, failure := p.shrinkFrom(stuck.End); !freed || failure != nil {
				return cmp.Or(failure, err)
			}
		}
		p.tight, p.cleaned = true, store.Progress().Cleaned
	}
}

// segmentsFrom returns the segments that the pass may rewrite. Retention may remove some at any time.
func (p *pass) segmentsFrom(offset uint64) []stream.Segment {
	segments, _ := p.store.Layout()
	return slices.DeleteFunc(segments, func(g stream.Segment) bool {
		return g.Start < offset || g.Start >= p.below || g.End > p.stored
	})
}

// sweep rewrites the segments oldest first, so that the values of a key are durably gone before its tombstone is. With
// an error, it returns the first segment that is left.
func (p *pass) sweep() (stream.Segment, error) {
	for next := uint64(0); ; {
		segments := p.segmentsFrom(next)
		if len(segments) == 0 {
			return stream.Segment{}, nil
		}
		needed, err := p.needsRewrite(segments)
		if next = segments[0].End; needed && err == nil {
			next, err = p.rewrite(segments, true)
		}
		if err != nil {
			return segments[0], err
		}
	}
}

// shrinkFrom makes space for a segment that does not fit, by rewriting the later ones that do. They keep their
// tombstones, because the older values remain. It reports whether it has rewritten any.
func (p *pass) shrinkFrom(offset uint64) (freed bool, _ error) {
	defer func(purge uint64) { p.purge = purge }(p.purge)
	p.purge = 0
	for _, g := range p.segmentsFrom(offset) {
		shrinks, err := p.shrinks(g)
		if shrinks && err == nil {
			_, err = p.rewrite([]stream.Segment{g}, false)
			freed = freed || err == nil
		}
		if err != nil && !p.store.IsNoSpace(err) {
			return freed, err
		}
	}
	return freed, nil
}

// shrinks reports whether a segment has superseded messages, or many aborted ones, which a walk sees as gaps.
func (p *pass) shrinks(g stream.Segment) (yes bool, _ error) {
	var visible int64
	err := p.walk(g, g.Start, func(b *stream.Batch) error {
		r := b.Record(nil)
		visible += int64(r.Size())
		_, dropped, err := p.judge(b)
		if yes = dropped > 0; yes {
			return errEnough
		}
		return err
	})
	return yes || visible+visible/8+minShrinkage < g.Bytes, err
}

// errEnough ends a walk early.
var errEnough = errors.New("the walk has found its result")

// walk calls visit for the batches of a segment, from the one that contains the offset from.
func (p *pass) walk(g stream.Segment, from uint64, visit func(*stream.Batch) error) error {
	for from = max(from, g.Start); from < g.End; {
		if !p.n.pace() {
			return stream.ErrInterrupted
		}
		page, err := p.store.ReadSealed(from, p.below, &p.page)
		if err != nil {
			return err
		}
		if page.End > g.End { // retention has removed the segment
			return stream.ErrInterrupted
		}
		for b := range page.Batches() {
			if err := visit(b); errors.Is(err, errEnough) {
				return nil
			} else if err != nil {
				return err
			}
		}
		from = page.End
	}
	return nil
}

// scan adds the uncompacted keys of a segment to the map, and lowers p.below to the first that does not fit.
func (p *pass) scan(g stream.Segment) error {
	if max(g.Start, p.cleaned) >= p.below {
		return nil
	}
	return p.walk(g, p.cleaned, func(b *stream.Batch) error {
		if b.Offset >= p.below {
			return errEnough
		}
		return eachMessage(&p.converter, b, func(offset uint64, key []byte, _ bool) {
			if key != nil && offset >= p.cleaned && offset < p.below && !p.keys.put(key, offset) {
				p.below = offset
			}
		})
	})
}

// judge sets p.kept for a batch, and counts its messages.
func (p *pass) judge(b *stream.Batch) (kept, dropped int, err error) {
	if b.Offset >= p.below || len(b.Data) == 0 {
		return 0, 0, nil
	}
	p.kept = append(p.kept[:0], make([]uint64, b.Count/64+1)...)
	err = eachMessage(&p.converter, b, func(offset uint64, key []byte, isTombstone bool) {
		switch {
		case key == nil, offset >= p.below:
		case p.keys.supersedes(key, offset), isTombstone && offset < p.purge:
			dropped++
			return
		case isTombstone:
			p.tombstoneEnd = cmp.Or(p.tombstoneEnd, offset+1)
		}
		p.kept[(offset-b.Offset)/64] |= 1 << ((offset - b.Offset) % 64)
		kept++
	})
	return kept, dropped, err
}

func (p *pass) isKept(delta int) bool { return p.kept[delta/64]>>(delta%64)&1 != 0 }

// needsRewrite reports whether the first of the segments changes, or merges with the second.
func (p *pass) needsRewrite(segments []stream.Segment) (needed bool, err error) {
	g := segments[0]
	if min(g.End, p.below) > p.cleaned || hasTombstone(g, p.purge) || p.merges(segments, g.Bytes) {
		return true, nil
	}
	if p.keys.used > 0 {
		err = p.walk(g, g.Start, func(b *stream.Batch) error {
			_, dropped, err := p.judge(b)
			if needed = dropped > 0; needed {
				return errEnough
			}
			return err
		})
	}
	// The walk skips the messages below the start, which a restart can bring back while their file exists.
	return needed || g.Start < p.store.Status().LocalStart, err
}

// merges reports whether a file of the given size that ends with the first of the segments also takes the second.
func (p *pass) merges(segments []stream.Segment, size int64) bool {
	span := p.limits.MergeSpan.Milliseconds()
	return !p.tight && len(segments) > 1 && segments[0].End == segments[1].Start && size < p.limits.SegmentBytes/2 &&
		cmp.Or(segments[1].Oldest, segments[1].Newest) >= segments[0].Newest && // a file's times must not decrease
		(p.limits.MergeBytes == 0 || size < p.limits.MergeBytes) &&
		(span == 0 || segments[0].Newest/span == segments[1].Newest/span)
}

// rewrite replaces one or more of the first segments by one, and returns its end. See stream.Rewrite.Commit
// for inOrder.
func (p *pass) rewrite(segments []stream.Segment, inOrder bool) (end uint64, _ error) {
	w, err := p.store.Rewrite(segments[0].Start)
	if err != nil {
		return 0, err
	}
	defer w.Close()
	p.tombstoneEnd = 0
	var input int64
	for more := true; more; segments = segments[1:] {
		g := segments[0]
		if err := p.walk(g, g.Start, func(b *stream.Batch) error { return cmp.Or(p.copy(w, b), w.Err()) }); err != nil {
			return 0, err
		}
		end, input = g.End, input+g.Bytes
		more = p.merges(segments, w.Bytes()) && input < maxMergedInput*p.limits.SegmentBytes
	}
	if err := w.Commit(p.below, p.tombstoneEnd, inOrder); err != nil {
		return 0, err
	}
	p.n.reclaimed.Add(uint64(max(input-w.Bytes(), 0)))
	return end, nil
}

// copy writes what remains of a batch.
func (p *pass) copy(w *stream.Rewrite, b *stream.Batch) error {
	kept, dropped, err := p.judge(b)
	switch {
	case err != nil, b.Format == stream.FormatGap:
	case dropped == 0:
		w.Add(b)
	case kept == 0:
	case b.Format == stream.FormatEntries:
		err = b.Split(p.isKept, &p.compressor, w.Add)
	default:
		if p.sparse, err = records.Batch(b.Data).Keep(p.sparse, p.isKept, &p.compressor); err == nil {
			b.Data = p.sparse
			w.Add(b)
		}
	}
	w.Skip(b.End(), b.Time)
	return err
}
