package persistence

import "io"

// FS is the file system that holds a data directory. Names are slash-separated paths relative to
// that directory. An implementation must be safe for concurrent use.
//
// OS returns the real file system. Tests use internal/testkit/memfs, which can simulate a
// power failure between any two calls.
type FS interface {
	// OpenFile opens a file for reading and writing. If the file does not exist and create is
	// false, the error wraps fs.ErrNotExist. If create is true, OpenFile creates the file and any
	// missing parent directories. New directories are durable when it returns; the file's directory
	// entry is durable only after SyncDir.
	OpenFile(name string, create bool) (File, error)
	// ReadDir returns the names of the entries of a directory, in ascending order. For a missing
	// directory it returns no names and no error.
	ReadDir(dir string) ([]string, error)
	// Rename renames a file, replacing any file that has the new name. The renamed file may be open,
	// but the replaced one must not be, because Windows refuses that.
	Rename(from, to string) error
	// Remove deletes a file, which may be open. If the file does not exist, the error wraps fs.ErrNotExist.
	Remove(name string) error
	// SyncDir makes earlier creations, renames and removals in a directory durable. For a missing
	// directory it does nothing and returns nil.
	SyncDir(dir string) error
	// Lock takes an exclusive lock on a file and holds it until the result is closed. If the file
	// is already locked, Lock does not wait and returns an error that wraps ErrLocked.
	Lock(name string) (io.Closer, error)
	// Free returns the number of bytes that can still be written, or an error if that is unknown.
	Free() (int64, error)
}

// File is an open file of an FS. ReadAt and WriteAt may be called concurrently. The type is unnamed, so that
// package memfs can return it without an import cycle in the tests.
type File = interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Datasync makes all earlier writes and the size of the file durable, like fdatasync.
	Datasync() error
	// Truncate changes the size of the file.
	Truncate(size int64) error
	// Allocate changes the size of the file and reserves disk space for all of it, like fallocate,
	// so that later writes within that size do not fail on a full disk. After an error the file is
	// unchanged.
	Allocate(size int64) error
	// Unshare gives the file its own blocks if it shares them with a copy (a reflink), so that
	// overwriting it needs no extra disk space. An error means that overwriting the file may still
	// need space.
	Unshare() error
	// Size returns the size of the file in bytes.
	Size() (int64, error)
}

// Uncached returns f with reads that bypass the page cache, for the recovery of its last writes. After a failed fsync,
// Linux keeps the unwritten pages as clean. A restarted process would read them, and no fsync would make them durable.
// The caller must be the only user of f, and must still fsync it.
func Uncached(f File) File { return &uncachedFile{File: f} }

type uncachedFile struct {
	File
	buf []byte
}

func (f *uncachedFile) ReadAt(p []byte, off int64) (int, error) {
	b, err := readUncached(f.File, off, off+int64(len(p)), &f.buf)
	if err == nil && len(b) < len(p) {
		err = io.EOF
	}
	return copy(p, b), err
}

// readUncached is a rangeReader that sees what is on the disk, where the system allows it. The caller must be the only
// user of file.
func readUncached(file File, from, to int64, buf *[]byte) ([]byte, error) {
	b, err := readDirect(file, from, to, buf)
	if simulated, ok := file.(interface{ HideFailedPages(b []byte, off int64) }); ok {
		simulated.HideFailedPages(b, from)
	}
	return b, err
}
