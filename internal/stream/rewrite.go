package stream

import (
	"cmp"
	"slices"
)

// Rewrite builds the segment that replaces consecutive sealed segments of a Store. A Store has one Rewrite at a time.
type Rewrite struct {
	s       *Store
	file    Replacement      // nil for a Store without a disk,
	chunks  []*bufferedChunk // which gets these instead
	segment Segment          // covers the chunks so far, including chunk
	chunk   Chunk
	gapEnd  uint64 // if above segment.End, the end of a gap that is not in a chunk yet
	gapTime int64
	header  []byte
	err     error // the first one
}

// Rewrite begins at the start of a segment. The caller must call Close.
func (s *Store) Rewrite(start uint64) (w *Rewrite, err error) {
	w = &Rewrite{s: s, segment: Segment{Start: start, End: start}}
	if s.files != nil {
		w.file, err = s.files.Replace(start)
	}
	return w, err
}

// Skip leaves out the offsets below end, the last of which has the time ms.
func (w *Rewrite) Skip(end uint64, ms int64) { w.gapEnd, w.gapTime = end, ms }

// Add copies a batch. It skips the offsets since the previous one.
func (w *Rewrite) Add(b *Batch) {
	if b.Offset > w.gapEnd {
		w.Skip(b.Offset, b.Time)
	}
	w.addGap()
	w.add(b)
}

func (w *Rewrite) addGap() {
	for g := &w.segment; g.End < w.gapEnd; {
		w.add(new(w.s.Jumps().standIn(Range{g.End, w.gapEnd}, FormatGap, w.gapTime)))
	}
}

func (w *Rewrite) add(b *Batch) {
	r, c, g := b.Record(w.header), &w.chunk, &w.segment
	if r.IsBatch {
		w.header = r.Props
	}
	if len(c.Data)+prefixSize+r.Size() > maxChunkBytes || b.End()-c.Offset >= 1<<32 {
		w.writeChunk()
	}
	if r.Time = max(r.Time, g.Newest); len(c.Data) == 0 {
		c.Offset, c.Oldest = b.Offset, r.Time
	}
	c.Data, c.End, c.Newest = appendRecord(c.Data, &r), b.End(), r.Time
	g.End, g.Oldest, g.Newest, g.Bytes = c.End, cmp.Or(g.Oldest, r.Time), r.Time, g.Bytes+int64(r.Size())
}

func (w *Rewrite) writeChunk() {
	c := w.chunk
	switch w.chunk.Data = c.Data[:0]; {
	case len(c.Data) == 0 || w.err != nil:
	case w.file != nil:
		w.err = w.file.Write(c)
	default:
		c.Data = slices.Clone(c.Data)
		w.chunks = append(w.chunks, &bufferedChunk{Chunk: c, closed: true})
	}
}

// Bytes returns the size of the new segment so far.
func (w *Rewrite) Bytes() int64 { return w.segment.Bytes }

// Err returns the first error of a write.
func (w *Rewrite) Err() error { return w.err }

// Commit replaces the old segments, which must end with the last batch or gap. The pass compacts below an offset.
// Unless it has finished all earlier segments, which inOrder tells, Progress.Cleaned stays, and the Rewrite must cover
// only one segment. See Segment for tombstoneEnd.
func (w *Rewrite) Commit(below, tombstoneEnd uint64, inOrder bool) error {
	s, g := w.s, &w.segment
	w.addGap()
	if g.Cleaned, g.TombstoneEnd = min(below, g.End), tombstoneEnd; !inOrder {
		s.mu.Lock()
		g.Cleaned = min(s.progress.Cleaned, g.End)
		s.mu.Unlock()
	}
	if w.writeChunk(); w.err == nil && w.file != nil {
		w.err = w.file.Seal(g.Cleaned, g.TombstoneEnd)
	}
	if w.err != nil {
		return w.err
	}
	s.ioMu.Lock()
	defer s.ioMu.Unlock()
	s.mu.Lock()
	// A file that retention has yet to delete could outlive a crash, with an old value of a purged key.
	ok := s.mayCompact(below) && !s.trimPending && len(s.segments) > 0 && s.segments[0].Start <= g.Start
	s.mu.Unlock()
	if !ok {
		return ErrInterrupted
	}
	var err error
	if w.file != nil {
		if err = w.file.Install(); err != nil {
			return err
		}
		err = s.files.Trim(0)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.swap(); err != nil {
		s.trimPending = true
		s.stores.schedule(s)
		return err
	}
	s.progress.Cleaned = max(s.progress.Cleaned, g.Cleaned)
	return nil
}

// swap puts the new segment in the place of those that retention has left. Store.mu must be held.
func (w *Rewrite) swap() {
	s, g := w.s, w.segment
	from := slices.IndexFunc(s.segments, func(old Segment) bool { return old.End > g.Start && old.End <= g.End })
	if from < 0 {
		return
	}
	to := from
	for ; to < len(s.segments) && s.segments[to].End <= g.End; to++ {
		s.bytes -= s.segments[to].Bytes
	}
	s.segments, s.bytes = slices.Replace(s.segments, from, to, g), s.bytes+g.Bytes
	if w.file == nil {
		s.chunks, s.buffered = slices.Replace(s.chunks, s.chunksBelow(g.Start), s.chunksBelow(g.End), w.chunks...), 0
		for _, c := range s.chunks {
			s.buffered += cap(c.Data)
		}
	}
}

// Close discards the new segment unless Commit has installed it.
func (w *Rewrite) Close() {
	if w.file != nil {
		w.file.Close()
		w.s.ioMu.Lock()
		defer w.s.ioMu.Unlock()
		w.s.updateReserve()
	}
}
