package persistence

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sort"

	"github.com/leveretmq/leveret/internal/stream"
)

// Open implements stream.Directory. It truncates an append that a crash has torn, and returns a
// *CorruptionError for any other corruption.
func (s *Streams) Open(id uint64, salvage bool) (_ stream.Files, err error) {
	defer s.beginChange(id)()
	// Recovery changes files, and new files may get the names of removed ones, so their removal cannot wait either.
	s.invalidateView(id)
	if err := s.removeNow(s.takeDeferredRemovals(id)); err != nil {
		return nil, err
	}
	s.mu.Lock()
	firsts, markers := s.unopened[id], s.markers[id]
	defer func() {
		if err != nil && len(firsts) > 0 { // backups still include the files
			s.mu.Lock()
			defer s.mu.Unlock()
			s.unreadable[id] = unopenedView(id, firsts, markers)
		}
	}()
	delete(s.markers, id)
	delete(s.unopened, id)
	s.mu.Unlock()
	t := &Stream{streams: s, id: id}
	if len(markers) > 0 {
		t.tail.marker = markers[len(markers)-1]
	}
	for i, first := range firsts {
		if f := t.last(); f != nil && f.cleaned > 0 && first < f.next { // a crash has interrupted its replacement
			if err := s.removeNow([]string{streamName(id, first)}); err != nil {
				return nil, err
			}
			continue
		}
		next := uint64(0)
		if i+1 < len(firsts) {
			next = firsts[i+1]
		}
		f, err := t.load(first, next)
		var corruption *CorruptionError
		if errors.As(err, &corruption) && (s.salvage || salvage) {
			err = t.salvage(f, corruption, next == 0 && first == t.tail.marker.first)
			if next == 0 && s.salvage {
				s.mu.Lock()
				s.truncated = append(s.truncated, id)
				s.mu.Unlock()
			}
		}
		if err != nil {
			return nil, err
		}
		if f.next > f.first { // otherwise the file was empty or unreadable and has been removed
			t.files = append(t.files, f)
		}
	}
	if err := t.removeStaleMarkers(markers); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened[id] = t
	return t, nil
}

// Truncated returns the IDs of the opened streams whose newest messages a salvage has discarded.
func (s *Streams) Truncated() []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.truncated)
}

// load reads one file, or its valid prefix. first is the number of the file's first message, and
// next that of the following file. next is 0 for the newest file, the only one that may end with a
// torn append.
func (s *Stream) load(first, next uint64) (*streamFile, error) {
	f := &streamFile{first: first, next: first}
	name := streamName(s.id, first)
	file, err := s.streams.fs.OpenFile(name, false)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", name, err)
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", name, err)
	}
	header, err := readPadded(file, 0, streamHeaderSize)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	if next == 0 && first == s.tail.marker.first {
		return f, s.loadBeforeTail(f, file, size, header)
	}
	if err := f.loadSeal(file, size); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	if f.sealed && next == 0 {
		trailer, err := readPadded(Uncached(file), size-sealTrailerSize, sealTrailerSize)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		if _, onDisk := parseSeal(trailer, size); !onDisk {
			*f = streamFile{first: first, next: first}
		}
	}
	lastAppend := int64(0)
	if !f.sealed {
		if lastAppend, err = s.scanChunks(f, file, size); err != nil {
			return nil, err
		}
	}
	torn := next == 0 && !f.sealed
	if !validStreamHeader(header, s.id, first) {
		*f = streamFile{first: first, next: first}
		if !torn || lastAppend > streamHeaderSize { // the header was synced with the first append
			return f, s.corruptionError(f, 0, "invalid stream file header")
		}
	}
	if torn {
		return f, s.truncateTornAppend(f, file, lastAppend)
	}
	if next == 0 { // the next append relies on the seal, which a killed process may not have synced
		return f, file.Datasync()
	}
	if !f.sealed && f.next != next {
		return f, s.corruptionError(f, f.size, fmt.Sprintf("messages %d to %d cannot be read", f.next, next-1))
	}
	return f, nil
}

// salvage truncates and seals a corrupt file, keeping the messages before the corruption, so that
// the next recovery accepts it. A file without any readable message is quarantined. A file with a tail
// is left to salvageBeforeTail.
func (s *Stream) salvage(f *streamFile, corruption *CorruptionError, hasTail bool) error {
	s.streams.logger.Error("skipping a corrupt part of a stream",
		slog.String("file", corruption.File), slog.Int64("offset", corruption.Offset), slog.String("reason", corruption.Reason))
	if f.next > f.first {
		if hasTail {
			return s.salvageBeforeTail(f)
		}
		return errors.Join(s.truncate(f), s.seal(f))
	}
	quarantined, err := quarantineName(s.streams.fs, corruption.File)
	if err == nil {
		err = s.streams.fs.Rename(corruption.File, quarantined)
	}
	if err != nil {
		return err
	}
	return s.streams.fs.SyncDir(streamDir)
}

// loadSeal marks f as sealed if it has a valid trailer. A failed read is an error, because recovery truncates a file
// without a seal.
func (f *streamFile) loadSeal(file File, size int64) error {
	b := make([]byte, sealTrailerSize)
	if size < streamHeaderSize+sealTrailerSize {
		return nil
	}
	if _, err := file.ReadAt(b, size-sealTrailerSize); err != nil {
		return err
	}
	seal, ok := parseSeal(b, size)
	if !ok || seal.next <= f.first {
		return nil
	}
	size -= sealTrailerSize + int64(seal.extra)
	if b = b[:seal.extra]; seal.extra > 0 {
		if _, err := file.ReadAt(b, size); err != nil || checksum(b[:16]) != binary.LittleEndian.Uint32(b[16:]) {
			return err
		}
		f.cleaned, f.tombstoneEnd = binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])
	}
	f.size = size - int64(seal.count)*sealEntrySize
	f.sealed, f.next, f.newest = true, seal.next, seal.newest
	return nil
}

// scanChunks reads the chunk headers of a file, but not the bodies, and records the chunks in f. It
// returns the offset at which the last append to the file starts.
func (s *Stream) scanChunks(f *streamFile, file File, size int64) (lastAppend int64, err error) {
	f.size = streamHeaderSize
	header := make([]byte, chunkHeaderSize)
	var c streamChunk
	for f.size+chunkHeaderSize <= size {
		if _, err := file.ReadAt(header, f.size); err != nil {
			return 0, fmt.Errorf("read %s: %w", streamName(s.id, f.first), err)
		}
		if !c.parse(header, size-f.size-chunkHeaderSize) || c.first < f.next {
			break
		}
		lastAppend = f.size - int64(c.back)
		f.add(&c)
	}
	return lastAppend, nil
}

// truncateTornAppend verifies the chunks of the last append on the disk (see Uncached), because a crash may have torn
// any of them, and truncates the file at the first corrupt one. It deletes a file that has no chunks left, and
// syncs any other: a process that was killed may have left that append in the page cache.
func (s *Stream) truncateTornAppend(f *streamFile, file File, lastAppend int64) error {
	var buf []byte
	n := len(f.chunks)
	i := sort.Search(n, func(i int) bool { return f.chunks[i].at >= lastAppend })
	for ; i < len(f.chunks); i++ {
		c := chunkSpan{at: f.chunks[i].at, end: f.size}
		if i+1 < n {
			c.end = f.chunks[i+1].at
		}
		_, err := s.readChunkWith(f, c, &buf, readUncached)
		if corruption := (*CorruptionError)(nil); errors.As(err, &corruption) {
			f.drop(i)
		} else if err != nil {
			return err
		}
	}
	if len(f.chunks) == 0 {
		return s.streams.removeNow([]string{streamName(s.id, f.first)})
	}
	size, err := file.Size()
	if err == nil && size != f.size {
		err = file.Truncate(f.size)
	}
	if err != nil {
		return err
	}
	return file.Datasync()
}

// add records a chunk at the end of the file.
func (f *streamFile) add(c *streamChunk) {
	if f.size == streamHeaderSize {
		f.oldest = c.oldest
	}
	f.chunks = append(f.chunks, chunkRef{c.first, c.newest, f.size})
	f.size += chunkHeaderSize + int64(c.length)
	f.next, f.newest = c.next(), c.newest
}

// drop forgets the chunks from index i on. f.next becomes the first message of chunk i even if a
// gap precedes it, because the log knows about the gap.
func (f *streamFile) drop(i int) {
	f.size, f.next, f.newest = f.chunks[i].at, f.chunks[i].first, 0
	f.chunks = f.chunks[:i]
	if i > 0 {
		f.newest = f.chunks[i-1].newest
	}
}
