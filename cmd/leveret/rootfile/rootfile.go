// Package rootfile lets a CLI tool that root has started in the container image use root's files.
//
// Such a tool runs as the broker's user, so that the broker can use whatever the tool writes. It keeps root as its
// saved user ID, and returns to it only for a file that the operator has named and that user cannot access. Never use
// this package for the data directory. In every other process, it adds nothing to package os.
//
// This package is not part of Leveret's Go API; see package server.
package rootfile

import (
	"errors"
	"io/fs"
	"os"
)

// Retry calls f, and calls it again as root if it lacked a permission. All goroutines are root meanwhile.
func Retry(f func() error) error { return retry(f(), f) }

func retry(err error, f func() error) error {
	if errors.Is(err, fs.ErrPermission) && canBeRoot() {
		return asRoot(f)
	}
	return err
}

// Read is like os.ReadFile.
func Read(name string) (contents []byte, err error) {
	err = Retry(func() error {
		contents, err = os.ReadFile(name)
		return err
	})
	return contents, err
}

// Open is like os.OpenFile. Root does not write through a symbolic link, which the broker's user may have created.
func Open(name string, flag int, mode fs.FileMode) (*os.File, error) {
	file, err := os.OpenFile(name, flag, mode)
	if flag != os.O_RDONLY {
		flag |= noFollow
	}
	err = retry(err, func() error {
		file, err = os.OpenFile(name, flag, mode)
		return err
	})
	return file, err
}

// Write is like os.WriteFile.
func Write(name string, contents []byte, mode fs.FileMode) error {
	file, err := Open(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	_, err = file.Write(contents)
	return errors.Join(err, file.Close())
}
