package stream

import "errors"

// Directory holds the segment files of a node's streams.
type Directory interface {
	// Open recovers the files of a stream, of which there may be none. If salvage is set, it skips
	// corrupt data instead of failing.
	Open(id uint64, salvage bool) (Files, error)
	// Remove durably deletes all files of a stream.
	Remove(id uint64) error
}

// Files is the part of one stream that is on disk. Its methods block on disk I/O. One goroutine at
// a time calls Append, Trim and Replacement.Install; any number may read.
type Files interface {
	// Segments lists the files, oldest first.
	Segments() []Segment
	// Append adds consecutive chunks and returns once they are durable. They start a new file if
	// begin is set or if they leave a gap. After an error the caller repeats all that it still retains.
	Append(chunks []Chunk, begin bool) error
	// Read returns the chunk that contains offset, or else the next one, or else an empty page. It
	// grows *buf as needed. If the error is a corruption, the page has the offsets of the messages
	// that cannot be read. After any other error a retry may succeed.
	Read(offset uint64, buf *[]byte) (Page, error)
	// ChunkAtTime returns the offset of the first chunk that has a message of at least the time ms, in the files that
	// end after the offset from. Times must not decrease within a file.
	ChunkAtTime(ms int64, from uint64) (offset uint64, found bool, err error)
	// Trim deletes the files whose messages are all below start. It first completes a Replacement.Install.
	Trim(start uint64) error
	// Replace begins a file that replaces whole files from the offset start on. It fails with ErrInterrupted during a
	// backup, as Install does.
	Replace(start uint64) (Replacement, error)
}

// Replacement is a compacted file in the making. Its methods are called in this order.
type Replacement interface {
	// Write adds the next chunk.
	Write(Chunk) error
	// Seal completes and fsyncs the file; see Segment for the arguments.
	Seal(cleaned, tombstoneEnd uint64) error
	// Install atomically puts the file in the place of those that it covers. That is durable after the next Trim.
	Install() error
	// Close deletes the file unless it is installed.
	Close()
}

// Segment describes the messages of one file, including those that are not flushed yet.
type Segment struct {
	Start, End     uint64 // the offset of the first message, and the offset after the last
	Bytes          int64
	Oldest, Newest int64 // the times of the first and the last message; Oldest may be 0 if unknown
	// Cleaned is 0 unless compaction has written the file, and then Progress.Cleaned at that time. TombstoneEnd is 0 or
	// the offset after its first tombstone; it is not 0 if one is below Cleaned.
	Cleaned, TombstoneEnd uint64
}

// Chunk is the unit in which files are written, checksummed and read. It has fewer than 2^32
// offsets, unless its only batch is a jump.
type Chunk struct {
	Page
	Oldest, Newest int64
	Room           int64 // the payload bytes after the chunk that complete its segment
}

// From returns the batches of c that end after offset.
func (c Chunk) From(offset uint64) Chunk {
	c.Page = c.cut(offset, c.End)
	if b := (Batch{}); b.decode(c.Data) > 0 {
		c.Oldest = b.Time
	}
	return c
}

// IsCorrupt reports whether err means that messages are permanently unreadable on this node.
func IsCorrupt(err error) bool {
	corruption, ok := errors.AsType[interface {
		error
		Corrupt() bool
	}](err)
	return ok && corruption.Corrupt()
}
