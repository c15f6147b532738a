package rootfile

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"
)

// maxLinks is the kernel's limit on the symbolic links in one path.
const maxLinks = 40

var errForeignLink = fmt.Errorf("%w: root does not follow another user's symbolic link; name the link's target instead",
	fs.ErrPermission)

// openTrusting is like os.OpenFile, but follows only the symbolic links of one user.
func openTrusting(uid int, name string, flag int, mode fs.FileMode) (*os.File, error) {
	w := pathWalk{trustedUID: uint32(uid), mode: uint32(mode.Perm())}
	fd, err := w.open(unix.AT_FDCWD, name, flag|unix.O_CLOEXEC)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// pathWalk opens each element of a path relative to the previous one, so that none can be swapped after its check.
type pathWalk struct {
	trustedUID, mode uint32
	links            int // followed so far
}

func (w *pathWalk) open(dir int, name string, flag int) (fd int, err error) {
	parent, base := path.Split(name)
	if parent = strings.TrimRight(parent, "/"); parent != "" {
		if dir, err = w.open(dir, parent, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC); err != nil {
			return -1, err
		}
		defer unix.Close(dir)
		name = cmp.Or(base, ".")
	}
	fd, err = unix.Openat(dir, name, flag|unix.O_NOFOLLOW, w.mode)
	if err == unix.ELOOP || err == unix.ENOTDIR {
		return w.follow(dir, name, flag)
	}
	return fd, err
}

// follow opens the target of the symbolic link name.
func (w *pathWalk) follow(dir int, name string, flag int) (int, error) {
	link, err := unix.Openat(dir, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(link)
	var stat unix.Stat_t
	var mount unix.Statfs_t
	w.links++
	switch err := cmp.Or(unix.Fstat(link, &stat), unix.Fstatfs(link, &mount)); {
	case err != nil:
		return -1, err
	case stat.Mode&unix.S_IFMT != unix.S_IFLNK:
		return -1, unix.ENOTDIR
	case stat.Uid != w.trustedUID:
		return -1, errForeignLink
	case w.links > maxLinks:
		return -1, unix.ELOOP
	case mount.Type == unix.PROC_SUPER_MAGIC: // the pipe behind /dev/stdin has no path
		return unix.Openat(dir, name, flag, w.mode)
	}
	target := make([]byte, unix.PathMax)
	size, err := unix.Readlinkat(link, "", target)
	if err != nil {
		return -1, err
	}
	return w.open(dir, string(target[:size]), flag)
}
