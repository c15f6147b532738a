package persistence

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"
)

// A segment is planned before it has a file: it gets a number, a salt and a size, and records may
// be appended to it in memory. The cleaner normally preallocates the file of the next segment
// before it is needed. Otherwise the committer creates it.

// diskFullRetryInterval is how often the log retries while the disk is full.
const diskFullRetryInterval = time.Second

// planNextLocked plans the segment after the active one.
func (l *Log) planNextLocked() *segment {
	a := l.segs.active()
	return &segment{number: a.number + 1, salt: rand.Uint64(), size: l.nextSegmentSize(a.size)}
}

// nextSegmentSize returns the size of the segment that follows one of the given size. Sizes start
// at 1 MiB and double up to Options.SegmentSize, so the log of a lightly used broker stays small.
func (l *Log) nextSegmentSize(size int64) int64 {
	next := min(int64(minSegmentSize), l.opts.SegmentSize)
	for next <= size && next < l.opts.SegmentSize {
		next *= 2
	}
	return min(next, l.opts.SegmentSize)
}

// ensureFileOrShrink creates the file of a segment. On a full disk it shrinks the segment as far as
// its contents allow.
func (l *Log) ensureFileOrShrink(s *segment) error {
	for {
		err := l.ensureFile(s)
		switch {
		case !IsNoSpace(err):
			return err
		case l.shrink(s):
		case s.allocated.Load() > 0: // another goroutine may have created the file since the error
			return l.ensureFile(s)
		default:
			return err
		}
	}
}

// ensureFile makes sure that s has a file with its planned size, its header and its final name. All
// three are durable when it returns.
func (l *Log) ensureFile(s *segment) error {
	f := &l.files
	l.mu.Lock()
	ready := s.allocated.Load() == s.size && !s.shrinking
	l.mu.Unlock()
	if ready { // fast path that does not wait for prepMu
		return nil
	}
	f.prepMu.Lock()
	defer f.unlockPrep()
	// An append can raise the planned size back to that of the file before the file is truncated. The
	// committer must then wait, or the truncation would cut off its records.
	l.mu.Lock()
	size := s.size
	s.shrinking = size < s.allocated.Load()
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		s.shrinking = false
	}()
	if have := s.allocated.Load(); have == size {
		return nil
	} else if have > 0 {
		return f.resize(s, have, size)
	}
	if err := f.checkUnused(s.number); err != nil {
		return fmt.Errorf("create segment %016x: %w", s.number, err)
	}
	sp, err := f.takeSpare(size)
	if err != nil {
		return err
	}
	if _, err = sp.file.WriteAt(newSegmentHeader(s.number, s.salt, f.oldest), 0); err == nil {
		err = sp.file.Datasync()
	}
	if err == nil {
		err = f.fs.Rename(sp.name, segmentName(s.number))
	}
	if err == nil {
		err = f.fs.SyncDir(logDir)
	}
	if err != nil {
		_ = f.discard(sp)   // if it was already renamed, the next attempt replaces it
		if IsNoSpace(err) { // copy-on-write disk: free the spares so that a retry can succeed
			_ = f.trimSpares(0, 0)
		}
		return fmt.Errorf("create segment %016x: %w", s.number, err)
	}
	f.attach(s, sp)
	return nil
}

// errSegmentInUse is returned instead of replacing a segment file that may hold records.
var errSegmentInUse = errors.New("a file with this name already holds records and is not replaced; restart the node to recover it")

// checkUnused returns an error unless the segment has no file, or a file with a valid header and no
// batch, which a failed ensureFile can leave behind. It guards the only rename to a segment's name,
// and it checks the disk itself, so that no mistake in the log's bookkeeping can overwrite records.
// f.prepMu must be held.
func (f *fileManager) checkUnused(number uint64) error {
	file, err := f.fs.OpenFile(segmentName(number), false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return err
	}
	header, err := readPadded(file, 0, segHeaderSize)
	if err != nil {
		return err
	}
	salt, corruption := parseSegmentHeader(header, number)
	if corruption != "" {
		return errSegmentInUse
	}
	sc := segmentScanner{readWindow: readWindow{file: file, size: size}, number: number, salt: salt}
	if err := sc.run(); err != nil {
		return err
	}
	if sc.batches > 0 {
		return errSegmentInUse
	}
	return nil
}

// resize changes the size of a segment's file, which is still empty, after its planned size has
// changed, typically for a record larger than a normal segment. On a full disk it takes the missing
// space from the spares, which Reserve has counted as available. f.prepMu must be held.
func (f *fileManager) resize(s *segment, from, to int64) error {
	err := s.file.file.Allocate(to)
	if IsNoSpace(err) && len(f.pool.list) > 0 {
		before := f.pool.size()
		if err = f.shrinkSpares(to - from); err == nil {
			err = s.file.file.Allocate(to)
		}
		if err != nil {
			f.restoreSpares(before)
		}
	}
	if err == nil {
		err = s.file.file.Datasync()
	}
	if err == nil {
		s.allocated.Store(to)
	}
	return err
}

// preallocate creates the files that the log will need: those of planned segments (in order, so
// that a crash leaves no gap), that of the next segment, and the reserve, a spare file for when the
// disk is full. The cleaner and Reserve call it. Errors other than a full disk are not fatal here,
// because the committer tries again when it needs the segment.
func (l *Log) preallocate() error {
	l.work.preallocMu.Lock()
	defer l.work.preallocMu.Unlock()
	err := l.preallocateFiles()
	if err != nil && !IsNoSpace(err) {
		l.opts.Logger.LogAttrs(context.Background(), slog.LevelWarn, "cannot preallocate a log segment", slog.Any("err", err))
	}
	l.setFull(IsNoSpace(err), err)
	l.mu.Lock()
	if l.next != nil { // otherwise the log has rolled meanwhile and woken the cleaner again
		l.space.preallocPending.Store(false)
	}
	l.mu.Unlock()
	l.space.wake()
	return err
}

// preallocateFiles does the work of preallocate. It also returns a disk-full error if the reserve
// exists but is smaller than needed.
func (l *Log) preallocateFiles() error {
	if l.space.writeNoSpace.Load() { // leave all free space to the committer
		return fmt.Errorf("cannot write to a preallocated file: %w", syscall.ENOSPC)
	}
	unready, reserve, demanded, shrinks := l.planPreallocation()
	for _, s := range unready {
		if err := l.ensureFileOrShrink(s); err != nil {
			return err
		}
	}
	if reserve == 0 {
		return nil
	}
	minimum := l.minPreallocSize()
	if shrinks {
		if err := l.files.shrinkReserve(reserve); err != nil {
			return err
		}
	}
	needed := min(reserve, max(minimum, demanded))
	smallest := minimum // a smaller reserve would be useless
	if demanded > 0 {
		smallest = min(minimum, demanded)
	}
	err := l.files.ensureReserve(reserve)
	for IsNoSpace(err) && reserve > smallest {
		reserve = halve(reserve, minimum, demanded)
		err = l.files.ensureReserve(reserve)
	}
	if err == nil && reserve < needed {
		return fmt.Errorf("the reserve file has %d bytes but needs %d: %w", reserve, needed, syscall.ENOSPC)
	}
	return err
}

// halve returns half of size, or the largest of stops that lies between that half and size.
func halve(size int64, stops ...int64) int64 {
	half := size / 2
	for _, stop := range stops {
		if stop < size {
			half = max(half, stop)
		}
	}
	return half
}

// planPreallocation returns the segments whose files do not have their planned size, in ascending
// order, followed by the next segment, which it plans once the log is in use. It also returns the
// size that the reserve should have from then on: that of a following segment, and at least
// demanded, the part of a waiting large append that the reserve must cover. shrinks is set if a
// larger reserve should give up the difference.
func (l *Log) planPreallocation() (unready []*segment, reserve, demanded int64, shrinks bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped {
		return nil, 0, 0, false
	}
	active, demanded := l.segs.active(), l.demand.current(time.Now())
	inUse := l.ownerReady.Load() || l.segs.first < active.number // Begin wakes the cleaner before the first append
	if l.next == nil && (inUse || demanded > 0) {
		l.next = l.planNextLocked()
	}
	for i := len(l.segs.all) - 1; i >= 0 && !l.segs.all[i].sealed; i-- {
		if s := l.segs.all[i]; s.allocated.Load() != s.size {
			unready = append(unready, s)
		}
	}
	slices.Reverse(unready)
	if l.next == nil {
		return unready, 0, 0, false
	}
	reserve = l.nextSegmentSize(active.size)
	if l.space.low.Load() { // files of the usual size would raise the alarm again with each large append
		reserve, shrinks = l.minPreallocSizeLocked(), demanded == 0 && l.reserved == 0
		if shrinks || l.next.allocated.Load() == 0 {
			l.next.size = min(l.next.size, reserve)
		}
	}
	if demanded > 0 { // the demand must fit in the reserve and the next segment together
		demanded += l.reserved + l.unallocatedLocked() - l.next.size
	}
	return append(unready, l.next), max(reserve, demanded), demanded, shrinks
}

// shrink halves the planned size of a segment that has no file, so that the log can use the last
// free space on the disk. It returns false if the segment cannot shrink. Settles and copies do not
// wait for the file, so the segment may already hold records; shrink keeps enough space for them.
func (l *Log) shrink(s *segment) bool {
	l.files.prepMu.Lock() // wait for ensureFile, which may be creating the file at the current size
	defer l.files.unlockPrep()
	minimum := l.minPreallocSize()
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.allocated.Load() > 0 {
		return false
	}
	if s == l.next {
		if s.size/2 < minimum {
			return false
		}
		s.size /= 2
		return true
	}
	need := s.minSize
	if s == l.segs.active() {
		need = int64(offsetOf(l.end)) + spaceNeeded(0, l.footerReserve)
	}
	size := s.size
	s.size = min(size, roundUpToPage(max(size/2, need)))
	return s.size < size
}

// minPreallocSize returns the minimum size of both the next segment and the reserve. On a full disk
// these two files must hold the copy of the oldest segment's live records, including their footer
// entries, so each needs half of the largest such copy. The whole active segment may become live;
// in sealed segments the live bytes only decrease.
func (l *Log) minPreallocSize() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.minPreallocSizeLocked()
}

func (l *Log) minPreallocSizeLocked() int64 {
	minimum := l.nextSegmentSize(0)
	for _, s := range l.segs.all {
		copySize := min(s.size, max(s.live, l.opts.SegmentSize))
		if s.sealed {
			copySize = min(copySize, 2*s.liveBytes())
		}
		minimum = max(minimum, roundUpToPage(copySize/2))
	}
	return minimum
}

// SetLowDisk tells the log whether free disk space is below or near its limit. While it is, the log shrinks
// its preallocated files to the minimum, and the cleaner reclaims segments that would otherwise not
// be worthwhile.
func (l *Log) SetLowDisk(low bool) {
	if l.space.low.Swap(low) != low {
		l.wakeCleaner()
	}
}

// PreallocationSize returns the most space that an idle log takes back after SetLowDisk(false): that of
// the next segment and the reserve.
func (l *Log) PreallocationSize() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return 2 * l.nextSegmentSize(l.segs.active().size)
}

// setFull records whether the disk is full and, on a change, logs it and calls OnFull. It wakes the
// cleaner, which may be idle, so that the cleaner retries every second while the disk is full.
func (l *Log) setFull(full bool, cause error) {
	l.space.setFull(full, func() {
		if full {
			l.wakeCleaner()
			l.opts.Logger.LogAttrs(context.Background(), slog.LevelWarn, "not enough disk space for another log segment; publishers are blocked until space is freed", slog.Any("err", cause))
		} else {
			l.opts.Logger.LogAttrs(context.Background(), slog.LevelInfo, "disk space for log segments is available again")
		}
		l.opts.OnFull(full)
	})
}

// IsNoSpace reports whether err indicates a full disk or an exhausted quota.
func IsNoSpace(err error) bool {
	return err != nil && slices.ContainsFunc(noSpaceErrors(), func(full error) bool { return errors.Is(err, full) })
}
