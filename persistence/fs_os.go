package persistence

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// OS returns the real file system, rooted at dir. The directory is created with its first file.
func OS(dir string) FS { return osFS(dir) }

type osFS string

func (f osFS) path(name string) string { return filepath.Join(string(f), filepath.FromSlash(name)) }

func (f osFS) OpenFile(name string, create bool) (File, error) {
	p := f.path(name)
	flag := os.O_RDWR
	if create {
		flag |= os.O_CREATE
	}
	file, err := openFile(p, flag, 0o600)
	if create && errors.Is(err, os.ErrNotExist) {
		if err := makeDir(filepath.Dir(p)); err != nil {
			return nil, err
		}
		file, err = openFile(p, flag, 0o600)
	}
	if err != nil {
		return nil, err
	}
	return osFile{file}, nil
}

// OpenMovable is os.OpenFile for a file that may be renamed or removed while it is open, which os.OpenFile prevents on
// Windows. Besides the access mode, flag may have os.O_CREATE and os.O_APPEND.
func OpenMovable(name string, flag int, mode os.FileMode) (*os.File, error) {
	return openFile(name, flag, mode)
}

// Rename is os.Rename for a file. On Windows, it waits briefly for other programs to close the files.
func Rename(from, to string) error { return rename(from, to) }

// makeDir durably creates a directory and its missing parents.
func makeDir(dir string) error {
	parent := filepath.Dir(dir)
	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, os.ErrNotExist) && parent != dir {
		if err = makeDir(parent); err == nil {
			err = os.Mkdir(dir, 0o700)
		}
	}
	if err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	disableCOW(dir)
	return osFS(parent).SyncDir(".")
}

func (f osFS) ReadDir(dir string) ([]string, error) {
	entries, err := os.ReadDir(f.path(dir))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, nil
}

func (f osFS) Rename(from, to string) error { return rename(f.path(from), f.path(to)) }

func (f osFS) Free() (int64, error) { return DiskFree(string(f)) }

func (f osFS) Remove(name string) error { return remove(f.path(name)) }

func (f osFS) SyncDir(dir string) error {
	err := syncDir(f.path(dir))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// Lock takes a kernel lock, which is released when the process exits, so a stale lock file never
// blocks a startup. The process ID in the file is used only for the error message.
func (f osFS) Lock(name string) (io.Closer, error) {
	file, err := f.OpenFile(name, true)
	if err != nil {
		return nil, err
	}
	o := file.(osFile).File
	if locked, err := lockFile(o); !locked {
		holder, _ := io.ReadAll(io.LimitReader(o, 32))
		o.Close()
		if err != nil {
			return nil, fmt.Errorf("lock %s: %w", f.path(name), err)
		}
		holderName := "another process"
		if pid, err := strconv.Atoi(strings.TrimSpace(string(holder))); err == nil {
			holderName = fmt.Sprintf("process %d", pid)
		}
		return nil, fmt.Errorf("data directory %s is in use by %s: %w", string(f), holderName, ErrLocked)
	}
	if err := o.Truncate(0); err == nil {
		_, err = o.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
		_ = err // only makes a later error message less helpful
	}
	return o, nil
}

type osFile struct{ *os.File }

func (f osFile) Datasync() error { return datasync(f.File) }

// Allocate releases a partial allocation if the disk fills up, because other files may need the
// space.
func (f osFile) Allocate(size int64) error {
	before, err := f.Size()
	if err != nil {
		return err
	}
	if err := allocate(f.File, size); err != nil {
		return errors.Join(err, f.Truncate(before))
	}
	return nil
}

func (f osFile) Unshare() error { return unshare(f.File) }

func (f osFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// zeroFill implements allocate on systems without fallocate, by appending zeros to the file.
func zeroFill(f *os.File, size int64) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	zeros := make([]byte, 256<<10)
	for at := info.Size(); at < size; {
		n := min(int64(len(zeros)), size-at)
		if _, err := f.WriteAt(zeros[:n], at); err != nil {
			return err
		}
		at += n
	}
	return f.Truncate(size)
}
