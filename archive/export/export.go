// Package export writes the messages of a stream as gzip-compressed JSON Lines, in directories that
// tools with Hive partitioning understand. docs/reference/archive.md describes the fields.
//
// Such tools infer a schema from the first lines, and fail on a later line that does not fit. Every line
// therefore has all fields, and the headers and properties, whose names and types vary, are strings that
// contain JSON.
package export

import (
	"crypto/sha256"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"

	"github.com/leveretmq/leveret/archive"
)

// JSONLines implements archive.ExportFormat.
type JSONLines struct{}

// Key implements archive.ExportFormat. The offset has a fixed width, so files sort by it.
func (JSONLines) Key(f archive.ExportFile) string {
	return fmt.Sprintf("%s/%s/date=%s/%s-%020d.jsonl.gz", partition("vhost", f.VHost), partition("stream", f.Stream),
		f.Time.UTC().Format(time.DateOnly), f.ID, f.First)
}

// NewEncoder implements archive.ExportFormat.
func (JSONLines) NewEncoder(w io.Writer, f archive.ExportFile) archive.ExportEncoder {
	out, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // fails only for an invalid level
	return &encoder{out: out, stream: f.Stream}
}

const (
	// maxDirectoryBytes is the limit of file systems, and of the stores that are built like one.
	maxDirectoryBytes = 255
	hashBytes         = 8
)

// partition returns the directory name for a column's value, which it percent-encodes. A value that is
// too long is shortened, and ends in a hash of the whole.
func partition(column, value string) string {
	name := []byte(column + "=")
	// Unless a character is encoded, readers take these two values for NULL.
	isReserved := strings.EqualFold(value, "null") || value == "__HIVE_DEFAULT_PARTITION__"
	fits := 0 // the end of the last character after which the hash has room
	for i, r := range value {
		isPlain := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' ||
			r == '-' || r == '_' || r == '.'
		if isPlain && (i > 0 || !isReserved) {
			name = append(name, byte(r))
		} else {
			for _, c := range []byte(string(r)) {
				name = fmt.Appendf(name, "%%%02X", c)
			}
		}
		if len(name)+1+2*hashBytes <= maxDirectoryBytes {
			fits = len(name)
		}
	}
	if len(name) > maxDirectoryBytes {
		sum := sha256.Sum256([]byte(value))
		name = fmt.Appendf(name[:fits], "-%x", sum[:hashBytes])
	}
	return string(name)
}
