package persistence

import (
	"archive/tar"
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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
	// stagingDir holds the files until they are verified, and keeps nodes out of the data directory while it exists.
	// Earlier versions used another name, beside which a node may have stored data.
	stagingDir      = "restore-incomplete"
	maxManifestSize = 64 << 20 // bytes
	maxBackupFiles  = 2 << 20  // more than such a manifest can list
)

// restoredNames returns what a restore moves into the data directory, in order. The metadata file is last, because
// even a version that ignores stagingDir refuses to start on a log without metadata.
func restoredNames() []string {
	return []string{RestoredFile, "cluster", logDir, streamDir, formatName, metaName}
}

// RestoredFile marks a data directory that is a copy of another. It is empty after a plain force_boot. The node
// removes it once it has taken note.
const RestoredFile = "restored"

// Restore creates a data directory from a backup. dir must be missing, be empty, or hold an interrupted restore.
// Restore installs nothing until it has read from to its end and verified the files, and after an error it removes
// its new files. It returns a *BackupError if the backup is invalid. The directory gets a RestoredFile.
func Restore(dir string, from io.Reader) error {
	return RestoreEdited(dir, from, func(string) error { return nil })
}

// RestoreEdited is Restore with a function that changes the verified files before they are installed. edit gets a
// locked data directory, may add the subdirectory "cluster", and must fsync what it writes.
func RestoreEdited(dir string, from io.Reader, edit func(staging string) error) (err error) {
	created, staging := missingDirs(dir), filepath.Join(dir, stagingDir)
	defer func() {
		for i := 0; err != nil && i < len(created); i++ {
			_ = os.Remove(created[i]) // fails if another process has put something there
		}
	}()
	lock, err := prepareRestoreDir(dir)
	if err != nil {
		return err
	}
	if err = errors.Join(removeRestored(dir), removeRestored(staging)); err == nil {
		err = readBackup(from, func(name string, _ int64, r io.Reader) error {
			return extractFile(staging, name, r)
		})
	}
	if err == nil {
		err = writeFile(OS(staging), formatName, append(formatText(), '\n'))
	}
	if err == nil {
		err = edit(staging)
	}
	if err == nil {
		err = installRestored(dir)
	}
	if err != nil {
		if failed := removeRestored(dir); failed != nil { // stagingDir must stay, to keep nodes out
			return errors.Join(err, failed, lock.Close())
		}
	}
	return errors.Join(err, lock.Close(), os.RemoveAll(staging), OS(dir).SyncDir("."))
}

// Verify checks a backup as Restore does, passes its files to check, and writes nothing. It has the metadata and one
// log segment in memory.
func Verify(backup io.Reader, check *Checker) error { return readBackup(backup, check.file) }

// missingDirs returns dir and its ancestors, as far as they do not exist.
func missingDirs(dir string) (missing []string) {
	for dir = filepath.Clean(dir); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		missing = append(missing, dir)
	}
	return missing
}

// checkRestoreComplete returns an error if a restore into dir has begun and not ended.
func checkRestoreComplete(dir string) error {
	if _, err := os.Lstat(filepath.Join(dir, stagingDir)); err != nil {
		return nil
	}
	return fmt.Errorf("the restore of a backup into %s is still running or was interrupted; wait for it, or run it again", dir)
}

// prepareRestoreDir creates dir or checks that it holds no data, and creates and locks the staging directory.
func prepareRestoreDir(dir string) (lock io.Closer, err error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	allowed := []string{"lost+found", stagingDir} // the first exists if dir is the root of a file system
	if checkRestoreComplete(dir) != nil {
		allowed = append(allowed, restoredNames()...) // a node would also have left its lock file
	}
	for _, e := range entries {
		if !slices.Contains(allowed, e.Name()) {
			return nil, fmt.Errorf("%s is not empty: it contains %q; restore the backup into an empty or new directory", dir, e.Name())
		}
	}
	if err := os.MkdirAll(filepath.Join(dir, stagingDir), 0o700); err != nil {
		return nil, err
	}
	return OS(filepath.Join(dir, stagingDir)).Lock(lockName)
}

// removeRestored removes what an incomplete restore has put into dir.
func removeRestored(dir string) error {
	for _, name := range slices.Backward(restoredNames()) {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return OS(dir).SyncDir(".")
}

// installRestored moves the verified files into place.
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
	for _, name := range restoredNames() {
		err := os.Rename(filepath.Join(dir, stagingDir, name), filepath.Join(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := OS(dir).SyncDir("."); err != nil {
			return err
		}
	}
	return nil
}

func syncTree(dir string) error {
	return errors.Join(OS(dir).SyncDir(logDir), OS(dir).SyncDir(streamDir), OS(dir).SyncDir("."))
}

// restoredFile is the checksum and size of an extracted entry.
type restoredFile struct {
	sum  uint32
	size int64
}

// stickyReader keeps the first error of its source, which explains a failure better than the truncation that follows.
type stickyReader struct {
	from io.Reader
	err  error
}

func (s *stickyReader) Read(p []byte) (n int, _ error) {
	if s.err == nil {
		n, s.err = s.from.Read(p)
	}
	return n, s.err
}

type fileConsumer func(name string, size int64, r io.Reader) error

// readBackup passes each file of a backup to consume, which must read all of it, and verifies the files. It reads from
// to its end, because a source that decrypts or checks the backup may fail only there.
func readBackup(from io.Reader, consume fileConsumer) error {
	source := &stickyReader{from: from}
	entries, err := OpenBackupTar(source)
	if err == nil {
		err = readEntries(entries, consume)
	}
	if err == nil {
		_, err = io.Copy(io.Discard, source)
	}
	if source.err != nil && source.err != io.EOF {
		return source.err
	}
	return err
}

// compressors lists programs with which users compress a backup, by the first bytes of their output.
var compressors = map[string]string{
	"\x1f\x8b": "gzip", "\x28\xb5\x2f\xfd": "zstd", "\xfd7zXZ\x00": "xz", "BZh": "bzip2", "\x04\x22\x4d\x18": "lz4",
}

// OpenBackupTar returns a reader for the entries of a node's or a cluster's backup. It refuses a compressed file.
func OpenBackupTar(from io.Reader) (*tar.Reader, error) {
	head, err := io.ReadAll(io.LimitReader(from, 6))
	if err != nil {
		return nil, err
	}
	for magic, program := range compressors {
		if bytes.HasPrefix(head, []byte(magic)) {
			return nil, &BackupError{"", fmt.Sprintf("the file is compressed with %s; decompress it with `%[1]s -d`, "+
				"and restore the result", program)}
		}
	}
	if s, ok := from.(io.Seeker); ok { // lets the reader skip entries without reading them
		if _, err := s.Seek(-int64(len(head)), io.SeekCurrent); err == nil {
			return tar.NewReader(from), nil
		}
	}
	return tar.NewReader(io.MultiReader(bytes.NewReader(head), from)), nil
}

func readEntries(r *tar.Reader, consume fileConsumer) error {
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
			return checkManifest(r, h.Size, found)
		}
		if err := readEntry(h, r, found, consume); err != nil {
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
	if err == nil && strings.HasPrefix(h.Name, "members/") {
		return &BackupError{"", "this is a cluster backup; use the command restore_cluster"}
	}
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

func readEntry(h *tar.Header, r io.Reader, found map[string]restoredFile, consume fileConsumer) error {
	_, twice := found[h.Name]
	switch {
	case !isAllowedEntry(h.Name):
		return &BackupError{h.Name, "file does not belong in a data directory"}
	case twice:
		return &BackupError{h.Name, "duplicate entry"}
	case len(found) == maxBackupFiles:
		return &BackupError{"", fmt.Sprintf("more than %d files", maxBackupFiles)}
	}
	sum := crc32.New(castagnoli)
	err := consume(h.Name, h.Size, io.TeeReader(r, sum))
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return &BackupError{h.Name, "file is truncated"}
	}
	found[h.Name] = restoredFile{sum.Sum32(), h.Size}
	return err
}

func extractFile(dir, name string, r io.Reader) error {
	path := filepath.Join(dir, filepath.FromSlash(name))
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.Copy(file, r); err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// checkManifest compares the extracted files with the manifest.
func checkManifest(r io.Reader, size int64, found map[string]restoredFile) error {
	if size > maxManifestSize {
		return &BackupError{manifestName, "file is too large"}
	}
	_, hasMeta := found[metaName]
	for lines := bufio.NewReader(r); ; {
		line, err := lines.ReadSlice('\n')
		if len(line) == 0 && err == io.EOF {
			break
		}
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return &BackupError{manifestName, "file is truncated"}
		}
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
	if !hasMeta {
		return &BackupError{metaName, "file is missing"}
	}
	return nil
}
