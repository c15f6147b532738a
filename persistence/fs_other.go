//go:build !linux

package persistence

import (
	"errors"
	"os"
)

// datasync flushes to the physical disk; on macOS, os.File.Sync uses F_FULLFSYNC.
func datasync(f *os.File) error { return f.Sync() }

func allocate(f *os.File, size int64) error { return zeroFill(f, size) }

func unshare(f *os.File) error {
	if copiesOnWrite(f) {
		return errors.ErrUnsupported
	}
	return nil
}

func disableCOW(string) {}
