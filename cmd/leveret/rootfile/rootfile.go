// Package rootfile lets a CLI tool that root has started in the container image use root's files.
//
// Such a tool runs as the broker's user, so that the broker can use whatever the tool writes. It keeps root as its
// saved user ID, and returns to it only for a file that the operator has named and that user cannot access. Never use
// this package for the data directory. In every other process, it adds nothing to package os.
//
// Root follows only its own symbolic links, because the broker's user could point one at any file.
package rootfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

const rootUID = 0

// retry calls f as root if err is the lack of a permission. All goroutines are root meanwhile.
func retry(err error, f func() error) error {
	if errors.Is(err, fs.ErrPermission) && canBeRoot() {
		return asRoot(f)
	}
	return err
}

// Replace calls replace, which must create a file beside name and rename it to name. If that lacks a permission, it is
// repeated as root, with a path to the same directory that no other user can redirect.
func Replace(name string, replace func(name string) error) error {
	return retry(replace(name), func() error {
		parent, base := filepath.Split(name)
		dir, err := openTrusting(rootUID, parent+".", os.O_RDONLY, 0)
		if err != nil {
			return err
		}
		defer dir.Close()
		if err := replace(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), base)); err != nil {
			return fmt.Errorf("write %s: %w", name, err)
		}
		return nil
	})
}

// Read is like os.ReadFile.
func Read(name string) ([]byte, error) {
	file, err := Open(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(file)
}

// Open is like os.OpenFile.
func Open(name string, flag int, mode fs.FileMode) (*os.File, error) {
	file, err := os.OpenFile(name, flag, mode)
	err = retry(err, func() error {
		file, err = openTrusting(rootUID, name, flag, mode)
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
