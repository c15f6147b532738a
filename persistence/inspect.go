package persistence

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
)

// Inspect checks a data directory that no node is using. It modifies only the lock file. The error
// explains why a node would not start there: it wraps fs.ErrNotExist if the directory does not
// exist, wraps ErrLocked if a process is using it, and is a *CorruptionError if data is corrupt.
// Message payloads are verified only in the newest segment.
func Inspect(dir string) error {
	if _, err := os.Stat(dir); err != nil {
		return err
	}
	fsys := OS(dir)
	format, err := readFile(fsys, formatName, 1)
	if err != nil {
		return err
	}
	if len(format) == 0 {
		return fmt.Errorf("%s has no file %q: it is not a Leveret data directory, or no node has started on it yet", dir, formatName)
	}
	lock, err := LockDir(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if _, err := checkMeta(filepath.Join(dir, metaName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := inspectStreams(fsys); err != nil {
		return err
	}
	return inspectLog(fsys)
}

// inspectStreams opens all streams as recovery does, but repairs nothing.
func inspectStreams(fsys FS) error {
	streams, err := OpenStreams(readOnly{fsys}, false, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	for _, id := range streams.Unopened() {
		if _, err := streams.Open(id, false); err != nil {
			return err
		}
	}
	return nil
}

// readOnly wraps an FS so that it ignores removals, truncations and syncs.
type readOnly struct{ FS }

type readOnlyFile struct{ File }

func (readOnly) Remove(string) error      { return nil }
func (readOnly) SyncDir(string) error     { return nil }
func (readOnlyFile) Truncate(int64) error { return nil }
func (readOnlyFile) Datasync() error      { return nil }

func (r readOnly) OpenFile(name string, create bool) (File, error) {
	f, err := r.FS.OpenFile(name, create)
	return readOnlyFile{f}, err
}

// inspectLog checks the segments as recovery does, but replays and repairs nothing.
func inspectLog(fsys FS) error {
	l := &Log{opts: Options{FS: fsys}}
	l.files.fs = fsys
	defer l.files.close(nil) // closes the spares
	r := recovery{log: l, skipChainCheck: true}
	marker, hasMarker, err := readShutdownMarker(fsys)
	if err != nil {
		return err
	}
	numbers, err := r.listSegments()
	if err != nil {
		return err
	}
	for i, n := range numbers {
		if i > 0 && n != numbers[i-1]+1 {
			return &CorruptionError{File: segmentName(numbers[i-1] + 1), Reason: "segment is missing"}
		}
		s, err := r.openSegment(n)
		if err != nil {
			return err
		}
		if err := s.file.Close(); err != nil {
			return err
		}
		if !r.checkChain(s) {
			return &CorruptionError{File: segmentName(n), Reason: "records are missing between the previous segment and this segment"}
		}
		r.bounds.add(s)
	}
	if err := r.checkBounds(); err != nil {
		return err
	}
	if hasMarker && marker != r.end {
		return &CorruptionError{File: markerName, Reason: "the log does not end at the position recorded at the last clean shutdown"}
	}
	return nil
}
