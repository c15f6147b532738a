//go:build darwin || freebsd

package persistence

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// copiesOnWrite reports whether the file system of f needs new blocks for any overwrite.
func copiesOnWrite(f *os.File) bool {
	var s unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &s) != nil {
		return false
	}
	name := unix.ByteSliceToString(s.Fstypename[:])
	return name == "apfs" || name == "zfs"
}

// DiskFree returns how many bytes this process can still write to the disk that holds dir.
func DiskFree(dir string) (int64, error) {
	var s syscall.Statfs_t
	err := syscall.Statfs(dir, &s)
	return int64(s.Bavail) * int64(s.Bsize), err
}
