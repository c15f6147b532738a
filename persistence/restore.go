package persistence

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// BackupError reports that a backup is invalid.
type BackupError struct {
	File   string // archive entry; empty if the error concerns the whole backup
	Reason string
}

// Error names the entry and the reason.
func (e *BackupError) Error() string {
	if e.File == "" {
		return "invalid backup: " + e.Reason
	}
	return fmt.Sprintf("invalid backup: %s: %s", e.File, e.Reason)
}

const (
	stagingDir      = "restoring" // holds the files until they are verified
	maxManifestSize = 64 << 20    // bytes; enough for about 800,000 files
)

// RestoredFile marks a data directory that is a copy of another. It is empty unless Restore has written it. The node
// removes it once it has taken note.
const RestoredFile = "restored"

// Restore creates a data directory from a backup. dir must be missing or empty. The files are
// verified in a staging directory before they are moved to where a node would find them, and the
// staging directory is removed after an error. Restore returns a *BackupError if the backup is
// invalid. The directory gets a RestoredFile.
func Restore(dir string, from io.Reader) error {
	if err := prepareRestoreDir(dir); err != nil {
		return err
	}
	err := restoreTo(filepath.Join(dir, stagingDir), from)
	if err == nil {
		err = installRestored(dir)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(filepath.Join(dir, stagingDir)))
	}
	return nil
}

// prepareRestoreDir creates dir or checks that it is empty, and creates the staging directory.
func prepareRestoreDir(dir string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.Name() != "lost+found" { // present if dir is the root of a file system
			return fmt.Errorf("%s is not empty: it contains %q; restore the backup into an empty or new directory", dir, e.Name())
		}
	}
	return os.Mkdir(filepath.Join(dir, stagingDir), 0o700)
}

// installRestored moves the verified files into place. The metadata file moves last, because a node
// refuses to start on a log without metadata.
func installRestored(dir string) error {
	at := OS(filepath.Join(dir, stagingDir))
	has, err := IsInitialized(at)
	if err == nil && !has { // the node was idle; a log without any file would count as lost
		err = writeShutdownMarker(at, 0)
	}
	if err == nil {
		err = writeFile(at, RestoredFile, []byte("backup\n"))
	}
	if err == nil {
		err = syncTree(filepath.Join(dir, stagingDir))
	}
	if err != nil {
		return err
	}
	for _, name := range []string{RestoredFile, logDir, streamDir, formatName, metaName} {
		err := os.Rename(filepath.Join(dir, stagingDir, name), filepath.Join(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := OS(dir).SyncDir("."); err != nil {
			return err
		}
	}
	return os.Remove(filepath.Join(dir, stagingDir))
}

func syncTree(dir string) error {
	return errors.Join(OS(dir).SyncDir(logDir), OS(dir).SyncDir(streamDir), OS(dir).SyncDir("."))
}

// restoredFile is the checksum and size of an extracted entry.
type restoredFile struct {
	sum  uint32
	size int64
}

// restoreTo extracts the files of a backup into dir and verifies them.
func restoreTo(dir string, from io.Reader) error {
	r := tar.NewReader(from)
	if err := readBackupHeader(r); err != nil {
		return err
	}
	found := map[string]restoredFile{}
	last := "the first entry"
	for {
		h, err := r.Next()
		switch {
		case err == io.EOF:
			return &BackupError{"", "archive is truncated after " + last}
		case err != nil:
			return corruptAfter(last, err)
		case h.Typeflag != tar.TypeReg:
			return &BackupError{h.Name, "not a regular file"}
		case h.Name == manifestName:
			if err := checkManifest(r, h.Size, found); err != nil {
				return err
			}
			return writeFile(OS(dir), formatName, append(formatText(), '\n'))
		}
		if err := restoreFile(dir, h, r, found); err != nil {
			return err
		}
		last = h.Name
	}
}

func corruptAfter(name string, err error) error {
	if errors.Is(err, tar.ErrHeader) || errors.Is(err, io.ErrUnexpectedEOF) {
		return &BackupError{"", "archive is corrupt or truncated after " + name}
	}
	return err
}

// readBackupHeader reads the first entry and checks that the archive is a backup in a supported
// format.
func readBackupHeader(r *tar.Reader) error {
	h, err := r.Next()
	if err != nil || h.Name != backupName || h.Size < 1 || h.Size > 20 {
		return &BackupError{"", "not a Leveret backup"}
	}
	b, err := io.ReadAll(r)
	if err != nil {
		return corruptAfter(backupName, err)
	}
	n, err := strconv.Atoi(string(b))
	switch {
	case err != nil || n < 1:
		return &BackupError{backupName, "invalid format number"}
	case n > FormatVersion:
		return &BackupError{backupName, fmt.Sprintf("format %d was written by a newer version; this version reads formats up to %d", n, FormatVersion)}
	}
	return nil
}

// isAllowedEntry reports whether a backup may contain a file with this name. The check also
// prevents path traversal.
func isAllowedEntry(name string) bool {
	dir, base, ok := strings.Cut(name, "/")
	switch {
	case !ok:
		return name == metaName
	case dir == logDir:
		_, spare, ok := parseName(base)
		return ok && !spare
	case dir == streamDir:
		_, _, ok := parseStreamName(base)
		return ok
	}
	return false
}

func restoreFile(dir string, h *tar.Header, r io.Reader, found map[string]restoredFile) error {
	_, twice := found[h.Name]
	switch {
	case !isAllowedEntry(h.Name):
		return &BackupError{h.Name, "file does not belong in a data directory"}
	case twice:
		return &BackupError{h.Name, "duplicate entry"}
	}
	path := filepath.Join(dir, filepath.FromSlash(h.Name))
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	sum := crc32.New(castagnoli)
	n, err := io.Copy(io.MultiWriter(file, sum), r)
	if err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); errors.Is(err, io.ErrUnexpectedEOF) {
		return &BackupError{h.Name, "file is truncated"}
	}
	found[h.Name] = restoredFile{sum.Sum32(), n}
	return err
}

// checkManifest compares the extracted files with the manifest.
func checkManifest(r io.Reader, size int64, found map[string]restoredFile) error {
	if size > maxManifestSize {
		return &BackupError{manifestName, "file is too large"}
	}
	b, err := io.ReadAll(r)
	if err != nil {
		return &BackupError{manifestName, "file is truncated"}
	}
	for line := range bytes.Lines(b) {
		var want restoredFile
		var name string
		if _, err := fmt.Sscanf(string(line), "%08x %d %s\n", &want.sum, &want.size, &name); err != nil {
			return &BackupError{manifestName, "file is corrupt"}
		}
		have, ok := found[name]
		switch {
		case !ok:
			return &BackupError{name, "file is missing"}
		case have != want:
			return &BackupError{name, "file is corrupt: its checksum or size differs from the manifest"}
		}
		delete(found, name)
	}
	for name := range found {
		return &BackupError{name, "file is not in the manifest"}
	}
	return nil
}
