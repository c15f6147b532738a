package persistence

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"
)

// The cleaner compacts the log by reclaiming its oldest segment: it copies the live records forward
// to the active segment, waits for an fsync, and turns the file into a spare.
//
// Control records are not copied, because the records they refer to leave the log with them.
// Invariant: a control record always follows the record it refers to, since the owner appends both
// under the group's lock. This also holds for copies: under that same lock, only records without a
// settle, cut or tombstone are copied. A control record in the oldest segment therefore refers to
// that segment or to one already reclaimed. The exception is a control record about a record that
// is still live, such as its requeue count. The owner appends that again after the copy.
//
// The cleaner syncs the whole log before it recycles the file, even if it copied nothing. The
// control records that removed the segment's messages may still be only in memory, in the same
// append as their replacements (dead letters, for example). If a crash lost that append, recovery
// would need the old records.

// wakeCleaner wakes the cleaner without blocking. It may be called with Log.mu held.
func (l *Log) wakeCleaner() {
	select {
	case l.work.clean <- struct{}{}:
	default:
	}
}

// cleanLoop is the cleaner's goroutine. It also preallocates segment files.
func (l *Log) cleanLoop() {
	for {
		var retry <-chan time.Time
		if l.space.isShortOfSpace() {
			retry = time.After(diskFullRetryInterval) // other processes may free space
		}
		select {
		case <-l.work.clean:
		case <-retry:
		case <-l.work.stop:
			return
		}
		for again := true; again; {
			l.preallocate()
			l.recordSuccessors()
			again = l.ownerReady.Load() && !l.frozen.Load() && l.cleanerHolds.Load() == 0 && l.reclaim()
		}
	}
}

// HoldCleaner keeps all segments until release is called. It must be called before the first append, by an owner that
// has live records which it cannot relocate.
func (l *Log) HoldCleaner() (release func()) {
	l.cleanerHolds.Add(1)
	return func() {
		l.cleanerHolds.Add(-1)
		l.wakeCleaner()
	}
}

// reclaim frees the oldest segment if that is worthwhile, and reports whether it did.
func (l *Log) reclaim() bool {
	s, hasLive := l.reclaimCandidate()
	if s == nil {
		return false
	}
	if hasLive {
		err := l.evacuate(s)
		if errors.Is(err, ErrClosed) || errors.Is(err, errNoSpaceForCopy) {
			return false
		}
		if err != nil {
			l.markUnreadable(s, err)
			return false
		}
	}
	return l.waitSynced() && l.freeSegment(s)
}

// markUnreadable stops the cleaner from retrying a segment that it cannot read. That segment and
// all later ones stay until the next restart, which wastes disk space but loses no messages.
func (l *Log) markUnreadable(s *segment, err error) {
	l.mu.Lock()
	s.unreadable = true
	l.mu.Unlock()
	l.opts.Logger.LogAttrs(context.Background(), slog.LevelError, "cannot compact the oldest log segment; the message log will grow until the node restarts",
		slog.String("segment", segmentName(s.number)), slog.Any("err", err))
}

// reclaimCandidate returns the oldest segment if reclaiming it is worthwhile, and reports whether
// it may hold live records. Reclaiming is worthwhile if the segment has no live records, or if the
// sealed segments use more than twice the live bytes. This bounds disk use to twice the live bytes
// plus four segments: the oldest, the active, the next and the reserve.
func (l *Log) reclaimCandidate() (s *segment, hasLive bool) {
	spare := l.files.spareBytes()
	l.mu.Lock()
	defer l.mu.Unlock()
	s = l.segs.all[0]
	if l.space.isShortOfSpace() && !l.stopped && s == l.segs.active() {
		l.rollEarlyLocked(s)
	}
	if !s.sealed || s.unreadable || l.stopped || l.pinnedLocked(s) {
		return nil, false
	}
	if s.live == 0 {
		return s, false
	}
	n := l.segs.sizes()
	worthwhile := n.sealed > 2*(n.live+l.liveOverheadLocked(&n))
	if l.space.isShortOfSpace() {
		worthwhile = worthwhile || n.garbage+n.gaps > n.live/8+l.segs.active().size/4
	}
	if l.space.isFull() {
		worthwhile = worthwhile && s.live < l.availableLocked(s.largestAppend)+spare // see hasSpaceForCopy
	}
	if !worthwhile {
		return nil, false
	}
	return s, true
}

// liveOverheadLocked returns the bytes that live records need besides their own: their share of
// segment headers and footers, and live control records. It is 0 unless the owner is a
// CopyAnnotator. Such an owner may have a very large number of small records, whose overhead would
// otherwise look like garbage and keep the cleaner copying forever.
func (l *Log) liveOverheadLocked(n *sizeTotals) int64 {
	if _, ok := l.opts.Owner.(CopyAnnotator); !ok {
		return 0
	}
	return n.liveFraming + l.liveControlBytes.Load()
}

// AddLiveBytes adds n, which may be negative, to the size of the control records that are still
// live. Only an owner that implements CopyAnnotator, and so rewrites control records when their
// segment is evacuated, needs to call it.
func (l *Log) AddLiveBytes(n int64) { l.liveControlBytes.Add(n) }

// rollEarlyLocked ends the active segment s before it is full. The cleaner calls it when disk space
// is short and s is the only segment. Blocked publishers never fill s, so it would never be
// reclaimed, even with all its messages consumed. If s is mostly garbage, the log rolls to the next
// segment now. If s holds little data, a smaller file is enough, and the space that this frees may
// unblock the publishers.
func (l *Log) rollEarlyLocked(s *segment) {
	if l.reserved > 0 { // a publisher has reserved the space
		return
	}
	minimum := l.nextSegmentSize(0)
	if offsetOf(l.end) == segHeaderSize {
		if s.size/2 >= minimum {
			s.size /= 2
			l.wakeCleaner() // to shrink the file
		}
		return
	}
	live, used := s.liveBytes(), int64(offsetOf(l.end))-segHeaderSize
	if l.next == nil || live > l.next.allocated.Load()/2 {
		return
	}
	if live > 0 && used <= 2*live+s.size/8 && l.next.size >= s.size {
		smaller := s.size / 2
		if smaller < minimum || live > smaller/2 {
			return
		}
		l.next.size = smaller
	}
	s.rolledEarly = true
	l.rollLocked(0, 0)
}

// waitSynced blocks until everything appended so far is durable. It returns false if the log has
// stopped.
func (l *Log) waitSynced() bool {
	l.mu.Lock()
	pos := l.end - 1
	l.requestSyncLocked(pos)
	l.mu.Unlock()
	for {
		changed, err := l.space.watch()
		if err != nil {
			return false
		}
		if pos < l.durable.Load() {
			return true
		}
		<-changed
	}
}

// freeSegment removes the oldest segment from the log and turns its file into a spare. It reports
// whether it succeeded.
func (l *Log) freeSegment(s *segment) bool {
	l.holes.fillMu.Lock()
	defer l.holes.fillMu.Unlock()
	if err := l.recordReclaimed(s); err != nil {
		return false
	}
	l.mu.Lock()
	if l.pinnedLocked(s) { // a backup started meanwhile; unpin will wake the cleaner
		l.mu.Unlock()
		return false
	}
	want := l.nextSegmentSize(l.segs.active().size)
	l.segs.dropOldest()
	l.mu.Unlock()
	if err := l.files.recycle(s, l.files.detach(s), s.size, want); err != nil {
		l.mu.Lock()
		l.failLocked(err)
		l.mu.Unlock()
		return false
	}
	for _, file := range l.holes.files() {
		l.holes.forget(file, 0, position(s.number+1, 0))
	}
	return true
}

var errNoSpaceForCopy = errors.New("not enough disk space to copy a record")

// hasSpaceForCopy reports whether a record of n bytes can be copied forward. On a full disk the
// copy must leave space for settles: if settles or copies had to wait for a new file, no segment
// could ever be reclaimed. The check is per record, because the rest of a segment is wasted when
// the next record does not fit in it.
func (l *Log) hasSpaceForCopy(n int64) bool {
	if !l.space.isFull() {
		return true
	}
	spare := l.files.spareBytes()
	l.mu.Lock()
	defer l.mu.Unlock()
	return n+l.settleSpace() <= l.availableLocked(n)+spare-l.reserved
}

// evacuation copies the live records of one segment forward. It reads neighbouring records with a
// single call.
type evacuation struct {
	log     *Log
	s       *segment
	file    File
	pending []liveRecord // live records not yet copied
	refs    []uint64     // their refs, concatenated
	buf     []byte       // their bytes

	// State of isLive. probe is allocated once, because it is needed for every record.
	probePos  uint64 // position of the record being probed
	probeLive bool   // result of the probe
	probe     func(live []uint64) (pos uint64)
	orphaned  []uint64
}

// liveRecord is a record that was live when it was probed.
type liveRecord struct {
	recordHeader
	off  uint32
	refs int // number of its elements in evacuation.refs
}

// evacuate copies the live records of s forward.
func (l *Log) evacuate(s *segment) error {
	file, err := l.files.acquire(s)
	if err != nil {
		return err
	}
	defer l.files.release(s)
	footerBuf, err := loadFooter(s, file)
	if err != nil {
		return err
	}
	e := evacuation{log: l, s: s, file: file}
	e.probe = func([]uint64) uint64 {
		e.probeLive = true
		return e.probePos // the record does not move yet
	}
	r := newFooterReader(footerBuf)
	for n := 1; ; n++ {
		var h recordHeader
		off, more, err := r.read(&h)
		if err != nil {
			return err
		}
		if !more || n%1024 == 0 && l.isDrained(s) {
			return e.copyPending()
		}
		if err := e.addIfLive(off, &h); err != nil {
			return err
		}
	}
}

// loadFooter reads the footer of a sealed segment. If the footer is corrupt, loadFooter rebuilds it
// from the records.
func loadFooter(s *segment, file File) ([]byte, error) {
	f := recoveredSegment{segment: &segment{number: s.number, salt: s.salt, size: s.size}, file: file}
	ok, err := f.readFooter()
	if err != nil || ok {
		return f.footerBuf, err
	}
	sc := segmentScanner{readWindow: readWindow{file: file, size: s.size}, number: s.number, salt: s.salt}
	if err := sc.run(); err != nil {
		return nil, err
	}
	if sc.end != s.end {
		return nil, &CorruptionError{File: segmentName(s.number), Offset: int64(sc.end), Reason: "both the footer and the records are corrupt"}
	}
	return sc.footer.buf, nil
}

// isDrained reports whether s has no live records left, or the log has stopped. Pending records
// count as live until they are copied.
func (l *Log) isDrained(s *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return s.live == 0 || l.stopped
}

// addIfLive adds a record to e.pending if it is live. Asking the owner first avoids reading dead
// records from disk.
func (e *evacuation) addIfLive(off uint32, h *recordHeader) error {
	if h.kind != kindStore || h.flags&FlagVolatile != 0 && h.term != e.log.opts.Incarnation {
		return nil
	}
	if len(e.pending) > 0 && off+h.length+h.size-e.pending[0].off > maxReadSize {
		if err := e.copyPending(); err != nil {
			return err
		}
	}
	before := len(e.refs)
	e.refs = h.appendRefs(e.refs)
	if !e.isLive(position(e.s.number, off), e.refs[before:]) {
		e.refs = e.refs[:before]
		return nil
	}
	e.pending = append(e.pending, liveRecord{recordHeader: *h, off: off, refs: len(e.refs) - before})
	return nil
}

// isLive reports whether any of refs is still live at pos.
func (e *evacuation) isLive(pos uint64, refs []uint64) bool {
	if e.orphaned = e.log.orphans.appendMatching(refs, pos, e.orphaned[:0]); len(e.orphaned) > 0 {
		return true
	}
	e.probePos, e.probeLive = pos, false
	e.log.opts.Owner.Relocate(pos, refs, e.probe)
	return e.probeLive
}

// copyPending reads the pending records and copies them forward.
func (e *evacuation) copyPending() error {
	if len(e.pending) == 0 {
		return nil
	}
	first, last := e.pending[0], e.pending[len(e.pending)-1]
	n := int(last.off + last.length + last.size - first.off)
	e.buf = slices.Grow(e.buf[:0], n)[:n]
	got, err := readSome(e.file, e.buf, int64(first.off))
	if err != nil {
		return err
	}
	clear(e.buf[got:])
	refs := e.refs
	for i := range e.pending {
		c := &e.pending[i]
		b := e.buf[c.off-first.off:][:c.length+c.size]
		if !e.log.hasSpaceForCopy(int64(len(b))) {
			return errNoSpaceForCopy
		}
		if h, ok := c.cutLocator(position(e.s.number, c.off)); ok { // a copy has no hole
			if _, err := e.log.readHole(e.file, h.pos, b); err != nil {
				return err
			}
		}
		e.relocate(c, refs[:c.refs:c.refs], b[c.length:], payloadSumForCopy(b, c))
		refs = refs[c.refs:]
	}
	e.pending, e.refs = e.pending[:0], e.refs[:0]
	if e.log.space.preallocPending.Load() { // publishers may be blocked on it
		e.log.preallocate()
	}
	if e.log.backlog.Load() > maxBacklog/2 && !e.log.waitSynced() {
		return ErrClosed
	}
	return nil
}

// payloadSumForCopy returns the payload CRC to store in the copy of the record in b. If the header
// is corrupt, it returns a deliberately wrong CRC, so that readers detect the copy as corrupt too.
func payloadSumForCopy(b []byte, c *liveRecord) uint32 {
	var h recordHeader
	if parseRecordHeader(b, &h) == nil && h.kind == kindStore && h.size == c.size {
		return h.payloadSum
	}
	return ^checksum(b[c.length:])
}

// relocate copies a record forward for those of its refs that are still live.
func (e *evacuation) relocate(c *liveRecord, refs []uint64, payload []byte, payloadSum uint32) {
	l := e.log
	pos := position(e.s.number, c.off)
	orphaned := l.orphans.appendMatching(refs, pos, nil)
	done := false
	copyTo := func(live []uint64) uint64 {
		with := orphaned // if the owner splits the record, orphans join the first copy
		done, orphaned = true, nil
		all, flags, attr := append(slices.Clone(live), with...), c.flags, c.attr
		if o, ok := l.opts.Owner.(CopyAnnotator); ok {
			corruption := error(nil)
			if checksum(payload) != payloadSum {
				corruption = &CorruptionError{File: segmentName(e.s.number), Offset: int64(c.off), Reason: "record is corrupt"}
			}
			flags, attr = o.AnnotateCopy(all, flags, attr, corruption)
		}
		a := l.Begin()
		rel := a.storeCopy(&record{refs: all, flags: flags, term: c.term, attr: attr}, payload, payloadSum)
		for range len(all) / 2 {
			a.Release(pos, c.size)
		}
		at := a.Commit() + rel
		for i := 0; i < len(with); i += 2 {
			l.orphans.put(with[i], with[i+1], location{at, c.size})
		}
		l.counters.relocated.Add(1)
		return at
	}
	l.opts.Owner.Relocate(pos, refs, copyTo)
	if !done && len(orphaned) > 0 {
		copyTo(nil)
	}
}
