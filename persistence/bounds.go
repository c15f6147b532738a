package persistence

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
)

// A gap in the segment numbers reveals a missing segment, but not at either end of the log. The header of each segment
// therefore has two bounds, which are the only bytes of a segment that change in place. They are in the segments
// because whatever loses a segment can lose a separate file too. Each bound is true whenever it is on disk:
//
//   - oldest: no earlier segment is needed. It is written with the header, and raised durably before the preceding
//     segment is reclaimed. A log is incomplete if it begins after the highest such bound. If a full disk refuses
//     even that write, the empty file staleBoundName suspends this check, because freeing space must not need any.
//   - successor: that segment has a synced batch, so it outlives this one. The cleaner writes it soon after that sync.
//     inUseName does the same for the oldest segment, which has no predecessor.
//
// A bound that is 0 or torn says nothing, and neither does a segment of a data format before 9.

const (
	oldestOffset    = 512 // not in the sector of the immutable fields
	boundSize       = 12
	successorOffset = oldestOffset + boundSize
	boundsEnd       = successorOffset + boundSize

	inUseName      = logDir + "/in-use"
	staleBoundName = logDir + "/stale-bound"
)

func appendBound(dst []byte, number uint64) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, number)
	return binary.LittleEndian.AppendUint32(dst, checksum(dst[len(dst)-8:]))
}

func parseBound(b []byte) (number uint64) {
	if checksum(b[:8]) != binary.LittleEndian.Uint32(b[8:]) {
		return 0
	}
	return binary.LittleEndian.Uint64(b)
}

// writeBound durably changes a bound of a segment. It does nothing if the segment has no file.
func writeBound(fsys FS, segment uint64, at int64, number uint64) error {
	file, err := fsys.OpenFile(segmentName(segment), false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		if _, err = file.WriteAt(appendBound(nil, number), at); err == nil {
			err = file.Datasync()
		}
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		return fmt.Errorf("write the header of segment %016x: %w", segment, err)
	}
	return nil
}

// createMarker durably creates an empty file in the log's directory.
func createMarker(fsys FS, name string) error {
	if err := writeFile(fsys, name, nil); err != nil {
		return err
	}
	return fsys.SyncDir(logDir)
}

// recordSuccessors makes the loss of the newest segments detectable. Only the cleaner calls it.
func (l *Log) recordSuccessors() {
	l.mu.Lock()
	first, newest := l.segs.first, l.newestSynced
	var unlinked []*segment
	for _, s := range l.segs.all {
		if s.number < newest && !s.hasSuccessor {
			unlinked = append(unlinked, s)
		}
	}
	l.mu.Unlock()
	if newest >= first && !l.inUse {
		l.inUse = createMarker(l.opts.FS, inUseName) == nil // or at the next call
	}
	for _, s := range unlinked {
		l.holes.fillMu.Lock() // a failed fsync must not hide the failure of a fill
		err := writeBound(l.opts.FS, s.number, successorOffset, s.number+1)
		l.holes.fillMu.Unlock()
		if IsNoSpace(err) {
			return
		}
		if s.hasSuccessor = true; err != nil {
			l.opts.Logger.Warn("cannot update a log segment; check the disk", "err", err)
		}
	}
}

// recordReclaimed durably records that the oldest segment s is no longer needed. Only the cleaner calls it, with
// holeTable.fillMu held.
func (l *Log) recordReclaimed(s *segment) error {
	c, f := l.work.committer, &l.files
	c.roundMu.Lock() // the next segment may be the committer's
	defer c.roundMu.Unlock()
	l.mu.Lock()
	isLast := l.newestSynced <= s.number
	l.mu.Unlock()
	f.prepMu.Lock() // the next segment has a file already, or gets one with f.oldest
	defer f.unlockPrep()
	err := writeBound(f.fs, s.number+1, oldestOffset, s.number+1)
	if IsNoSpace(err) { // on a copy-on-write disk, even overwriting needs space
		c.mustRewrite = c.unsynced > 0 // the committer's own fsync would not report the lost pages again
		err = createMarker(f.fs, staleBoundName)
	} else if err == nil && !isLast { // otherwise the next segment may have had no file for the bound
		err = removeMarker(f.fs, staleBoundName)
	}
	if err == nil && isLast {
		l.inUse = false
		err = f.fs.Remove(inUseName)
		if err == nil || errors.Is(err, fs.ErrNotExist) { // an earlier sync may have failed
			err = f.fs.SyncDir(logDir)
		}
	}
	if err == nil {
		f.oldest = s.number + 1
	} else if !IsNoSpace(err) {
		l.mu.Lock()
		l.failLocked(err) // before the next round
		l.mu.Unlock()
	}
	return err
}

// foundBounds is what recovery has learned about the ends of the log.
type foundBounds struct {
	first  uint64            // the oldest segment that it has found
	oldest uint64            // the highest such bound
	last   *recoveredSegment // the newest segment that is sealed or has a batch
}

func (b *foundBounds) add(s *recoveredSegment) {
	if b.first == 0 {
		b.first = s.number
	}
	if b.oldest = max(b.oldest, s.oldest); s.sealed || s.hasBatches {
		b.last = s
	}
}

// checkBounds reports the segments that are missing at either end. With Options.Salvage it instead changes the bounds,
// so that later recoveries accept the loss.
func (r *recovery) checkBounds() error {
	fsys, b := r.log.opts.FS, &r.bounds
	accept := func(loss *CorruptionError, change func() error) error {
		if err := r.salvage(loss); err != nil {
			return err
		}
		return change()
	}
	stale, err := readFile(fsys, staleBoundName, 0)
	if err != nil {
		return err
	}
	if b.oldest != 0 && b.oldest < b.first && stale == nil {
		if err := accept(&CorruptionError{File: segmentName(b.first - 1), Reason: "segment is missing"},
			func() error { return writeBound(fsys, b.first, oldestOffset, b.first) }); err != nil {
			return err
		}
	}
	const lost = "segment is missing, or has lost all its records"
	if b.last != nil {
		if !b.last.hasSuccessor {
			return nil
		}
		b.last.hasSuccessor = false
		return accept(&CorruptionError{File: segmentName(b.last.number + 1), Reason: lost},
			func() error { return writeBound(fsys, b.last.number, successorOffset, 0) })
	}
	if marker, err := readFile(fsys, inUseName, 0); marker == nil {
		return err
	}
	return accept(&CorruptionError{File: logDir, Reason: "the only " + lost},
		func() error { return removeMarker(fsys, inUseName) })
}
