package persistence

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"syscall"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/stream"
)

// Sideloading writes the large batches of a busy stream once instead of twice. Their records enter the log like any
// others. The committer then writes the payloads to the tail of the stream's file (stream_tail.go), and skips them when
// it writes the log. Each record keeps its position and size, and has a hole where its payload would be.
//
// The log's owner cannot tell the difference, because of these invariants:
//
//   - A payload is fsynced in the stream's file before its record is written. If that fails, the record gets no hole.
//   - Read and the cleaner take the payload of a hole from the stream's file, and verify it with the record's CRC.
//   - A hole is filled and fsynced before its payload leaves the stream's file, unless the stream is deleted. That
//     includes released records, because recovery may replay them. The log has already allocated the space.

// SideloadOptions configures sideloading.
type SideloadOptions struct {
	// Streams must be set if the node has streams, and before any of their files changes.
	Streams *Streams
	// Describe decodes the attribute of a record. count is 0 unless the record is a stream's batch.
	Describe func(attr []byte) (ms int64, count uint32)
	// Eager sideloads batches of every size, however quiet their stream is. It is for tests.
	Eager bool
}

const (
	// minSideloadedBytes is the smallest batch that gets a hole. Each hole splits a write in two.
	minSideloadedBytes = 48 << 10
	// To be worth an fsync of its own, a stream must save minSideloadRound bytes in one round, and bytesPerSyncMicro
	// for each microsecond that an fsync takes at best. Otherwise a slow fsync would cost a small window its rate.
	minSideloadRound, bytesPerSyncMicro = 768 << 10, 512
	// minFirstRound is what one round must save for a tail to begin. A stream whose rounds hover around
	// minSideloadRound would pay for a tail, and still write most batches twice. On a slow disk, the higher
	// threshold has no such margin.
	minFirstRound = 2 * minSideloadRound
	// maxSideloadSyncs limits those fsyncs in one round, because all queues wait for them.
	maxSideloadSyncs = 4
	// Each batch in a tail is a chunk, and small chunks are slow to read. A large batch therefore earns its stream the
	// credit for creditPerBatch small ones, up to maxCredit. Without credit, the stream is written twice.
	creditPerBatch, maxCredit = 2, 32
	maxCreditedStreams        = 4096
	// holeAlignment avoids partial writes of pages, which the kernel would have to read first.
	holeAlignment = 4096

	// flagLocator marks a record whose attribute ends with a locator: the first message number of a stream's file, and
	// the offset of the payload in it. Both are 0 unless the record was written with a hole.
	flagLocator = 1 << 6
	locatorSize = 16
)

// streamFileID names a file of a stream.
type streamFileID struct{ id, first uint64 }

// hole locates a record in the log, and its payload in a stream's file.
type hole struct {
	pos             uint64
	headerLen, size uint32
	file            streamFileID
	at              int64
}

// candidate is the record of a stream's batch. Its hole has only the stream's ID until the batch is in a tail.
type candidate struct {
	hole
	first uint64 // number of the first message
	time  int64
	count uint32
	large bool // the record has a locator
}

func (c *candidate) next() uint64 { return c.first + uint64(c.count) }

// noteCandidate is called before r is encoded. If r is a stream's batch, it returns the new candidate.
func (a *Append) noteCandidate(r *record) *candidate {
	o := &a.log.opts.Sideload
	if o.Streams == nil || len(r.refs) != 2 || !stream.IsBatchRoute(r.route) {
		return nil
	}
	a.attr = append(a.attr[:0], r.attr...) // so that the arguments of Store do not escape
	c := candidate{hole: hole{file: streamFileID{id: r.refs[0]}}, first: r.refs[1]}
	if c.time, c.count = o.Describe(a.attr); c.count == 0 {
		return nil
	}
	if c.large = len(r.body) >= minSideloadedBytes || o.Eager; c.large {
		a.attr = append(a.attr, make([]byte, locatorSize)...)
		r.attr, r.flags = a.attr, r.flags|flagLocator
	}
	a.candidates = append(a.candidates, c)
	return &a.candidates[len(a.candidates)-1]
}

// addCandidateLocked adds a candidate of the append at base to the open batch, if its stream has the credit.
func (l *Log) addCandidateLocked(c candidate, base uint64) {
	switch credit := l.credits[c.file.id]; {
	case c.large:
		if l.credits == nil || len(l.credits) > maxCreditedStreams { // nothing else forgets deleted streams
			l.credits = map[uint64]int{}
		}
		l.credits[c.file.id] = min(credit+creditPerBatch, maxCredit)
	case credit > 0:
		l.credits[c.file.id]--
	default:
		return
	}
	c.pos += base
	l.candidates = append(l.candidates, c)
}

// cutLocator removes the locator from the header of the record at pos. ok is set if the record was written with a hole.
func (h *recordHeader) cutLocator(pos uint64) (_ hole, ok bool) {
	n := len(h.attr) - locatorSize
	if h.flags&flagLocator == 0 || n < 0 {
		return hole{}, false
	}
	first, at := binary.LittleEndian.Uint64(h.attr[n:]), int64(binary.LittleEndian.Uint64(h.attr[n+8:]))
	h.flags, h.attr = h.flags&^flagLocator, h.attr[:n]
	return hole{pos, h.length, h.size, streamFileID{h.group, first}, at}, at > 0
}

// sideload passes the candidates of b to their streams, and returns the holes that b gets, in order. It has then set
// their locators in c.chunks.
func (c *committer) sideload(b batch) (holes []hole) {
	l, byStream := c.log, map[uint64][]candidate{}
	for _, r := range b.candidates {
		byStream[r.file.id] = append(byStream[r.file.id], r)
	}
	o, syncs := &l.opts.Sideload, 0
	worthwhile := min(max(minSideloadRound, c.fastestSync.Microseconds()*bytesPerSyncMicro), maxBacklog/2)
	for _, r := range b.candidates {
		own, saved := byStream[r.file.id], int64(0)
		if own[0].pos != r.pos { // each stream has one turn
			continue
		}
		for _, r := range own {
			if r.large {
				saved += int64(r.size)
			}
		}
		// A lone publisher that waits for each batch would only feel the second fsync.
		busy := (o.Eager || saved >= worthwhile && len(b.candidates) > 1) &&
			syncs < maxSideloadSyncs && !l.oldFormat && !l.space.isShortOfSpace()
		if s := o.Streams.find(r.file.id); s != nil {
			if added := s.offer(own, busy, o.Eager || saved >= minFirstRound); len(added) > 0 {
				holes, syncs = append(holes, added...), syncs+1
			}
		}
	}
	slices.SortFunc(holes, compareHoles)
	for _, h := range holes {
		for _, ch := range c.chunks {
			if header, _ := ch.clip(h.pos, h.pos+uint64(h.headerLen)); header != nil {
				binary.LittleEndian.PutUint64(header[len(header)-locatorSize:], h.file.first)
				binary.LittleEndian.PutUint64(header[len(header)-8:], uint64(h.at))
				binary.LittleEndian.PutUint32(header, checksum(header[4:]))
			}
		}
	}
	l.counters.sideloaded.Add(int64(len(holes)))
	return holes
}

func compareHoles(a, b hole) int { return cmp.Compare(a.pos, b.pos) }

// writeAround writes a batch without the payloads of its holes, and returns how many bytes it has skipped.
func (c *committer) writeAround(b batch, holes []hole) (skipped uint64, err error) {
	from := b.start
	for _, h := range holes {
		start := h.pos + uint64(h.headerLen)
		end := start + uint64(h.size)
		if h.size >= minSideloadedBytes {
			start, end = (start+holeAlignment-1)&^(holeAlignment-1), end&^(holeAlignment-1)
		}
		if err := c.writeRange(from, start); err != nil {
			return 0, err
		}
		from, skipped, b.seg.file.sparse = end, skipped+end-start, true
	}
	return skipped, c.writeRange(from, b.end)
}

// errUnreadablePayload tells an I/O error of a stream's file from one of the log.
var errUnreadablePayload = errors.New("the disk cannot read a batch")

// readHole completes the record in b, which was read from pos in file, and reports whether it has found the payload in
// a stream's file, which salvage may have quarantined. It does nothing unless the record was written with a hole.
func (l *Log) readHole(file File, pos uint64, b []byte) (found bool, err error) {
	var header recordHeader
	if parseRecordHeader(b, &header) != nil {
		return false, nil
	}
	h, ok := header.cutLocator(pos)
	if !ok || uint64(len(b)) < uint64(h.headerLen)+uint64(h.size) {
		return false, nil
	}
	original, payload := streamName(h.file.id, h.file.first), b[h.headerLen:][:h.size]
	for n, name := 0, original; n <= 1 || err == nil; n, name = n+1, quarantinedName(original, n+1) {
		var source File
		if source, err = l.opts.FS.OpenFile(name, false); err == nil {
			_, err = readSome(source, payload, h.at)
			source.Close() // it was only read
		}
		switch {
		case err == nil && checksum(payload) == header.payloadSum:
			return true, nil
		case errors.Is(err, syscall.EIO):
			return false, fmt.Errorf("%w in %s: %w", errUnreadablePayload, name, err)
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return false, fmt.Errorf("read %s: %w", name, err)
		}
	}
	// The hole may have been filled since b was read.
	_, err = readSome(file, payload, int64(offsetOf(pos))+int64(h.headerLen))
	return false, err
}

// holeTable lists the holes that may be unfilled, for as long as recovery can find their segments.
type holeTable struct {
	// fillMu is held while holes are filled, while a segment is recycled, and while Close stops the writes. It is taken
	// before committer.roundMu.
	fillMu iolock.Mutex

	mu     sync.Mutex              // guards byFile; no other lock is taken under it
	byFile map[streamFileID][]hole // each in the order of the log
}

func (t *holeTable) add(h hole) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byFile == nil {
		t.byFile = map[streamFileID][]hole{}
	}
	t.byFile[h.file] = append(t.byFile[h.file], h)
}

// find returns the holes before the position end whose payloads are in file, at the offset from or later.
func (t *holeTable) find(file streamFileID, from int64, end uint64) []hole {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(t.byFile[file]), func(h hole) bool { return h.at < from || h.pos >= end })
}

func (t *holeTable) files() []streamFileID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.byFile))
}

// forget removes the holes that find returns.
func (t *holeTable) forget(file streamFileID, from int64, end uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rest := slices.DeleteFunc(t.byFile[file], func(h hole) bool { return h.at >= from && h.pos < end })
	if delete(t.byFile, file); len(rest) > 0 {
		t.byFile[file] = rest
	}
}

// fillHoles makes the log before the position end independent of a stream's file from the offset from on.
func (l *Log) fillHoles(file streamFileID, from int64, end uint64) error {
	return l.fill(context.Background(), file, from, end, false)
}

// fillAll makes the durable log independent of all streams' files.
func (l *Log) fillAll(ctx context.Context, skipUnreadable bool) error {
	durable := l.Durable()
	for _, file := range l.holes.files() {
		if err := l.fill(ctx, file, 0, durable, skipUnreadable); err != nil {
			return err
		}
	}
	return nil
}

// fill is fillHoles until ctx is done. If skipUnreadable is set, a payload that the disk cannot read counts as corrupt.
func (l *Log) fill(ctx context.Context, file streamFileID, from int64, end uint64, skipUnreadable bool) error {
	for holes := l.holes.find(file, from, end); len(holes) > 0; {
		if err := ctx.Err(); err != nil {
			return err
		}
		n := 1 // a step may delay the committer, so it is small
		for n < len(holes) && holes[n].pos-holes[0].pos < maxBacklog/2 &&
			segmentOf(holes[n].pos) == segmentOf(holes[0].pos) {
			n++
		}
		if err := l.fillStep(holes[:n], skipUnreadable); err != nil {
			return fmt.Errorf("copy messages from %s to the message log: %w", streamName(file.id, file.first), err)
		}
		l.holes.forget(file, from, holes[n-1].pos+1)
		holes = holes[n:]
	}
	return nil
}

// fillStep fills holes of one segment. It skips a payload that is corrupt or gone: either its hole was filled before a
// restart, or Read will report it.
func (l *Log) fillStep(holes []hole, skipUnreadable bool) error {
	l.holes.fillMu.Lock()
	defer l.holes.fillMu.Unlock()
	c := l.work.committer
	sealed := segmentOf(holes[0].pos) < segmentOf(l.durable.Load()) // the committer has finished with the file
	if !sealed {
		c.roundMu.Lock()
		defer c.roundMu.Unlock()
	}
	if err := l.Err(); err != nil {
		return err
	}
	if !sealed && c.noSpaceErr != nil && holes[len(holes)-1].pos >= l.durable.Load() { // it may not be written yet
		return c.noSpaceErr
	}
	s, file, err := l.acquire(holes[0].pos)
	if errors.Is(err, ErrMoved) {
		return nil
	} else if err != nil {
		return err
	}
	defer l.files.release(s)
	var b []byte
	for _, h := range holes {
		at := int64(offsetOf(h.pos))
		b = slices.Grow(b[:0], int(h.headerLen+h.size))[:h.headerLen+h.size]
		if _, err := readSome(file, b[:h.headerLen], at); err != nil {
			return err
		}
		found, err := l.readHole(file, h.pos, b)
		if found {
			_, err = file.WriteAt(b[h.headerLen:], at+int64(h.headerLen))
			l.counters.written.Add(int64(h.size))
		}
		if skipUnreadable && errors.Is(err, errUnreadablePayload) {
			l.opts.Logger.Warn("skipping an unreadable batch in a stream file; check the disk", "err", err)
		} else if err != nil {
			return err
		}
	}
	if err = file.Datasync(); err != nil && !sealed && s == c.seg {
		c.mustRewrite = c.unsynced > 0 // the committer's own fsync would not report the lost pages again
	}
	return err
}
