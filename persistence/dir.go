package persistence

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"
)

const (
	// FormatVersion is the data directory format that this version writes.
	FormatVersion = 9

	lockName    = "lock"
	formatName  = "format"
	markerName  = logDir + "/clean"
	markerMagic = "LvrtStop"
	markerSize  = 20
)

// LockDir locks the data directory for this process and checks that this version can read its
// format. If another process holds the lock, the error wraps ErrLocked and names that process. A
// node calls LockDir before it opens any file in the directory, and then sets Options.Locked.
func LockDir(dir string) (io.Closer, error) { return LockFS(OS(dir)) }

// LockFS is like LockDir, for any file system.
func LockFS(fsys FS) (io.Closer, error) {
	if dir, ok := fsys.(osFS); ok {
		if err := checkRestoreComplete(string(dir)); err != nil {
			return nil, err
		}
		for _, subdir := range []string{".", logDir, streamDir} { // older versions did not disable it
			disableCOW(dir.path(subdir))
		}
	}
	lock, err := fsys.Lock(lockName)
	if err != nil {
		return nil, err
	}
	if _, err := checkFormat(fsys); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

// checkFormat checks the format version of the data directory, or writes it if the directory is
// new.
func checkFormat(fsys FS) (fresh bool, err error) {
	b, err := readFile(fsys, formatName, 64)
	if err != nil {
		return false, err
	}
	if len(b) == 0 { // a new directory, or a crash before the file was written
		text := strconv.Itoa(FormatVersion) + "\n"
		if err := writeFile(fsys, formatName, []byte(text)); err != nil {
			return false, err
		}
		return true, fsys.SyncDir(".")
	}
	n, err := strconv.Atoi(strings.TrimSuffix(string(b), "\n"))
	switch {
	case err != nil || n < 1:
		return false, fmt.Errorf("file %q does not contain a format number: the directory is corrupt or is not a Leveret data directory", formatName)
	case n > FormatVersion:
		return false, fmt.Errorf("data directory has format %d, written by a newer version; this version reads formats up to %d", n, FormatVersion)
	}
	return false, nil
}

// readFile returns up to max bytes of a file, or nil if the file does not exist.
func readFile(fsys FS, name string, max int64) ([]byte, error) {
	f, err := fsys.OpenFile(name, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	return readPadded(f, 0, min(size, max))
}

// writeFile writes a small new file and fsyncs it, but not its directory.
func writeFile(fsys FS, name string, b []byte) error {
	f, err := fsys.OpenFile(name, true)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	if err == nil {
		err = f.Datasync()
	}
	return errors.Join(err, f.Close())
}

// writeShutdownMarker writes the clean shutdown marker, which holds the end position of the last
// batch. Recovery uses it to detect that the end of the log is missing.
func writeShutdownMarker(fsys FS, end uint64) error {
	b := binary.LittleEndian.AppendUint64([]byte(markerMagic), end)
	b = binary.LittleEndian.AppendUint32(b, checksum(b))
	if err := writeFile(fsys, markerName, b); err != nil {
		return err
	}
	return fsys.SyncDir(logDir)
}

// readShutdownMarker reads the clean shutdown marker; ok is false if there is none. A corrupt
// marker counts as absent, because it may be a torn write.
func readShutdownMarker(fsys FS) (end uint64, ok bool, err error) {
	b, err := readFile(fsys, markerName, markerSize+1)
	if err != nil || len(b) != markerSize || string(b[:8]) != markerMagic ||
		checksum(b[:16]) != binary.LittleEndian.Uint32(b[16:]) {
		return 0, false, err
	}
	return binary.LittleEndian.Uint64(b[8:]), true, nil
}

// removeMarker durably removes a file from the log directory, if it exists.
func removeMarker(fsys FS, name string) error {
	err := fsys.Remove(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return fsys.SyncDir(logDir)
}
