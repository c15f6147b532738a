package persistence

import "fmt"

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
		if err := l.files.recycle(s, l.files.detach(s), 0); err != nil {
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
	b := append(newSegmentHeader(n, n), t.seal(nil)...)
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
