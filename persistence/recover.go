package persistence

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
)

// recovery replays the log during Open, one segment at a time, oldest first.
type recovery struct {
	log  *Log
	last *recoveredSegment // previous segment
	end  uint64            // end of the last batch found so far
	// hasMarker is set if the clean shutdown marker exists.
	hasMarker bool
	// skipChainCheck is set if the next batch need not link to the batch that ends at end, because
	// there is no earlier batch or because salvage accepted a gap.
	skipChainCheck bool
	scanned        []*recoveredSegment // segments that repair must seal
	bounds         foundBounds
}

func (r *recovery) run() error {
	l := r.log
	marker, hasMarker, err := readShutdownMarker(l.opts.FS)
	r.hasMarker = hasMarker
	if err != nil {
		return err
	}
	numbers, err := r.listSegments()
	if err != nil {
		return err
	}
	if l.opts.MustExist && !hasMarker && len(numbers)+len(l.files.pool.list) == 0 {
		if err := r.salvage(&CorruptionError{File: logDir, Reason: "the directory has no segment files, but this node had a message log; check that its disk is mounted"}); err != nil {
			return err
		}
	}
	r.skipChainCheck = true // the predecessor of the oldest segment is unknown
	for _, n := range numbers {
		if err := r.recoverSegment(n); err != nil {
			return err
		}
	}
	if err := r.checkBounds(); err != nil {
		return err
	}
	if hasMarker && marker != r.end {
		err := r.salvage(&CorruptionError{File: markerName, Reason: fmt.Sprintf(
			"the log ended at %x at the last clean shutdown, but now ends at %x", marker, r.end)})
		if err != nil {
			return err
		}
	}
	l.cleanShutdown = l.cleanShutdown || hasMarker && marker == r.end
	l.eachLive(func(pos uint64, size uint32) {
		if s := l.segs.at(segmentOf(pos)); s != nil {
			s.live += refWeight(size)
		}
	})
	return r.repair()
}

// salvage returns err, unless Options.Salvage is set; then it logs the corruption and returns nil.
func (r *recovery) salvage(err *CorruptionError) error {
	if !r.log.opts.Salvage {
		return err
	}
	r.log.counters.salvaged.Add(1)
	r.log.opts.Logger.LogAttrs(context.Background(), slog.LevelError, "skipping a corrupt part of the message log",
		slog.String("file", err.File), slog.Int64("offset", err.Offset), slog.String("reason", err.Reason))
	return nil
}

// listSegments returns the segment numbers in ascending order, and adds the spare files to the
// pool.
func (r *recovery) listSegments() ([]uint64, error) {
	f := &r.log.files
	names, err := f.fs.ReadDir(logDir)
	if err != nil {
		return nil, err
	}
	var numbers []uint64
	for _, name := range names {
		n, isSpare, ok := parseName(name)
		switch {
		case !ok:
		case isSpare:
			f.pool.serial = max(f.pool.serial, n)
			file, err := f.fs.OpenFile(spareName(n), false)
			if err != nil {
				return nil, err
			}
			size, err := file.Size()
			f.pool.list = append(f.pool.list, spare{name: spareName(n), size: size, file: file})
			if err != nil {
				return nil, err
			}
		default:
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers, nil
}

// recoverSegment reads segment number n and adds it to the log.
func (r *recovery) recoverSegment(n uint64) error {
	s, err := r.openSegment(n)
	if corruption := (*CorruptionError)(nil); errors.As(err, &corruption) {
		if err := r.salvage(corruption); err != nil {
			return err
		}
		return r.quarantine(n)
	}
	if err != nil {
		return err
	}
	segs := &r.log.segs
	for len(segs.all) > 0 && n != segs.active().number+1 {
		missing := segs.active().number + 1
		err := r.salvage(&CorruptionError{File: segmentName(missing), Reason: "segment is missing"})
		if err == nil {
			err = r.createPlaceholder(missing)
		}
		if err != nil {
			return errors.Join(err, s.file.Close())
		}
	}
	return r.addSegment(s)
}

// addSegment makes s the newest segment of the log and replays its records.
func (r *recovery) addSegment(s *recoveredSegment) error {
	l := r.log
	l.segs.push(s.segment)
	s.segment.file = segmentFile{file: s.file, users: 1}
	if s.sealed {
		l.files.releaseSealed(s.segment)
	}
	if end := r.end; !r.checkChain(s) {
		if err := r.handleGap(s, end); err != nil {
			return err
		}
	}
	r.last = s
	r.bounds.add(s)
	if !s.sealed {
		r.scanned = append(r.scanned, s)
	}
	if err := r.replay(s); err != nil {
		return r.salvage(&CorruptionError{File: segmentName(s.number), Reason: err.Error()})
	}
	return nil
}

// checkChain reports whether the first batch of s links to the last batch before it, as far as that
// can be verified, and advances r.end.
func (r *recovery) checkChain(s *recoveredSegment) bool {
	salvaged := s.flags&trailerSalvaged != 0
	ok := !s.hasBatches || s.prevSegEnd == r.end || r.skipChainCheck || salvaged
	if s.hasBatches {
		r.end, r.skipChainCheck = position(s.number, s.end), false
	}
	r.skipChainCheck = r.skipChainCheck || salvaged
	return ok
}

// handleGap reports that s does not link to the last batch, which ends at end. With Options.Salvage
// it instead flags the previous segment, so that later recoveries accept the gap.
func (r *recovery) handleGap(s *recoveredSegment, end uint64) error {
	err := r.salvage(&CorruptionError{
		File: segmentName(segmentOf(end)), Offset: int64(offsetOf(end)),
		Reason: fmt.Sprintf("records are missing between this offset and %s", segmentName(s.number)),
	})
	if err != nil || r.last == nil {
		return err
	}
	r.last.flags |= trailerSalvaged
	if r.last.sealed { // reseal it with the flag in its trailer
		r.last.sealed = false
		r.scanned = append(r.scanned, r.last)
		r.last.file, err = r.log.files.acquire(r.last.segment)
	}
	return err
}

// replay passes the records of a segment to the owner.
func (r *recovery) replay(s *recoveredSegment) error {
	l := r.log
	f := newFooterReader(s.footerBuf)
	var h recordHeader
	for {
		off, more, err := f.read(&h)
		if !more {
			return err
		}
		switch h.kind {
		case kindStore:
			r.replayStore(s.segment, off, &h)
			continue
		case KindSettle:
			l.opts.Owner.ReplaySettle(h.group, h.x, h.y)
		default:
			l.opts.Owner.Control(h.kind, h.group, h.x, h.y)
		}
		r.noteLastRecord(h.group, h.kind == KindTombstone)
		if l.orphans.groups != nil {
			l.orphans.apply(&h)
		}
	}
}

func (r *recovery) replayStore(s *segment, off uint32, h *recordHeader) {
	l := r.log
	if h.flags&FlagVolatile != 0 && h.term != l.opts.Incarnation {
		return
	}
	s.used += int64(h.length + h.size)
	s.largestAppend = max(s.largestAppend, int64(h.length+h.size))
	s.weight += int64(h.refCount) * refWeight(h.size)
	pos := position(s.number, off)
	if hole, ok := h.cutLocator(pos); ok {
		l.holes.add(hole)
		s.file.sparse = true
	}
	h.eachRef(func(group, index uint64) {
		r.noteLastRecord(group, false)
		if !l.opts.Owner.ReplayRecord(pos, h.size, h.flags, group, index, h.attr) {
			l.orphans.put(group, index, location{pos, h.size})
		}
	})
}

// noteLastRecord updates Options.Tombstoned.
func (r *recovery) noteLastRecord(group uint64, tombstone bool) {
	if _, wanted := r.log.opts.Tombstoned[group]; wanted {
		r.log.opts.Tombstoned[group] = tombstone
	}
}

// recoveredSegment is a segment as recovery finds it on disk.
type recoveredSegment struct {
	*segment
	file       File
	footerBuf  []byte // the footer, as read or rebuilt
	entryCount uint32 // number of entries in footerBuf
	prevSegEnd uint64 // end of the last batch before this segment
	oldest     uint64 // that bound of the header
	flags      uint32 // trailer flags
	hasBatches bool   // the segment holds at least one batch
}

// openSegment opens and reads segment number n. It returns a *CorruptionError if the segment is
// corrupt.
func (r *recovery) openSegment(n uint64) (*recoveredSegment, error) {
	file, err := r.log.files.fs.OpenFile(segmentName(n), false)
	if err != nil {
		return nil, err
	}
	s := &recoveredSegment{segment: &segment{number: n}, file: file}
	if err := r.readSegment(s); err != nil {
		file.Close()
		return nil, err
	}
	return s, nil
}

// readSegment fills in s from its footer if that is valid, and otherwise by scanning its batches.
func (r *recovery) readSegment(s *recoveredSegment) error {
	var err error
	if s.size, err = s.file.Size(); err != nil {
		return err
	}
	b, err := readPadded(s.file, 0, segHeaderSize)
	if err != nil {
		return err
	}
	salt, reason := parseSegmentHeader(b, s.number)
	if reason != "" {
		return &CorruptionError{File: segmentName(s.number), Reason: reason}
	}
	s.salt, s.oldest, s.hasSuccessor = salt, parseBound(b[oldestOffset:]), parseBound(b[successorOffset:]) != 0
	if sealed, err := s.readFooter(); err != nil || sealed {
		return err
	}
	return r.scanSegment(s)
}

// readFooter loads the footer and reports whether it is present and valid.
func (s *recoveredSegment) readFooter() (bool, error) {
	at := s.size - trailerSize
	if at < segHeaderSize {
		return false, nil
	}
	b, err := readPadded(s.file, at, trailerSize)
	if err != nil {
		return false, err
	}
	var t trailer
	if !t.parse(b) || t.number != s.number || t.salt != s.salt ||
		int64(t.length) > at-segHeaderSize || int64(t.end) > at {
		return false, nil
	}
	footerBuf, err := readPadded(s.file, at-int64(t.length), int64(t.length))
	if err != nil {
		return false, err
	}
	if checksum(footerBuf) != t.sum {
		return false, nil
	}
	s.footerBuf, s.prevSegEnd, s.end, s.flags, s.entryCount = footerBuf, t.prev, t.end, t.flags, t.count
	s.sealed, s.footerSize, s.hasBatches = true, t.length+trailerSize, t.end > segHeaderSize
	return true, nil
}

// scanSegment reads a segment that has no valid footer. The data after the last valid batch is
// normally a torn write, which was never confirmed and is dropped. But if a later COMMIT record
// shows that this data had been synced, confirmed data is corrupt.
func (r *recovery) scanSegment(s *recoveredSegment) error {
	sc := segmentScanner{readWindow: readWindow{file: Uncached(s.file), size: s.size}, number: s.number, salt: s.salt}
	if err := sc.run(); err != nil {
		return err
	}
	for {
		lost, resume, err := r.findHole(&sc)
		if err != nil {
			return err
		}
		if !lost {
			break
		}
		err = r.salvage(&CorruptionError{File: segmentName(s.number), Offset: int64(sc.end),
			Reason: "a batch that was already synced is corrupt"})
		if err != nil {
			return err
		}
		s.flags |= trailerSalvaged
		if resume == 0 {
			break
		}
		if err := sc.scanFrom(resume); err != nil {
			return err
		}
	}
	s.footerBuf, s.entryCount = sc.footer.buf, sc.footer.count
	s.prevSegEnd, s.end, s.hasBatches = sc.prevSegEnd, sc.end, sc.batches > 0
	return nil
}

// findHole reports whether synced data is missing after the last valid batch. If so, and
// Options.Salvage is set, resume is the offset of the next valid batch, or 0 if there is none.
func (r *recovery) findHole(sc *segmentScanner) (lost bool, resume uint32, err error) {
	var starts []uint32
	err = sc.visitCommits(sc.end, func(c commitRecord, at uint32) bool {
		lost = lost || c.synced > position(sc.number, sc.end)
		if r.log.opts.Salvage && c.start > sc.end && c.start < at {
			starts = append(starts, c.start)
		}
		return !lost || r.log.opts.Salvage
	})
	if err != nil || !lost {
		return lost, 0, err
	}
	for _, start := range starts {
		if _, after, err := sc.readBatch(start); err != nil || after != 0 {
			return lost, start, err
		}
	}
	return lost, 0, nil
}

// repair is the last step of recovery and leaves only sealed segments: unused preallocated segments
// become spares, and scanned segments get a footer. These changes are durable before the log
// confirms anything. If a crash interrupts repair, the next recovery repeats it.
func (r *recovery) repair() error {
	l := r.log
	old := l.files.pool.list
	l.files.pool.list = nil
	for i, sp := range old {
		if err := l.files.addSpare(sp); err != nil {
			l.files.pool.list = append(l.files.pool.list, old[i+1:]...) // so that Open closes them
			return err
		}
	}
	l.files.lastSpareBytes.Store(l.files.pool.size())
	for len(l.segs.all) > 0 && !l.segs.active().sealed && l.segs.active().end == segHeaderSize {
		s := l.segs.pop()
		l.files.release(s)
		if err := l.files.recycle(s, l.files.detach(s), s.size, 0); err != nil {
			return err
		}
	}
	for _, s := range r.scanned {
		if l.segs.at(s.number) != s.segment { // recycled above
			continue
		}
		if err := l.sealScanned(s); err != nil {
			return fmt.Errorf("seal segment %016x: %w", s.number, err)
		}
	}
	return nil
}

// sealScanned writes the rebuilt footer directly after the last batch and truncates the rest of the
// file, which may hold a torn batch. It fsyncs the records first: if only the process was killed,
// the scan may have read them from the page cache.
func (l *Log) sealScanned(s *recoveredSegment) error {
	t := trailer{number: s.number, salt: s.salt, prev: s.prevSegEnd, end: s.end, flags: s.flags, count: s.entryCount}
	b := t.seal(append([]byte(nil), s.footerBuf...))
	size := int64(s.end) + int64(len(b))
	if err := s.file.Datasync(); err != nil {
		return err
	}
	if _, err := s.file.WriteAt(b, int64(s.end)); err != nil {
		return err
	}
	if err := s.file.Truncate(size); err != nil {
		return err
	}
	if err := s.file.Datasync(); err != nil {
		return err
	}
	s.size, s.sealed, s.footerSize = size, true, uint32(len(b))
	l.files.releaseSealed(s.segment)
	return nil
}

// quarantine renames the file of an unreadable segment so that recovery ignores it.
func (r *recovery) quarantine(n uint64) error {
	fs := r.log.files.fs
	quarantined, err := quarantineName(fs, segmentName(n))
	if err == nil {
		err = fs.Rename(segmentName(n), quarantined)
	}
	if err != nil {
		return err
	}
	return fs.SyncDir(logDir)
}

// createPlaceholder creates an empty, sealed segment in place of a lost one, so that the next
// recovery finds no gap.
func (r *recovery) createPlaceholder(n uint64) error {
	fs := r.log.files.fs
	file, err := fs.OpenFile(segmentName(n), true)
	if err != nil {
		return err
	}
	t := trailer{number: n, salt: n, end: segHeaderSize, flags: trailerSalvaged}
	b := append(newSegmentHeader(n, n, 0), t.seal(nil)...)
	if _, err = file.WriteAt(b, 0); err == nil {
		err = file.Datasync()
	}
	if err == nil {
		err = fs.SyncDir(logDir)
	}
	if err != nil {
		file.Close()
		return err
	}
	return r.addSegment(&recoveredSegment{
		segment: &segment{
			number: n, salt: n, size: int64(len(b)), end: segHeaderSize, sealed: true, footerSize: trailerSize,
		},
		file: file, flags: trailerSalvaged,
	})
}
