package history

import (
	"context"
	"encoding/binary"
	"errors"
	"iter"
	"slices"

	"github.com/leveretmq/leveret/internal/stream"
)

// streamIndex is the index of one stream.
type streamIndex struct {
	x       *Index
	id      uint64
	failing bool // the last update failed; used only by the updating goroutine

	// Index.mu guards the following fields. Only the updating goroutine writes contents, so it reads
	// them without the lock.
	contents
	unreadable []span        // the runs whose files a search could not read
	wantedFrom *uint64       // the next update must also read the archive from this offset
	requested  chan struct{} // closed after the next update; nil if none is requested
	updating   bool          // a goroutine is in runUpdates
}

// contents is a snapshot of a streamIndex. Its slices are never modified in place.
type contents struct {
	store *stream.Store // whose messages are indexed; nil before the first update and after the deletion
	runs  []span        // the files, ascending and disjoint
	tail  openRun       // follows the last of runs
}

func (s *streamIndex) publish(c contents) {
	s.x.mu.Lock()
	defer s.x.mu.Unlock()
	s.contents = c
}

// report logs the first of consecutive failures. The next flush or search tries again.
func (s *streamIndex) report(err error) {
	failed := err != nil && !errors.Is(err, stream.ErrDeleted) && s.x.ctx.Err() == nil
	if store := s.x.find(s.id); failed && !s.failing && store != nil {
		s.x.logger.Warn("cannot update the ID index of a history stream; searches skip the unindexed messages "+
			"until the cause is fixed", "vhost", store.Name().VHost, "stream", store.Name().Stream, "err", err)
	}
	s.failing = failed
}

// update makes the index cover the stream's local, committed messages.
func (s *streamIndex) update() error {
	if store := s.x.find(s.id); store != s.store || store == nil {
		s.publish(contents{})
		if err := s.load(store); err != nil || store == nil {
			return err
		}
	}
	status := s.store.Status()
	s.x.mu.Lock()
	unreadable, wantedFrom := s.unreadable, s.wantedFrom
	s.unreadable, s.wantedFrom = nil, nil
	s.x.mu.Unlock()
	err := s.removeRuns(func(r span) bool { return r.end <= status.Start || slices.Contains(unreadable, r) })
	if err != nil {
		return err
	}
	from, tail, indexed := status.LocalStart, s.tail, s.runs
	if wantedFrom != nil {
		from = min(from, max(*wantedFrom, status.Start))
	}
	hasTail := tail.end > max(tail.start, status.Start)
	if hasTail {
		indexed = append(slices.Clone(indexed), tail.span)
	}
	for _, r := range indexed { // a gap means that a file was lost
		if err := s.extend(openRun{span: span{from, from}}, r.start, false); err != nil {
			return err
		}
		from = max(from, r.end)
	}
	if !hasTail {
		tail = openRun{span: span{from, from}}
	}
	return s.extend(tail, status.Committed, true)
}

// load adopts the existing files if they describe store, and otherwise deletes them. store is nil if the
// stream is deleted.
func (s *streamIndex) load(store *stream.Store) error {
	names, err := s.x.dir.List()
	if err != nil {
		return err
	}
	var runs, stale []span
	for _, name := range names {
		switch id, r, ok := parseFileName(name); {
		case !ok || id != s.id:
		case name != fileName(id, r):
			if _, ok := slices.BinarySearch(names, fileName(id, r)); !ok {
				stale = append(stale, r)
			}
		case store == nil || r.end > store.Status().Committed || len(runs) > 0 && r.start < runs[len(runs)-1].end,
			isLocal(store, r) && !slices.Contains(names, failuresName(id, r)): // as the previous release leaves it
			stale = append(stale, r)
		default:
			runs = append(runs, r)
		}
	}
	// If the stream has the last batch of a run, it also has all earlier ones, as in a Raft log.
	for len(runs) > 0 {
		last := runs[len(runs)-1]
		if ok, err := s.describes(store, last); err != nil {
			return err
		} else if ok {
			break
		}
		runs, stale = runs[:len(runs)-1], append(stale, last)
	}
	for _, r := range stale {
		if err := s.removeFiles(r); err != nil {
			return err
		}
	}
	s.publish(contents{store: store, runs: runs})
	return nil
}

// isLocal reports whether the files of a run can be rebuilt without the archive.
func isLocal(store *stream.Store, r span) bool {
	status := store.Status()
	return max(r.start, status.Start) >= status.LocalStart
}

func (s *streamIndex) removeFiles(r span) error {
	return errors.Join(s.x.dir.Remove(fileName(s.id, r)), s.x.dir.Remove(failuresName(s.id, r)))
}

// describes reports whether the file of a run was built from the messages of store. It trusts a run that
// is no longer on the local disk.
func (s *streamIndex) describes(store *stream.Store, r span) (bool, error) {
	header, err := readHeader(s.x.dir, fileName(s.id, r))
	if err != nil {
		return false, nil
	}
	for b, err := range batches(s.x.ctx, store, span{r.end - 1, r.end}, false) {
		return err == nil && fingerprint(b) == binary.LittleEndian.Uint64(header[len(fileMagic):]), err
	}
	return true, nil
}

// removeRuns deletes the files of the runs that are obsolete.
func (s *streamIndex) removeRuns(obsolete func(span) bool) (err error) {
	before, c := s.runs, s.contents
	c.runs = slices.DeleteFunc(slices.Clone(before), obsolete)
	s.publish(c)
	for _, r := range before {
		if obsolete(r) {
			err = errors.Join(err, s.removeFiles(r))
		}
	}
	return err
}

// extend adds the messages below end to r, and writes each run that this completes. The remainder
// becomes the tail if isTail is set, and is otherwise written too.
func (s *streamIndex) extend(r openRun, end uint64, isTail bool) error {
	for b, err := range batches(s.x.ctx, s.store, span{r.end, end}, r.end < s.store.Status().LocalStart) {
		if err != nil {
			return err
		}
		if b.Offset > r.end { // the messages in between have left the local disk
			if err := s.write(&r, 0); err != nil {
				return err
			}
			r = openRun{span: span{b.Offset, b.Offset}}
		}
		r.add(b)
		if r.end = min(r.end, end); r.isComplete() || !isTail && r.end == end {
			if err := s.write(&r, fingerprint(b)); err != nil {
				return err
			}
			r = openRun{span: span{r.end, r.end}}
		}
	}
	if isTail {
		s.publish(contents{s.store, s.runs, r})
	}
	return nil
}

// write stores a run, unless it is empty. last is the fingerprint of its last batch.
func (s *streamIndex) write(r *openRun, last uint64) error {
	if r.start == r.end {
		return nil
	}
	err := s.writeFailures(r)
	if err == nil {
		err = s.x.dir.Write(fileName(s.id, r.span), r.encode(last))
	}
	if err != nil {
		return errors.Join(err, s.removeFiles(r.span))
	}
	c, at := s.contents, len(s.runs)
	for at > 0 && c.runs[at-1].start > r.start {
		at--
	}
	if c.runs = slices.Insert(slices.Clone(c.runs), at, r.span); c.tail.start < r.end {
		c.tail = openRun{}
	}
	s.publish(c)
	return nil
}

// batches iterates over the committed batches that overlap s. Unless archived is set, it skips those that are only in
// the archive. An error ends the iteration.
func batches(ctx context.Context, store *stream.Store, s span, archived bool) iter.Seq2[*stream.Batch, error] {
	return func(yield func(*stream.Batch, error) bool) {
		var buf []byte
		for s.start < s.end {
			read := store.ReadLocal
			if archived && s.start < store.Status().LocalStart {
				read = store.Read
			}
			p, err := read(s.start, &buf)
			if err = errors.Join(err, ctx.Err()); err != nil {
				yield(nil, err)
				return
			}
			if p.Empty() {
				return
			}
			for b := range p.Batches() {
				if b.Offset >= s.end || !yield(b, nil) {
					return
				}
			}
			s.start = p.End
		}
	}
}
