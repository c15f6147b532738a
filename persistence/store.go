package persistence

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"
)

// A backup is crash-consistent: it holds the metadata at one point in time, the log as far as it
// was durable at that point, and the stream files. Only metadata commits are blocked while that
// point is taken; all copying happens while the node keeps running.
//
// The parts are consistent for these reasons:
//
//   - The end of the log is taken while the metadata cannot change.
//   - A queue is stored in the metadata before its messages enter the log, so every message before
//     that end has its queue.
//   - A deleted queue's tombstone is synced before the queue leaves the metadata, so if the queue
//     is missing, its tombstone is before that end.
//   - The sizes of the stream files are taken at that point too, while no append to them is in
//     progress. As after a crash, the files may duplicate messages in the copy of the log. None is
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
	meta         []byte
	parts        []extent
	files        []listedFile
	hold         *hold // nil without one
	unpinStreams func()
}

// Pin keeps the data that is durable now on disk until Unpin. If maxHold is positive, the log also reports nothing
// further as durable until Release, or for maxHold at most. Appends continue.
func (s *Store) Pin(maxHold time.Duration) (_ *Pinned, err error) {
	p := &Pinned{store: s}
	if p.unpinStreams, err = s.Streams.pin(); err != nil {
		return nil, err
	}
	s.Streams.appendMu.Lock()
	if p.files, err = s.Streams.list(); err == nil {
		if p.meta, err = s.Meta.Snapshot(func() { p.parts, p.hold = s.Log.pin(maxHold) }); err != nil {
			err = fmt.Errorf("copy metadata: %w", err)
		}
	}
	s.Streams.appendMu.Unlock()
	if err != nil {
		p.Unpin()
		return nil, err
	}
	return p, nil
}

// Release ends the hold, and reports whether it has lasted until this call.
func (p *Pinned) Release() (held bool) { return p.hold != nil && p.store.Log.endHold(p.hold) }

// Unpin ends the hold, and lets the stores reclaim the data. It must be called exactly once.
func (p *Pinned) Unpin() {
	p.Release()
	p.store.Log.unpin(0)
	p.unpinStreams()
}

// Size returns the total size of the files that Copy reads.
func (p *Pinned) Size() int64 {
	n := int64(len(p.meta))
	for _, e := range p.parts {
		n += e.end + e.footerSize
	}
	for _, f := range p.files {
		n += f.size
	}
	return n
}

// Copy writes the data as a backup. It works only once, because it unpins each segment that it has copied.
func (p *Pinned) Copy(ctx context.Context, w io.Writer, check *Checker) error {
	s := p.store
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
	for i, e := range p.parts {
		successor := uint64(0)
		if i+1 < len(p.parts) {
			successor = e.seg.number + 1
		}
		if err := s.Log.copyTo(b, e, appendBound(appendBound(nil, p.parts[0].seg.number), successor)); err != nil {
			return err
		}
		s.Log.unpin(e.seg.number + 1)
	}
	for _, f := range p.files {
		if err := s.Streams.copyFile(b, f); err != nil {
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

// pin returns the durable part of the log and keeps the cleaner from reclaiming it until unpin. If maxHold is
// positive, it also begins a hold.
func (l *Log) pin(maxHold time.Duration) (parts []extent, h *hold) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if maxHold > 0 {
		own := &hold{ended: make(chan struct{})}
		own.timer = time.AfterFunc(maxHold, func() { l.endHold(own) })
		h, l.hold = own, own
	}
	durable := l.durable.Load() // the end of a batch or of a segment header
	l.pinnedFrom = l.segs.first
	for _, s := range l.segs.all {
		switch {
		case s.number < segmentOf(durable): // sealed before the next segment was written
			parts = append(parts, extent{s, int64(s.end), int64(s.footerSize), s.size - int64(s.footerSize)})
		case s.number == segmentOf(durable) && offsetOf(durable) > segHeaderSize:
			parts = append(parts, extent{seg: s, end: int64(offsetOf(durable))})
		}
	}
	return parts, h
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

// pin defers the deletion of stream files until release is called.
func (s *Streams) pin() (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pinned {
		return nil, ErrBackupInProgress
	}
	s.pinned, s.unpinned = true, nil
	s.backups++
	return func() {
		s.mu.Lock()
		ids := slices.Sorted(maps.Keys(s.deferredRemovals))
		s.pinned = false
		s.mu.Unlock()
		for _, id := range ids {
			_ = s.remove(id, nil) // the stream's next removal tries again, as does retention after a restart
		}
		s.mu.Lock()
		s.backups--
		s.mu.Unlock()
	}, nil
}

// listedFile is a stream file with its size at the time of a backup.
type listedFile struct {
	name string
	size int64
}

// list returns the stream files. s.appendMu must be held.
func (s *Streams) list() (files []listedFile, err error) {
	names, err := s.fs.ReadDir(streamDir)
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", streamDir, err)
	}
	markers := parseTailMarkers(names)
	for _, name := range names {
		id, first, ok := parseStreamName(name)
		if !ok {
			continue
		}
		f := listedFile{name: streamDir + "/" + name}
		file, err := s.fs.OpenFile(f.name, false)
		if errors.Is(err, fs.ErrNotExist) { // its removal began before the backup
			continue
		}
		if err == nil {
			f.size, err = file.Size()
			err = errors.Join(err, file.Close())
		}
		if err != nil {
			return nil, fmt.Errorf("open %s: %w", f.name, err)
		}
		if m := markers[id]; len(m) > 0 && m[len(m)-1].first == first {
			f.size = min(f.size, m[len(m)-1].size)
			if t := s.find(id); t != nil { // a failed adoption leaves the marker behind bytes that may still change
				if last := t.last(); last != nil && last.first == first {
					f.size = min(f.size, last.size)
				}
			}
		}
		files = append(files, f)
	}
	return files, nil
}

func (s *Streams) copyFile(b *backupWriter, f listedFile) error {
	file, err := s.fs.OpenFile(f.name, false)
	if err == nil {
		defer file.Close()
	}
	s.mu.Lock()
	if slices.Contains(s.unpinned, f.name) { // another file may have its name by now
		err = errors.New("this node's replica of the stream was rebuilt during the backup; try again")
	}
	s.mu.Unlock()
	if err != nil {
		return fmt.Errorf("open %s: %w", f.name, err)
	}
	return b.writeFile(f.name, f.size, io.NewSectionReader(file, 0, f.size))
}
