package persistence

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/internal/iolock"
)

// batch is a range of the log that is written together and ends with a COMMIT record. Recovery
// accepts a batch only if it is complete. A batch with endsSegment set is empty and tells the
// committer to seal the segment.
type batch struct {
	seg         *segment
	start, end  uint64
	endsSegment bool
	candidates  []candidate // see sideload.go
}

// committer implements group commit. In each round it takes all batches appended since the previous
// round, writes them, fsyncs once and notifies the waiters. Rounds never overlap. They normally run
// on the committer's goroutine, but also on that of a caller of TrySyncInline, and Close runs the
// last round after the goroutine has exited.
type committer struct {
	roundMu iolock.Mutex // held for a whole round; guards the fields below
	log     *Log

	seg        *segment // segment being written; nil if the last one is sealed
	footer     footer   // footer of seg
	prevSegEnd uint64   // end of the last batch before seg
	prevEnd    uint64   // end of the last batch written
	unsynced   int64    // bytes written since the last fsync

	fastestSync time.Duration // of all fsyncs so far

	canSyncInline bool // the last fsync was fast and had at most one waiter
	reported      bool // OnError has been called
	pendingWrites

	// Scratch buffers, reused in every round.
	chunks   []*chunk
	notified []waiter
	sums     []byte
	zeros    []byte // source for zeroFillAhead
}

// pendingWrites is the progress of a round. If a full disk interrupts the round, the next round
// resumes from this state.
type pendingWrites struct {
	batches     []batch // batches taken from the log
	done        int     // number of batches written
	finalized   bool    // batches[done] is already in the footer
	mustRewrite bool    // rewrite everything since the last successful fsync; see sync
	noSpaceErr  error   // set if the last round hit a full disk
}

// run is the committer's goroutine.
func (c *committer) run() {
	l := c.log
	for {
		select {
		case <-l.work.kick:
		case <-l.work.stop:
			c.reportFailure()
			return
		}
		for c.runRound(false) || c.waitForSpace() {
		}
		c.reportFailure()
	}
}

// reportFailure calls OnError, once, if the log has failed.
func (c *committer) reportFailure() {
	if err := c.log.Err(); err != nil && !c.reported {
		c.reported = true
		c.log.opts.OnError(err)
	}
}

// maxInlineSyncTime is the fsync duration above which TrySyncInline leaves the next fsync to the
// committer.
const maxInlineSyncTime = time.Millisecond

// TrySyncInline tries to make pos durable on the caller's goroutine, which is faster than waking
// the committer and waiting for it. It does so only if the last fsync was fast and had at most one
// waiter, so that it does not defeat group commit for other publishers. It reports whether pos is
// durable; if not, the caller should use Notify.
func (l *Log) TrySyncInline(pos uint64) (durable bool) {
	c := l.work.committer
	if !c.roundMu.TryLock() {
		return false
	}
	defer c.roundMu.Unlock()
	l.mu.Lock()
	if l.stopped || !c.canSyncInline || c.noSpaceErr != nil || len(l.batches) > 0 || l.segs.active() != c.seg ||
		l.hold != nil {
		l.mu.Unlock()
		return false
	}
	c.takeBatchesLocked()
	c.commit(true)
	return pos < l.durable.Load()
}

// runRound writes what was appended since the last round. It also fsyncs if an fsync was requested,
// the backlog is large, or force is set. It returns false if there was nothing to do, the disk is
// full, or the log has stopped.
func (c *committer) runRound(force bool) bool {
	c.roundMu.Lock()
	defer c.roundMu.Unlock()
	l := c.log
	l.mu.Lock()
	l.kicked = false
	sync := force || l.syncTarget >= l.durable.Load() || l.backlog.Load() > maxBacklog/2
	if l.stopped || !sync && l.unwritten < writeThreshold && len(l.batches) == 0 && c.noSpaceErr == nil {
		l.mu.Unlock()
		return false
	}
	c.takeBatchesLocked()
	return c.commit(sync)
}

// takeBatchesLocked closes the open batch and moves all closed batches to the committer. Log.mu
// must be held, and is released.
func (c *committer) takeBatchesLocked() {
	l := c.log
	l.closeBatchLocked()
	if len(c.batches) == 0 {
		c.batches, l.batches = l.batches, c.batches
	} else {
		c.batches = append(c.batches, l.batches...)
		clear(l.batches)
		l.batches = l.batches[:0]
	}
	l.unwritten = 0
	l.mu.Unlock()
}

// commit writes the taken batches, and fsyncs them if sync is set. It returns false if there was
// nothing to do, the disk is full, or the log has failed. c.roundMu must be held.
func (c *committer) commit(sync bool) bool {
	l := c.log
	worked := len(c.batches) > 0
	l.timing.begin(time.Now())
	err := c.writeAll()
	if sync = sync && err == nil && c.unsynced > 0; sync {
		worked = true
		err = c.sync(c.prevEnd)
	}
	l.timing.end(time.Now(), sync, err)
	l.mu.Lock()
	defer l.mu.Unlock()
	c.noSpaceErr = nil
	switch {
	case IsNoSpace(err):
		c.noSpaceErr = err
		l.wakeCommitterLocked()
		return false
	case err != nil:
		l.failLocked(err)
		return false
	}
	if l.space.writeNoSpace.Load() {
		l.space.writeNoSpace.Store(false)
	}
	l.tail.evict(l.durable.Load())
	return worked
}

// pendingErr returns the disk-full error that interrupted the last round, or nil.
func (c *committer) pendingErr() error {
	c.roundMu.Lock()
	defer c.roundMu.Unlock()
	return c.noSpaceErr
}

// waitForSpace is called after a round. If a full disk interrupted that round, it waits until space
// may be available and returns true. Meanwhile publishers are blocked, and the cleaner may free a
// segment.
func (c *committer) waitForSpace() bool {
	cause := c.pendingErr()
	if cause == nil {
		return false
	}
	l := c.log
	l.setFull(true, cause)
	if l.space.writeNoSpace.Load() && c.releaseUnusedFiles() {
		return true
	}
	retry := time.NewTimer(diskFullRetryInterval)
	defer retry.Stop()
	select {
	case <-retry.C:
	case <-l.files.freed:
	case <-l.work.stop:
		return false
	}
	return true
}

// writeAll writes the taken batches. After an error it can be called again, and resumes at the
// batch that failed.
func (c *committer) writeAll() (err error) {
	if err := c.retryFormat(); err != nil {
		return err
	}
	for ; c.done < len(c.batches); c.done++ {
		b := c.batches[c.done]
		if b.seg != c.seg || b.seg.allocated.Load() == 0 {
			if err := c.beginSegment(b.seg); err != nil {
				return err
			}
		}
		if b.endsSegment {
			err = c.seal(b.seg)
		} else {
			err = c.writeBatch(b)
		}
		if err != nil {
			return err
		}
	}
	clear(c.batches) // drop the references to segments
	c.batches, c.done = c.batches[:0], 0
	return nil
}

// beginSegment makes s the segment being written, after making sure that its file exists durably.
// It runs again for the same segment if releaseUnusedFiles removed the file before the first write.
func (c *committer) beginSegment(s *segment) error {
	if err := c.log.ensureFileOrShrink(s); err != nil || s == c.seg {
		return err
	}
	c.seg, c.prevSegEnd = s, c.prevEnd
	c.footer.reset()
	return nil
}

// writeBatch writes one batch to its segment, without syncing it.
func (c *committer) writeBatch(b batch) error {
	l := c.log
	c.chunks = l.tail.span(b.start, b.end, c.chunks[:0])
	var holes []hole // a second attempt writes the payloads too
	if !c.finalized {
		if len(b.candidates) > 0 {
			holes = c.sideload(b)
		}
		c.finalized = true
		c.finalizeBatch(b)
	}
	skipped, err := c.writeAround(b, holes)
	if err != nil {
		return err
	}
	if err := c.zeroFillAhead(b); err != nil && !IsNoSpace(err) { // only an optimization
		return fmt.Errorf("write segment %016x: %w", b.seg.number, err)
	}
	l.counters.written.Add(int64(b.end - b.start - skipped))
	c.finalized = false
	c.prevEnd = b.end
	c.unsynced += int64(b.end - b.start)
	return nil
}

// finalizeBatch fills in the COMMIT record of a batch and adds its records to the footer.
func (c *committer) finalizeBatch(b batch) {
	l := c.log
	footerBefore := len(c.footer.buf)
	rec := commitRecord{
		start: offsetOf(b.start), salt: b.seg.salt, number: b.seg.number,
		synced: l.durable.Load(), prev: c.prevEnd,
	}
	headerBytes := c.indexBatch(b, &rec)
	p, _ := c.chunks[len(c.chunks)-1].clip(b.start, b.end)
	rec.put(p[len(p)-commitSize:])
	l.mu.Lock()
	l.footerMemory = int64(cap(c.footer.buf))
	if l.segs.active() == b.seg { // return the footer space that appends over-reserved
		l.footerReserve += int64(len(c.footer.buf)-footerBefore) - headerBytes
	}
	l.mu.Unlock()
}

// writeRange writes the positions from..to, which must be in c.chunks, to the current segment.
func (c *committer) writeRange(from, to uint64) error {
	for _, ch := range c.chunks {
		p, at := ch.clip(from, to)
		if len(p) == 0 {
			continue
		}
		c.log.counters.writes.Add(1)
		if err := c.seg.file.writeAt(p, offsetOf(at)); err != nil {
			c.noteNoSpace(err)
			return fmt.Errorf("write segment %016x: %w", c.seg.number, err)
		}
	}
	return nil
}

// noteNoSpace records that a write or fsync hit a full disk although the file was preallocated.
// That happens on copy-on-write file systems, and when a copy of the file shares its blocks.
func (c *committer) noteNoSpace(err error) {
	if IsNoSpace(err) {
		c.log.space.writeNoSpace.Store(true)
	}
}

// zeroFillSize is the number of zero bytes written after a small batch in a part of the file that
// was never written before. The first write to a block costs an entry in the file system's journal.
// With zero filling, one entry covers many fsyncs; with batches of 8 KiB this halved the fsync
// time.
const zeroFillSize = 64 << 10

// zeroFillAhead writes zeros after b if needed; see zeroFillSize.
func (c *committer) zeroFillAhead(b batch) error {
	h, end := &b.seg.file, int64(offsetOf(b.end))
	if b.end-b.start >= zeroFillSize || end <= h.written {
		h.written = max(h.written, end)
		return nil
	}
	h.written = min(end+zeroFillSize, b.seg.size)
	if end >= h.written {
		return nil
	}
	return h.writeAt(c.zeros[:h.written-end], uint32(end))
}

// indexBatch adds the records of a batch to the footer, and stores their count and combined
// checksum in rec. It returns the total size of their headers.
func (c *committer) indexBatch(b batch, rec *commitRecord) (headerBytes int64) {
	var h recordHeader
	c.sums = c.sums[:0]
	for _, ch := range c.chunks {
		p, at := ch.clip(b.start, b.end-commitSize)
		for len(p) > 0 {
			length, kind, err := parsePrefix(p)
			if err == nil {
				err = h.decode(p[:length], kind, binary.LittleEndian.Uint32(p))
			}
			if err != nil {
				panic(fmt.Sprintf("persistence: cannot decode the appended record at %x: %v", at, err))
			}
			c.sums = binary.LittleEndian.AppendUint32(c.sums, h.sum)
			c.footer.add(offsetOf(at), &h)
			n := int(h.length + h.size)
			p, at = p[n:], at+uint64(n)
			headerBytes += int64(h.length)
			rec.count++
		}
	}
	rec.sums = checksum(c.sums)
	return headerBytes
}

// seal ends a segment with its footer. It fsyncs the records first, because a footer that survives
// a crash must not list records that did not. It fsyncs the footer before anything is written to
// the next segment, so that a crash can tear only the newest segment.
func (c *committer) seal(s *segment) error {
	if c.unsynced > 0 {
		if err := c.sync(c.prevEnd); err != nil {
			return err
		}
	}
	if err := c.writeFooter(s); err != nil {
		return err
	}
	l := c.log
	l.mu.Lock()
	s.sealed, s.footerSize = true, uint32(len(c.footer.buf)+trailerSize)
	l.mu.Unlock()
	// No record lies between here and the first record of the next segment, but a caller that waits
	// for everything appended so far may be waiting for a position in that range.
	if err := c.sync(position(s.number+1, segHeaderSize)); err != nil {
		return err
	}
	l.wakeCleaner()
	l.files.releaseSealed(s)
	c.seg = nil
	return nil
}

// writeFooter writes the footer and trailer at the end of the file.
func (c *committer) writeFooter(s *segment) error {
	t := trailer{number: s.number, salt: s.salt, prev: c.prevSegEnd, end: s.end, count: c.footer.count}
	n := len(c.footer.buf)
	b := t.seal(c.footer.buf)
	c.footer.buf = b[:n]
	c.log.counters.written.Add(int64(len(b)))
	if err := s.file.writeAt(b, uint32(s.size-int64(len(b)))); err != nil {
		c.noteNoSpace(err)
		return fmt.Errorf("write footer of segment %016x: %w", s.number, err)
	}
	return nil
}

// sync fsyncs the current segment, advances the durable position to end, and notifies the waiters
// below it.
//
// After a failed fsync the kernel marks the unwritten pages as clean, so the next fsync would
// succeed without them. Every error other than a full disk is therefore fatal. After a full disk,
// sync rewrites everything since the last successful fsync from memory before it tries again.
func (c *committer) sync(end uint64) error {
	l := c.log
	if c.mustRewrite {
		from := max(l.durable.Load(), position(c.seg.number, segHeaderSize))
		c.chunks = l.tail.span(from, c.prevEnd, c.chunks[:0])
		if err := c.writeRange(from, c.prevEnd); err != nil {
			return err
		}
	}
	began := time.Now()
	if err := c.seg.file.file.Datasync(); err != nil {
		c.mustRewrite = c.unsynced > 0
		c.noteNoSpace(err)
		return fmt.Errorf("sync segment %016x: %w", c.seg.number, err)
	}
	took := time.Since(began)
	c.fastestSync = min(cmp.Or(c.fastestSync, took), took)
	quick := took < maxInlineSyncTime
	l.counters.syncs.Add(1)
	l.counters.syncTime.Add(int64(took))
	l.mu.Lock()
	l.awaitHoldLocked()
	l.durable.Store(end)
	if n := segmentOf(c.prevEnd); n > l.newestSynced {
		l.newestSynced = n
		l.wakeCleaner() // see recordSuccessors
	}
	l.backlog.Add(-c.unsynced)
	c.unsynced, c.mustRewrite = 0, false
	c.notified = c.notified[:0]
	rest := l.waiters[:0]
	for _, w := range l.waiters {
		if w.pos < end {
			c.notified = append(c.notified, w)
		} else {
			rest = append(rest, w)
		}
	}
	clear(l.waiters[len(rest):])
	l.waiters = rest
	c.canSyncInline = quick && len(c.notified) <= 1
	l.mu.Unlock()
	l.space.wake()
	for _, w := range c.notified {
		w.listener.OnDurable(end)
	}
	clear(c.notified)
	return nil
}
