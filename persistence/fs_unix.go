//go:build unix

package persistence

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// openFile is os.OpenFile, because Unix allows renaming and removing an open file.
func openFile(path string, flag int, mode os.FileMode) (*os.File, error) {
	return os.OpenFile(path, flag, mode) // os adds O_CLOEXEC
}

func rename(from, to string) error { return os.Rename(from, to) }

func remove(path string) error { return os.Remove(path) }

// syncDir never ignores a refusal, because confirmed messages depend on the names of their files.
func syncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	err = d.Sync()
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) { // as in some shared folders
		if err = syncFileSystem(d); err != nil {
			err = fmt.Errorf("the file system of %s cannot fsync a directory; use a local disk: %w", path, err)
		}
	}
	return errors.Join(err, d.Close())
}

// lockFile reports whether it acquired the lock. A lock held by another process is not an error.
func lockFile(f *os.File) (bool, error) {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return false, nil
	}
	return err == nil, err
}

// noSpaceErrors returns the errors that indicate a full disk or an exhausted quota.
func noSpaceErrors() []error { return []error{syscall.ENOSPC, syscall.EDQUOT} }
