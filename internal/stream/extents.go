package stream

import (
	"encoding/binary"
	"io"
)

// MaxExtentReaders limits the ExtentReaders of a node, because each keeps a file open. They must fit into the
// descriptors that connections leave free.
const MaxExtentReaders = 16

// DirectFiles is implemented by Files that can be read in other ways than through the page cache into memory.
type DirectFiles interface {
	// ReadUncached is Files.Read without the page cache, where the system allows that. A chunk that fails twice
	// with EIO is a corruption.
	ReadUncached(offset uint64, buf *[]byte) (Page, error)
	// Finder returns a ChunkFinder for one goroutine.
	Finder() ChunkFinder
}

// ChunkFinder finds chunks without reading them, and keeps the file of the last one open.
type ChunkFinder interface {
	// Find returns the chunk that contains offset. Files.Read reveals the cause of a failure. With sameFile, Find
	// fails instead of closing the open file.
	Find(offset uint64, sameFile bool) (c ChunkExtent, ok bool)
	Close()
}

// ChunkExtent says where the batches of a chunk are.
type ChunkExtent struct {
	File        io.ReaderAt // valid until the ChunkFinder opens another
	Offset, End uint64
	From, To    int64 // positions in File
}

// Extent is a FormatEntries batch whose data is still in its file. The fields are verified, but the data is not:
// the receiver must compare it with CRC.
type Extent struct {
	Batch             // without Filters and Data
	File  io.ReaderAt // valid until ExtentReader.Next or Close
	At    int64
	Size  int
	CRC   uint32 // see Batch.CRC
}

// ExtentReader finds the stamped batches in a Store's files. It holds no lock between calls. Retention and compaction
// may unlink its file, but never change the committed bytes in it.
type ExtentReader struct {
	s      *Store
	finder ChunkFinder
	rest   ChunkExtent // what follows the last batch in its chunk
	head   [prefixSize + stampSize + 4 + batchHeaderSize]byte
}

// Extents returns a reader, which the caller must close before it waits for long. It returns nil if Next would not
// look for offset, or if the node has too many readers.
func (s *Store) Extents(offset uint64) *ExtentReader {
	files, ok := s.files.(DirectFiles)
	if !ok || offset >= s.extentsEnd(offset) {
		return nil
	}
	if s.stores.extentReaders.Add(1) > MaxExtentReaders {
		s.stores.extentReaders.Add(-1)
		return nil
	}
	return &ExtentReader{s: s, finder: files.Finder()}
}

// Close must be called exactly once.
func (r *ExtentReader) Close() {
	r.finder.Close()
	r.s.stores.extentReaders.Add(-1)
}

// extentsEnd returns the end of the messages that a reader at offset may get unverified.
func (s *Store) extentsEnd(offset uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.deleted || s.suspended || s.suspect || offset < s.start {
		return 0
	}
	return min(s.flushed, s.stableLocked())
}

// Next returns the batch that starts at offset. If it cannot, for whatever reason, the caller must read a page.
func (r *ExtentReader) Next(offset uint64) (e Extent, ok bool) { return r.find(offset, false) }

// NextInFile is Next within the file of the last batch, which thus stays open.
func (r *ExtentReader) NextInFile(offset uint64) (e Extent, ok bool) { return r.find(offset, true) }

func (r *ExtentReader) find(offset uint64, sameFile bool) (e Extent, ok bool) {
	end := r.s.extentsEnd(offset)
	if offset >= end {
		return e, false
	}
	if offset < r.rest.Offset || offset >= r.rest.End {
		if r.rest, ok = r.finder.Find(offset, sameFile); !ok {
			return e, false
		}
	}
	for {
		if e, ok = r.readHead(); !ok {
			return e, false
		}
		if r.rest.Offset, r.rest.From = e.End(), e.At+int64(e.Size); e.End() > offset {
			return e, e.Offset == offset && e.End() <= end
		}
	}
}

// readHead reads the first batch of r.rest up to its filters, and verifies that against its stamp.
func (r *ExtentReader) readHead() (e Extent, ok bool) {
	c, h, le := &r.rest, r.head[:], binary.LittleEndian
	if _, err := c.File.ReadAt(h, c.From); err != nil {
		return e, false
	}
	size, s, header := le.Uint32(h), stamp(h[prefixSize:]), h[len(h)-batchHeaderSize:]
	filters := int64(le.Uint32(h[prefixSize+stampSize:])) - batchHeaderSize
	from, to := c.From+int64(len(h))+filters, c.From+prefixSize+int64(size&^batchBit)
	e = Extent{File: c.File, At: from, Size: int(to - from), CRC: s.crc(), Batch: Batch{
		Offset: c.Offset, Time: int64(le.Uint64(h[4:])), Format: Format(header[0]),
		Count: le.Uint32(header[1:]), Entries: le.Uint16(header[5:])}}
	return e, size&batchBit != 0 && from < to && to <= c.To && s == e.stampFor(int(filters), e.Size, e.CRC)
}

// Verify checks the chunk of the first retained, flushed offset from offset on and below end, and reports to the owner
// if it is corrupt or missing. With onDisk, it bypasses the page cache. It returns the offset at which to continue,
// which is at least end if no such chunk is left, and the size of an intact chunk.
func (s *Store) Verify(offset, end uint64, onDisk bool, buf *[]byte) (next uint64, size int, err error) {
	s.mu.Lock()
	offset = max(offset, s.start)
	limit := min(s.flushed, s.committed)
	done := s.deleted || s.files == nil || offset >= min(end, limit)
	s.mu.Unlock()
	if done {
		return end, 0, nil
	}
	read := s.files.Read
	if files, ok := s.files.(DirectFiles); ok && onDisk {
		read = files.ReadUncached
	}
	p, err := read(offset, buf)
	if err == nil {
		p, err = checkGap(p, offset, limit)
	}
	if next = p.End; next <= offset {
		next = end
	}
	if err == nil {
		return next, len(p.Data), nil
	}
	removed, owner := s.noteReadError(offset, err)
	if removed {
		return offset + 1, 0, nil
	}
	if IsCorrupt(err) && owner != nil && owner.Corrupt(offset, err) {
		s.noteUnreadable(Range{offset, min(next, limit)}, limit)
	}
	return next, 0, err
}
