package persistence

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// shareAll allows reading, writing, renaming and removing a file while it is open. os.OpenFile does
// not allow the last two, but the log renames segments that are open for reading.
const shareAll = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE

// openFile implements OpenMovable. Windows has no file modes; permissions are inherited from the directory.
func openFile(path string, flag int, _ os.FileMode) (*os.File, error) {
	how := uint32(windows.OPEN_EXISTING)
	if flag&os.O_CREATE != 0 {
		how = windows.OPEN_ALWAYS
	}
	access := uint32(windows.GENERIC_READ)
	if flag&os.O_APPEND != 0 { // with FILE_WRITE_DATA, writes would go to the file pointer
		access |= windows.FILE_GENERIC_WRITE &^ windows.FILE_WRITE_DATA
	} else if flag&(os.O_WRONLY|os.O_RDWR) != 0 {
		access |= windows.GENERIC_WRITE
	}
	return openHandle(path, access, how, windows.FILE_ATTRIBUTE_NORMAL)
}

func openHandle(path string, access, how, attributes uint32) (*os.File, error) {
	name, err := windows.UTF16PtrFromString(path)
	if err == nil {
		var h windows.Handle
		if h, err = windows.CreateFile(name, access, shareAll, nil, how, attributes, 0); err == nil {
			return os.NewFile(uintptr(h), path), nil
		}
	}
	return nil, &os.PathError{Op: "open", Path: path, Err: err}
}

// maxBusyTime is how long a rename or a removal waits for another program to close the file. Virus scanners and
// indexers open the files that they see changing, and may deny deletion meanwhile.
const maxBusyTime = 2 * time.Second

func retryWhileBusy(step func() error) error {
	for start, delay := time.Now(), time.Millisecond; ; delay *= 2 {
		err := step()
		busy := errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_ACCESS_DENIED)
		if !busy || time.Since(start) >= maxBusyTime {
			return err
		}
		time.Sleep(delay)
	}
}

// remove frees the name at once, even if the file is open. After os.Remove, the name may stay listed and unusable until
// the last handle is closed. os.Root asks for POSIX semantics, which NTFS has.
func remove(path string) error {
	return retryWhileBusy(func() error {
		if dir, err := os.OpenRoot(filepath.Dir(path)); err == nil {
			defer dir.Close()
			if dir.Remove(filepath.Base(path)) == nil {
				return nil
			}
		}
		return os.Remove(path)
	})
}

// rename returns once the new name is durable.
func rename(from, to string) error {
	old, err := windows.UTF16PtrFromString(from)
	var name *uint16
	if err == nil {
		name, err = windows.UTF16PtrFromString(to)
	}
	if err == nil {
		err = retryWhileBusy(func() error {
			return windows.MoveFileEx(old, name, windows.MOVEFILE_REPLACE_EXISTING|windows.MOVEFILE_WRITE_THROUGH)
		})
	}
	if err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

// syncDir ignores file systems that refuse to flush a directory. That is safe on NTFS, which
// journals all names: the next sync of any file also syncs the journal up to that point.
func syncDir(path string) error {
	d, err := openHandle(path, windows.GENERIC_WRITE, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS)
	if err == nil {
		err = errors.Join(d.Sync(), d.Close())
	}
	for _, refused := range []error{
		windows.ERROR_ACCESS_DENIED, windows.ERROR_INVALID_FUNCTION, windows.ERROR_NOT_SUPPORTED,
	} {
		if errors.Is(err, refused) {
			return nil
		}
	}
	return err
}

func copiesOnWrite(*os.File) bool { return false }

// lockFile reports whether it acquired the lock. A lock held by another process is not an error. It
// locks a single byte far beyond the end of the file, because other processes cannot read a locked
// range.
func lockFile(f *os.File) (bool, error) {
	err := windows.LockFileEx(windows.Handle(f.Fd()),
		windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0,
		&windows.Overlapped{OffsetHigh: 1})
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return false, nil
	}
	return err == nil, err
}

// DiskFree returns how many bytes this process can still write to the disk that holds dir.
func DiskFree(dir string) (int64, error) {
	name, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0, err
	}
	var free uint64
	err = windows.GetDiskFreeSpaceEx(name, &free, nil, nil)
	return int64(free), err
}

// noSpaceErrors returns the errors that indicate a full disk or an exhausted quota. The log itself
// generates the first two.
func noSpaceErrors() []error {
	return []error{
		syscall.ENOSPC, syscall.EDQUOT,
		windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED,
	}
}
