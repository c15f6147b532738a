package persistence

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/stream"
)

// The tail of a stream's newest file holds batches that the log has sideloaded (sideload.go), one in each chunk. They
// are only a guess at what the stream will append, because they may never commit. If Append gets the same bytes, it
// adopts the chunks instead of writing them. Otherwise it drops the tail.
//
// Invariants:
//
//   - A tail lies beyond streamFile.size, so readers, compaction, the archive and catch-ups never see it.
//   - A tail exists only while a durable marker says where it begins. Recovery and backups end the file there.
//   - Append reports adopted chunks only once the marker is durably behind them.
//   - Nothing but the tail is written to a stream's files while it has a marker.

// tailMarker is an empty file whose name says where a tail begins. A rename moves it atomically.
type tailMarker struct {
	streamFileID
	size int64 // 0 means that there is no marker
}

const tailSuffix = ".tail"

func (m tailMarker) name() string {
	return fmt.Sprintf("%s/%016x-%016x-%016x%s", streamDir, m.id, m.first, m.size, tailSuffix)
}

// parseTailMarkers returns the markers among the sorted names of the stream directory, by stream ID. Only a copy of a
// running node's directory can have several for one stream, of which the last one applies.
func parseTailMarkers(names []string) map[uint64][]tailMarker {
	markers := map[uint64][]tailMarker{}
	for _, name := range names {
		if base, ok := strings.CutSuffix(name, tailSuffix); ok && len(base) == 50 {
			id, first, ok := parseStreamName(base[:33] + ".seg")
			if size, err := strconv.ParseInt(base[34:], 16, 64); ok && err == nil && size > 0 {
				markers[id] = append(markers[id], tailMarker{streamFileID{id, first}, size})
			}
		}
	}
	return markers
}

// streamTail is the state of a Stream's tail.
type streamTail struct {
	// Only Append, Trim and replacement.Install use these fields.
	marker  tailMarker
	stray   []string // names that a failed rename may have given the marker
	adopted uint64   // offset after the adopted chunks, which the retry of a failed Append repeats

	// writeMu is held while the tail grows, and guards the next three fields. It is taken after committer.roundMu, and
	// before Stream.mu.
	writeMu iolock.Mutex
	file    streamFileID
	end     int64
	room    int64 // payload bytes until the segment is complete; the tail grows only while it is positive

	// Stream.mu guards the fields below.
	chunks    []streamChunk // the fsynced chunks of the tail
	next      uint64        // number of the message after the tail
	waiting   []candidate   // consecutive batches that are only in the log
	busyUntil uint64        // number of the message after the last round that was worth sideloading
	peakUntil uint64        // likewise, for the last round that was worth a new tail
}

const (
	maxWaitingBatches = 4096 // reached only while flushes fail, or nothing commits
	tailWriteBytes    = 512 << 10
)

var tailBuffers = sync.Pool{New: func() any { return new([2 * tailWriteBytes]byte) }}

// find returns a stream that is open, or nil.
func (s *Streams) find(id uint64) *Stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.opened[id]
}

// offer notes the stream's batches of one round. If busy is set, it tries to add them to the tail, and returns the
// holes that their records get. If peak is set too, the flush of these batches may begin a tail.
func (s *Stream) offer(batches []candidate, busy, peak bool) (holes []hole) {
	t := &s.tail
	if busy {
		t.writeMu.Lock() // until the holes are registered, or dropTail could miss them
		defer t.writeMu.Unlock()
	}
	s.mu.Lock()
	for _, c := range batches {
		if n := len(t.waiting); n > 0 && (t.waiting[n-1].next() != c.first || n >= maxWaitingBatches) {
			t.waiting = nil
		}
		if t.waiting = append(t.waiting, c); busy {
			t.busyUntil = c.next()
		}
	}
	if busy && peak {
		t.peakUntil = t.busyUntil
	}
	s.mu.Unlock()
	if !busy {
		return nil
	}
	for _, c := range s.growTail() {
		if c.large && c.pos >= batches[0].pos { // the log has already written earlier ones
			s.streams.log.Load().holes.add(c.hole)
			holes = append(holes, c.hole)
		}
	}
	return holes
}

// growTail writes and fsyncs the waiting batches if they continue the tail, and returns them with their places. After
// an error the tail stops growing, and the next ordinary append reports a lasting cause. tail.writeMu must be held.
func (s *Stream) growTail() (batches []candidate) {
	t := &s.tail
	s.mu.Lock()
	if t.skipWaiting(t.next); len(t.waiting) > 0 && t.waiting[0].first == t.next {
		for ; len(t.waiting) > 0 && t.room > 0; t.waiting = t.waiting[1:] {
			batches, t.room = append(batches, t.waiting[0]), t.room-int64(t.waiting[0].size)
		}
	}
	s.mu.Unlock()
	if len(batches) == 0 {
		return nil
	}
	chunks, err := s.writeTail(batches)
	if err != nil {
		t.room = 0
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	t.chunks, t.next = append(t.chunks, chunks...), chunks[len(chunks)-1].next()
	return batches
}

// skipWaiting forgets the batches before the message next. Stream.mu must be held.
func (t *streamTail) skipWaiting(next uint64) {
	for len(t.waiting) > 0 && t.waiting[0].first < next {
		t.waiting = t.waiting[1:]
	}
}

// writeTail does the I/O of growTail.
func (s *Stream) writeTail(batches []candidate) (chunks []streamChunk, err error) {
	t, log := &s.tail, s.streams.log.Load()
	file, err := s.streams.fs.OpenFile(streamName(s.id, t.file.first), false)
	if err != nil {
		return nil, err
	}
	defer file.Close() // the fsync reports write errors
	pooled := tailBuffers.Get().(*[2 * tailWriteBytes]byte)
	defer tailBuffers.Put(pooled)
	buf := pooled[:0]
	for i := range batches {
		b, start := &batches[i], len(buf)
		buf = stream.AppendBatchPrefix(append(buf, make([]byte, chunkHeaderSize)...), b.size, b.time)
		b.file, b.at = t.file, t.end+int64(len(buf))
		if buf, err = log.Read(b.pos, b.size, buf); err != nil {
			return nil, err
		}
		body := buf[start+chunkHeaderSize:]
		c := streamChunk{first: b.first, count: uint64(b.count), oldest: b.time, newest: b.time,
			length: uint32(len(body)), sum: checksum(body)}
		c.append(buf[:start])
		if chunks = append(chunks, c); len(buf) >= tailWriteBytes || i == len(batches)-1 {
			if _, err := file.WriteAt(buf, t.end); err != nil {
				return nil, err
			}
			t.end, buf = t.end+int64(len(buf)), buf[:0]
		}
	}
	return chunks, file.Datasync()
}

// beginTail lets a busy stream have a tail after the ordinary append of chunks to f.
func (s *Stream) beginTail(f *streamFile, chunks []stream.Chunk) {
	t, room := &s.tail, chunks[len(chunks)-1].Room
	s.mu.Lock()
	t.next = f.next
	t.skipWaiting(f.next)
	useful := t.peakUntil > chunks[0].Offset+1 && (len(t.waiting) == 0 || t.waiting[0].first == f.next)
	s.mu.Unlock()
	if !useful || room <= 0 {
		return
	}
	t.marker = tailMarker{streamFileID{s.id, f.first}, f.size} // also after an error, because it may exist
	file, err := s.streams.fs.OpenFile(t.marker.name(), true)
	if err != nil || file.Close() != nil || s.streams.fs.SyncDir(streamDir) != nil {
		return // the stream works without a tail
	}
	t.writeMu.Lock()
	defer t.writeMu.Unlock()
	t.file, t.end, t.room = t.marker.streamFileID, f.size, room
}

// adopt durably adds the start of the tail to the newest file, as far as it equals chunks, and returns the rest.
func (s *Stream) adopt(chunks []stream.Chunk) (rest []stream.Chunk, err error) {
	t := &s.tail
	s.mu.Lock()
	lags := t.next <= chunks[len(chunks)-1].End && t.busyUntil > chunks[0].Offset+1
	s.mu.Unlock()
	if lags { // an ordinary append would write as much, and end the tail
		t.writeMu.Lock()
		s.growTail()
		t.writeMu.Unlock()
	}
	s.mu.Lock()
	equal := t.chunks
	s.mu.Unlock()
	if equal = equal[:countEqual(equal, chunks)]; len(equal) == 0 {
		return chunks, nil
	}
	f, moved := s.last(), t.marker
	moved.size = f.size
	for _, c := range equal {
		moved.size += chunkHeaderSize + int64(c.length)
	}
	if moved != t.marker { // otherwise only the fsync has failed
		if err := s.streams.fs.Rename(t.marker.name(), moved.name()); err != nil {
			t.stray = append(t.stray, moved.name())
			return chunks, nil // an ordinary append needs no marker
		}
		t.marker = moved
	}
	if err := s.streams.fs.SyncDir(streamDir); err != nil {
		return nil, fmt.Errorf("sync %s: %w", streamDir, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range equal {
		f.add(&equal[i])
	}
	t.chunks, t.adopted = t.chunks[len(equal):], f.next-1
	return chunksFrom(chunks, t.adopted), nil
}

// countEqual returns how many chunks at the start of a tail have the offsets and the CRCs of the batches in chunks.
func countEqual(tail []streamChunk, chunks []stream.Chunk) (n int) {
	for _, c := range chunks {
		for first, data := c.Offset+1, c.Data; len(data) > 0; n++ {
			if n == len(tail) || tail[n].first != first || int(tail[n].length) > len(data) ||
				checksum(data[:tail[n].length]) != tail[n].sum {
				return n
			}
			first, data = tail[n].next(), data[tail[n].length:]
		}
	}
	return n
}

// chunksFrom returns the batches from offset on.
func chunksFrom(chunks []stream.Chunk, offset uint64) []stream.Chunk {
	for len(chunks) > 0 && chunks[0].End <= offset {
		chunks = chunks[1:]
	}
	if len(chunks) > 0 && chunks[0].Offset < offset {
		return slices.Concat([]stream.Chunk{chunks[0].From(offset)}, chunks[1:])
	}
	return chunks
}

// stopTail waits for the committer, and keeps the tail from growing and from being adopted.
func (s *Stream) stopTail() {
	s.tail.writeMu.Lock()
	defer s.tail.writeMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tail.room, s.tail.chunks = 0, nil
}

// dropTail gives the payloads in the tail back to the log, and then removes the tail and its marker.
func (s *Stream) dropTail() error {
	m := s.tail.marker
	if m.size == 0 {
		return nil
	}
	s.stopTail()
	log, size := s.streams.log.Load(), s.last().size
	if log == nil {
		return fmt.Errorf("%s has messages of the message log, which is not open", streamName(m.id, m.first))
	}
	if err := log.fillHoles(m.streamFileID, size, math.MaxUint64); err != nil {
		return err
	}
	if err := s.moveMarkerBack(size); err != nil {
		return fmt.Errorf("move the tail marker of %s: %w", streamName(m.id, m.first), err)
	}
	if err := s.streams.cutTail(s.tail.marker); err != nil {
		return err
	}
	s.tail.marker = tailMarker{}
	return nil
}

// moveMarkerBack durably puts the marker at size, beyond which a failed adoption may have left it. A power cut during
// a truncation can zero bytes and keep the file's size, which recovery accepts only after the marker.
func (s *Stream) moveMarkerBack(size int64) error {
	t, moved := &s.tail, tailMarker{s.tail.marker.streamFileID, size}
	if t.marker == moved && len(t.stray) == 0 {
		return nil
	}
	if t.marker != moved {
		t.marker, t.stray = moved, append(t.stray, t.marker.name())
	}
	for _, name := range t.stray {
		file, err := s.streams.fs.OpenFile(name, false) // on a full disk, even a needless rename can fail
		if err == nil {
			err = errors.Join(file.Close(), s.streams.fs.Rename(name, moved.name()))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := s.streams.fs.SyncDir(streamDir); err != nil {
		return err
	}
	t.stray = nil
	return nil
}

// cutTail durably truncates a file at its marker, and then removes the marker.
func (s *Streams) cutTail(m tailMarker) error {
	name := streamName(m.id, m.first)
	file, err := s.fs.OpenFile(name, false)
	if err == nil {
		// If the fsync of an earlier attempt has failed, the disk still has the tail's start in the file's last page,
		// where a torn append would expose it. Growing and shrinking the file makes that page dirty again.
		if err = file.Truncate(m.size + 1); IsNoSpace(err) {
			err = nil // the last page is full, or copy-on-write replaces it as a whole
		}
		err = errors.Join(err, file.Truncate(m.size), file.Datasync(), file.Close())
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("truncate %s: %w", name, err)
	}
	return s.removeNow([]string{m.name()})
}

// detach makes the log independent of f, which is about to be deleted or replaced.
func (s *Stream) detach(f *streamFile) error {
	if f.first == s.tail.marker.first {
		if err := s.dropTail(); err != nil {
			return err
		}
	}
	if log := s.streams.log.Load(); log != nil {
		// The stream no longer needs these payloads, so a bad sector must not stop retention, and with it all flushes.
		return log.fill(context.Background(), streamFileID{s.id, f.first}, 0, math.MaxUint64, true)
	}
	return nil
}

// filesBelow returns the files whose messages are all below offset.
func (s *Stream) filesBelow(offset uint64) []*streamFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for n < len(s.files) && s.files[n].next-1 <= offset {
		n++
	}
	return slices.Clone(s.files[:n])
}

// removeTail removes the tail of a deleted stream. Only a running backup can still need its payloads.
func (s *Streams) removeTail(m tailMarker) error {
	if log := s.log.Load(); log != nil && s.isBackingUp() {
		if err := log.fillHoles(m.streamFileID, m.size, math.MaxUint64); err != nil {
			return err
		}
	}
	return s.cutTail(m)
}

// loadBeforeTail is load for a file with a marker. Everything before the marker was fsynced, and the log may need
// everything after it, so the file stays as it is.
func (s *Stream) loadBeforeTail(f *streamFile, file File, size int64, header []byte) error {
	if !validStreamHeader(header, s.id, f.first) {
		return s.corruptionError(f, 0, "invalid stream file header")
	}
	end := min(size, s.tail.marker.size) // cutTail truncates the file before it removes the marker
	if _, err := s.scanChunks(f, file, end); err != nil || len(f.chunks) > 0 && f.size == end {
		return err
	}
	return s.corruptionError(f, f.size, "invalid chunk header")
}

// salvageBeforeTail moves the marker back to the corruption in f, so that the next recovery accepts the file. Only
// dropTail may truncate it, because the log needs the payloads after the corruption.
func (s *Stream) salvageBeforeTail(f *streamFile) error {
	moved := tailMarker{s.tail.marker.streamFileID, f.size}
	if err := s.streams.fs.Rename(s.tail.marker.name(), moved.name()); err != nil {
		return err
	}
	s.tail.marker = moved
	return s.streams.fs.SyncDir(streamDir)
}

// removeStaleMarkers ends Open. It removes the markers other than that of the newest file, which salvage or an operator
// has left behind.
func (s *Stream) removeStaleMarkers(markers []tailMarker) error {
	if f := s.last(); f == nil || f.first != s.tail.marker.first {
		s.tail.marker = tailMarker{}
	}
	var stale []string
	for _, m := range markers {
		if m != s.tail.marker {
			stale = append(stale, m.name())
		}
	}
	return s.streams.removeNow(stale)
}
