//go:build unix && !linux

package persistence

import (
	"errors"
	"os"
)

// syncFileSystem fails, because sync(2) may return before the disk has the data.
func syncFileSystem(*os.File) error { return errors.ErrUnsupported }
