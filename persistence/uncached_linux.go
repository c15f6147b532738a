package persistence

import (
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// readDirect is readCached with O_DIRECT, where the file system supports it. It sees what is on the disk, and
// neither fills nor empties the page cache. The caller must be the only user of file.
func readDirect(file File, from, to int64, buf *[]byte) ([]byte, error) {
	const block = 4096 // the alignment of the position, the size and the memory
	f, ok := file.(osFile)
	if !ok {
		return readCached(file, from, to, buf)
	}
	skip, size := int(from%block), int(to-from)
	padded := (skip + size + block - 1) / block * block
	*buf = slices.Grow((*buf)[:0], padded+block)[:padded+block]
	b := (*buf)[-uintptr(unsafe.Pointer(&(*buf)[0]))%block:][:padded]
	if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT); err == nil {
		n, err := unix.Pread(int(f.Fd()), b, from-int64(skip))
		for err == unix.EINTR {
			n, err = unix.Pread(int(f.Fd()), b, from-int64(skip))
		}
		if _, err := unix.FcntlInt(f.Fd(), unix.F_SETFL, 0); err != nil {
			return nil, err
		}
		if n >= skip+size {
			return b[skip:][:size], nil
		} else if err = directReadError(err); err != nil {
			return nil, err
		}
	}
	return readCached(file, from, to, buf)
}

// directReadError returns nil if the file system has only refused O_DIRECT. After any other error, a cached read could
// hide a failing disk. Direct reads pass on the block layer's codes for a bad sector, which callers know as EIO.
func directReadError(err error) error {
	switch {
	case err == unix.EINVAL || errors.Is(err, errors.ErrUnsupported):
		return nil
	case err == unix.ENODATA || err == unix.EILSEQ:
		return fmt.Errorf("%w: %w", unix.EIO, err)
	}
	return err
}
