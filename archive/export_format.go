package archive

import (
	"io"
	"time"

	"github.com/leveretmq/leveret/stream"
)

// ExportFormat names and encodes exported files; see package archive/export.
type ExportFormat interface {
	// Key returns the key of a file. It must depend on f alone, so that a retry replaces the file.
	Key(f ExportFile) string
	// NewEncoder starts a file, whose End is not known yet. Writes to w go to memory.
	NewEncoder(w io.Writer, f ExportFile) ExportEncoder
}

// ExportEncoder writes one exported file.
type ExportEncoder interface {
	// Encode writes the messages of p, whose batches all belong to the file. It does not keep p.Data.
	// It should fail only if w does, because an error stops the stream's export and local retention.
	Encode(p stream.Page) error
	// Close completes the file.
	Close() error
}

// ExportFile identifies an exported file.
type ExportFile struct {
	VHost, Stream string
	// ID distinguishes the stream from all others of that name, also from its copies, and rises when the
	// leader changes. It consists of hexadecimal digits.
	ID         string
	First, End uint64 // the offset of the first message, and the offset after the last
	// Time is when the first message was appended, in UTC. All messages of a file have the same date.
	Time time.Time
}
