package persistence

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sort"
	"syscall"

	"github.com/leveretmq/leveret/internal/stream"
)

// Read implements stream.Files. The error for corrupt messages is a *CorruptionError.
func (s *Stream) Read(offset uint64, buf *[]byte) (stream.Page, error) {
	s.renameMu.RLock()
	defer s.renameMu.RUnlock()
	return s.read(offset, buf, readCached)
}

// ReadUncached implements stream.DirectFiles.
func (s *Stream) ReadUncached(offset uint64, buf *[]byte) (stream.Page, error) {
	s.renameMu.RLock()
	defer s.renameMu.RUnlock()
	return s.read(offset, buf, readUncachedWithRetry)
}

var errBadSector = errors.New("reading a chunk of messages failed twice with an input/output error; check the disk")

// readUncachedWithRetry tells a bad sector from a transient EIO. Cached reads never count EIO as a corruption, because
// the disk may return the messages later.
func readUncachedWithRetry(file File, from, to int64, buf *[]byte) ([]byte, error) {
	for range 2 {
		if b, err := readUncached(file, from, to, buf); !errors.Is(err, syscall.EIO) {
			return b, err
		}
		size, err := file.Size()
		if err == nil {
			probe := int64(0) // the end of the file that is farther from the chunk
			if from < size/2 {
				probe = size - 1
			}
			_, err = readUncached(file, probe, probe+1, buf)
		}
		if err != nil {
			return nil, err // the whole disk may be unavailable, which is no reason to replace a replica
		}
	}
	return nil, errBadSector
}

// rangeReader reads a part of a file into *buf, which it grows as needed. It returns less if the file is shorter.
type rangeReader func(file File, from, to int64, buf *[]byte) ([]byte, error)

func readCached(file File, from, to int64, buf *[]byte) ([]byte, error) {
	*buf = slices.Grow((*buf)[:0], int(to-from))[:to-from]
	n, err := readSome(file, *buf, from)
	return (*buf)[:n], err
}

// findChunk returns the chunk that holds message seq. The file is nil if all files end before it.
func (s *Stream) findChunk(seq uint64) (*streamFile, chunkSpan, error) {
	s.mu.Lock()
	f := s.findLocked(seq)
	s.mu.Unlock()
	if f == nil {
		return nil, chunkSpan{}, nil
	}
	c, err := s.locate(f, func(refs []chunkRef) int {
		return sort.Search(len(refs), func(i int) bool { return refs[i].first > seq }) - 1
	})
	return f, c, err
}

func (s *Stream) read(offset uint64, buf *[]byte, readRange rangeReader) (stream.Page, error) {
	seq := offset + 1
	f, c, err := s.findChunk(seq)
	if f == nil {
		return stream.Page{}, nil
	}
	if err != nil {
		return stream.Page{Offset: offset, End: c.next - 1}, err
	}
	p, err := s.readChunkWith(f, c, buf, readRange)
	if err == nil && c.hasGapAt(offset, &p) {
		return s.read(c.next-1, buf, readRange)
	}
	if err != nil {
		p = stream.Page{Offset: offset, End: c.next - 1}
	}
	return p, err
}

// ChunkAtTime implements stream.Files. After a corruption it returns the start of the file.
func (s *Stream) ChunkAtTime(ms int64, from uint64) (offset uint64, found bool, err error) {
	s.renameMu.RLock()
	defer s.renameMu.RUnlock()
	s.mu.Lock()
	i := slices.IndexFunc(s.files, func(f *streamFile) bool { return f.next-1 > from && f.newest >= ms })
	if i < 0 {
		s.mu.Unlock()
		return 0, false, nil
	}
	f := s.files[i]
	s.mu.Unlock()
	c, err := s.locate(f, func(refs []chunkRef) int {
		return sort.Search(len(refs), func(i int) bool { return refs[i].newest >= ms })
	})
	return c.first - 1, true, err
}

// chunkSpan is the byte range of a chunk in its file. first is the number of its first message, and
// next that of the following chunk.
type chunkSpan struct {
	at, end     int64
	first, next uint64
}

// locate returns the span of the chunk that the function which selects from the chunk table of f.
func (s *Stream) locate(f *streamFile, which func(refs []chunkRef) int) (chunkSpan, error) {
	s.mu.Lock()
	refs, c := f.chunks, chunkSpan{end: f.size, first: f.first, next: f.next}
	s.mu.Unlock()
	if len(refs) == 0 {
		var err error
		if refs, err = s.loadChunks(f); err != nil {
			return c, err
		}
	}
	i := min(max(which(refs), 0), len(refs)-1)
	c.at, c.first = refs[i].at, refs[i].first
	if i+1 < len(refs) {
		c.end, c.next = refs[i+1].at, refs[i+1].first
	}
	return c, nil
}

// maxLoadedTables limits the cached chunk tables of one stream. Readers that are spread over more
// sealed files than this read a table for each chunk.
const maxLoadedTables = 16

// openForRead opens a file. A missing file is a corruption; the caller knows whether retention has
// deleted it.
func (s *Stream) openForRead(f *streamFile) (File, error) {
	name := streamName(s.id, f.first)
	file, err := s.streams.fs.OpenFile(name, false)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, s.corruptionError(f, 0, "the file is missing")
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return file, nil
}

// loadChunks reads and caches the chunk table of a sealed file. If the table is corrupt, loadChunks
// rebuilds it from the chunk headers.
func (s *Stream) loadChunks(f *streamFile) ([]chunkRef, error) {
	name := streamName(s.id, f.first)
	file, err := s.openForRead(f)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	size, err := file.Size()
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	refs := f.readTable(file, size)
	if refs == nil {
		walked := &streamFile{first: f.first, next: f.first}
		if _, err := s.scanChunks(walked, file, min(f.size, size)); err != nil {
			return nil, err
		}
		if refs = walked.chunks; walked.next != f.next {
			return nil, s.corruptionError(f, walked.size, "both the chunks and the chunk table are corrupt")
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.chunks = refs; !slices.Contains(s.loaded, f) {
		s.loaded = append(s.loaded, f)
	}
	if len(s.loaded) > maxLoadedTables {
		s.loaded[0].chunks = nil
		s.loaded = slices.Delete(s.loaded, 0, 1)
	}
	return refs, nil
}

// readTable reads the chunk table of a sealed file, and returns nil if it is corrupt.
func (f *streamFile) readTable(file File, size int64) []chunkRef {
	b := make([]byte, max(size-f.size, 0))
	if _, err := file.ReadAt(b, f.size); err != nil || len(b) < sealTrailerSize {
		return nil
	}
	table := b[:len(b)-sealTrailerSize]
	seal, ok := parseSeal(b[len(table):], size)
	if !ok || seal.count*sealEntrySize+seal.extra != len(table) {
		return nil
	}
	return seal.parseChunks(table[:len(table)-seal.extra], f.size)
}

// readChunkWith reads one chunk into *buf and verifies it.
func (s *Stream) readChunkWith(f *streamFile, span chunkSpan, buf *[]byte, readRange rangeReader) (stream.Page, error) {
	file, err := s.openForRead(f)
	if err != nil {
		return stream.Page{}, err
	}
	defer file.Close()
	b, err := readRange(file, span.at, span.end, buf)
	if errors.Is(err, errBadSector) {
		return stream.Page{}, s.corruptionError(f, span.at, err.Error())
	}
	if err != nil {
		return stream.Page{}, fmt.Errorf("read %s: %w", streamName(s.id, f.first), err)
	}
	var c streamChunk
	if !c.parse(b, int64(len(b))-chunkHeaderSize) || checksum(b[chunkHeaderSize:][:c.length]) != c.sum {
		return stream.Page{}, s.corruptionError(f, span.at, "a chunk of messages is corrupt")
	}
	return stream.Page{Offset: c.first - 1, End: c.next() - 1, Data: b[chunkHeaderSize:][:c.length]}, nil
}

// Finder implements stream.DirectFiles.
func (s *Stream) Finder() stream.ChunkFinder { return &chunkFinder{s: s} }

// chunkFinder implements stream.ChunkFinder.
type chunkFinder struct {
	s    *Stream
	f    *streamFile // describes file; a compacted file of the same name has another
	file File
}

func (r *chunkFinder) Find(offset uint64, sameFile bool) (stream.ChunkExtent, bool) {
	r.s.renameMu.RLock()
	defer r.s.renameMu.RUnlock()
	f, c, err := r.s.findChunk(offset + 1)
	if f == nil || err != nil || sameFile && f != r.f {
		return stream.ChunkExtent{}, false
	}
	if f != r.f {
		r.Close()
		if r.file, err = r.s.openForRead(f); err != nil {
			return stream.ChunkExtent{}, false
		}
		r.f = f
	}
	return stream.ChunkExtent{File: r.file, Offset: c.first - 1, End: c.next - 1,
		From: c.at + chunkHeaderSize, To: c.end}, true
}

func (r *chunkFinder) Close() {
	if r.f != nil {
		_ = r.file.Close() // nothing was written
	}
	r.f, r.file = nil, nil
}
