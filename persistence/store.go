package persistence

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

// A backup is crash-consistent: it holds the metadata at one point in time, the log as far as it
// was durable at that point, and the stream files. Only metadata commits are blocked while that
// point is taken, which costs the same for any amount of data. All listing and copying happens later,
// while the node keeps running.
//
// The parts are consistent for these reasons:
//
//   - The end of the log is taken while the metadata cannot change.
//   - A queue is stored in the metadata before its messages enter the log, so every message before
//     that end has its queue.
//   - A deleted queue's tombstone is synced before the queue leaves the metadata, so if the queue
//     is missing, its tombstone is before that end.
//   - The stream files are those of that point too (see stream_backup.go).
//     As after a crash, the files may duplicate messages in the copy of the log. None is
//     missing, because a message reaches a stream file before it is released from the log, and none
//     is newer than the log, which would contradict the other replicas of a restored cluster.
//   - The holes in that part of the log are filled first, so the tails of stream files are left out.

// Store combines the three stores of a node.
type Store struct {
	Meta    Meta
	Log     *Log
	Streams *Streams
}

// Backup writes an online backup to w, for Restore to read. The backup contains everything that was
// synced when Backup was called. Only one backup can run at a time; a second call returns
// ErrBackupInProgress. Segments are not reclaimed until they have been copied, so the log grows
// while w is slow. Cancelling ctx aborts the backup. Corrupt data is copied too, and reported to check.
func (s *Store) Backup(ctx context.Context, w io.Writer, check *Checker) error {
	if err := s.Sync(); err != nil {
		return err
	}
	p, err := s.Pin(0)
	if err != nil {
		return err
	}
	defer p.Unpin()
	return p.Copy(ctx, w, check)
}

// Sync waits until all earlier appends to the log are durable.
func (s *Store) Sync() error {
	if !s.Log.waitSynced() {
		return errors.Join(errors.New("the message log has stopped"), s.Log.Err())
	}
	return nil
}

// Pinned is the durable data of a Store at one moment. It is not safe for concurrent use.
type Pinned struct {
	store        *Store
	segments     []*segment // shares its array with the log, which keeps the pinned elements unchanged
	durable      uint64
	streams      *streamCut
	hold         *hold // nil without one
	unpinStreams func()

	copyingMeta sync.WaitGroup // ends when the next two fields are set
	meta        []byte
	metaErr     error
}

// Pin keeps the data that is durable now on disk until Unpin. If maxHold is positive, the log also reports nothing
// further as durable until Release, or for maxHold at most. Appends continue.
//
// The holds of a cluster's nodes must overlap, so Pin and Release make no call to the FS, and their work does not grow
// with the data.
func (s *Store) Pin(maxHold time.Duration) (_ *Pinned, err error) {
	p := &Pinned{store: s}
	if p.unpinStreams, err = s.Streams.pin(); err != nil {
		return nil, err
	}
	readMeta, err := s.Meta.Snapshot(func() {
		p.streams = s.Streams.takeCut(func() { p.segments, p.durable, p.hold = s.Log.pin(maxHold) })
	})
	if err != nil {
		p.Unpin()
		return nil, fmt.Errorf("copy metadata: %w", err)
	}
	p.copyingMeta.Go(func() { // the snapshot can block commits, so it must not wait for a call of Copy
		if p.hold != nil {
			<-p.hold.ended
		}
		p.meta, p.metaErr = readMeta()
	})
	return p, nil
}

// Release ends the hold, and reports whether it has lasted until this call.
func (p *Pinned) Release() (held bool) { return p.hold != nil && p.store.Log.endHold(p.hold) }

// Unpin ends the hold, and lets the stores reclaim the data. It must be called exactly once.
func (p *Pinned) Unpin() {
	p.Release()
	p.copyingMeta.Wait()
	p.store.Log.unpin(0)
	p.unpinStreams()
}

// Size returns roughly how many bytes Copy reads. It waits for the end of the hold, and must precede Copy.
func (p *Pinned) Size() int64 {
	p.copyingMeta.Wait()
	n := int64(len(p.meta))
	for _, e := range p.store.Log.extents(p.segments, p.durable) {
		n += e.end + e.footerSize
	}
	for _, v := range p.streams.list() {
		n += v.size()
	}
	return n
}

// Copy writes the data as a backup. It works only once, because it unpins each segment that it has copied.
func (p *Pinned) Copy(ctx context.Context, w io.Writer, check *Checker) error {
	s := p.store
	if p.copyingMeta.Wait(); p.metaErr != nil {
		return fmt.Errorf("copy metadata: %w", p.metaErr)
	}
	streams, parts := p.streams.list(), s.Log.extents(p.segments, p.durable)
	if err := s.Log.fillAll(ctx, false); err != nil {
		return err
	}
	b := newBackupWriter(ctx, w, check)
	if err := b.begin(); err != nil {
		return err
	}
	if err := b.writeBytes(metaName, p.meta); err != nil {
		return err
	}
	check.meta(p.meta)
	p.meta = nil
	for i, e := range parts {
		successor := uint64(0)
		if i+1 < len(parts) {
			successor = e.seg.number + 1
		}
		if err := s.Log.copyTo(b, e, appendBound(appendBound(nil, parts[0].seg.number), successor)); err != nil {
			return err
		}
		s.Log.unpin(e.seg.number + 1)
	}
	for _, v := range streams {
		if err := s.Streams.copyStream(b, v); err != nil {
			return err
		}
	}
	return b.end()
}

// hold is a period in which Log.durable does not advance, so that the node confirms nothing beyond its pinned data.
type hold struct {
	timer *time.Timer // guarded by Log.mu
	ended chan struct{}
}

// endHold ends h, and reports whether it was still in effect.
func (l *Log) endHold(h *hold) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hold != h {
		return false
	}
	l.hold = nil
	h.timer.Stop()
	close(h.ended)
	return true
}

// awaitHoldLocked waits until no hold is in effect. It releases Log.mu meanwhile.
func (l *Log) awaitHoldLocked() {
	for h := l.hold; h != nil; h = l.hold {
		l.mu.Unlock()
		<-h.ended
		l.mu.Lock()
	}
}

// extent is the part of a segment that a backup copies: the bytes before end, plus the footer if
// the segment is sealed.
type extent struct {
	seg          *segment
	end          int64
	footerSize   int64 // including the trailer
	footerOffset int64
}

// pin returns the segments and the durable end of the log, and keeps the cleaner from reclaiming them until unpin. If
// maxHold is positive, it also begins a hold.
func (l *Log) pin(maxHold time.Duration) (segments []*segment, durable uint64, h *hold) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if maxHold > 0 {
		own := &hold{ended: make(chan struct{})}
		own.timer = time.AfterFunc(maxHold, func() { l.endHold(own) })
		h, l.hold = own, own
	}
	l.pinnedFrom = l.segs.first
	return l.segs.all, l.durable.Load(), h
}

// extents returns the parts of pinned segments before durable, which is the end of a batch or of a segment header.
func (l *Log) extents(segments []*segment, durable uint64) (parts []extent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range segments {
		switch {
		case s.number < segmentOf(durable): // sealed before the next segment was written
			parts = append(parts, extent{s, int64(s.end), int64(s.footerSize), s.size - int64(s.footerSize)})
		case s.number == segmentOf(durable) && offsetOf(durable) > segHeaderSize:
			parts = append(parts, extent{seg: s, end: int64(offsetOf(durable))})
		}
	}
	return parts
}

// unpin lets the cleaner reclaim the segments numbered below before, or all segments if before is
// 0.
func (l *Log) unpin(before uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pinnedFrom = before
	l.wakeCleaner()
}

// pinnedLocked reports whether a backup still needs s.
func (l *Log) pinnedLocked(s *segment) bool { return l.pinnedFrom != 0 && s.number >= l.pinnedFrom }

// copyTo copies an extent to the backup. It replaces the bounds, which follow the running log, and places the footer
// directly after the last batch, as a clean shutdown does.
func (l *Log) copyTo(b *backupWriter, e extent, bounds []byte) error {
	file, err := l.files.acquire(e.seg)
	if err != nil {
		return fmt.Errorf("open %s: %w", segmentName(e.seg.number), err)
	}
	defer l.files.release(e.seg)
	if err := b.check.segment(e.seg.number, file, max(e.end, e.footerOffset+e.footerSize)); err != nil {
		return fmt.Errorf("read %s: %w", segmentName(e.seg.number), err)
	}
	return b.writeFile(segmentName(e.seg.number), e.end+e.footerSize,
		io.NewSectionReader(file, 0, oldestOffset), bytes.NewReader(bounds),
		io.NewSectionReader(file, boundsEnd, e.end-boundsEnd), io.NewSectionReader(file, e.footerOffset, e.footerSize))
}
