//go:build !linux

package rootfile

import (
	"errors"
	"io/fs"
	"os"
)

func openTrusting(int, string, int, fs.FileMode) (*os.File, error) { return nil, errors.ErrUnsupported }

func canBeRoot() bool { return false }

func asRoot(f func() error) error { return f() }

// Renounce does nothing, because the container image exists only for Linux.
func Renounce() error { return nil }
