package persistence

import (
	"errors"
	"io/fs"

	"github.com/leveretmq/leveret/internal/iolock"
)

// reserveName is the file that holds the space for compaction.
const reserveName = streamDir + "/reserve" + replacementSuffix

// reserveFile implements stream.Reserver. The file has no contents, so it is never fsynced. An error leaves its size as
// it is, and the next call tries again.
type reserveFile struct {
	disk FS

	reserveMu iolock.Mutex // guards size, and is held while the file changes
	size      int64
}

// adopt keeps the file of the last run, whose space a full disk might not give back.
func (r *reserveFile) adopt() {
	if file, err := r.disk.OpenFile(reserveName, false); err == nil {
		r.size, _ = file.Size()
		_ = file.Close()
	}
	if r.size == 0 {
		_ = r.disk.Remove(reserveName)
	}
}

// Reserved implements stream.Reserver.
func (r *reserveFile) Reserved() int64 {
	r.reserveMu.Lock()
	defer r.reserveMu.Unlock()
	return r.size
}

// Reserve implements stream.Reserver.
func (r *reserveFile) Reserve(bytes int64) {
	r.reserveMu.Lock()
	defer r.reserveMu.Unlock()
	if bytes > r.size {
		r.grow(bytes-r.size, replacementMargin)
	} else {
		r.resize(bytes)
	}
}

// Borrow implements stream.Reserver.
func (r *reserveFile) Borrow(bytes int64) int64 {
	r.reserveMu.Lock()
	defer r.reserveMu.Unlock()
	before := r.size
	r.resize(max(before-bytes, 0))
	return before - r.size
}

// IsNoSpace implements stream.Reserver.
func (r *reserveFile) IsNoSpace(err error) bool { return IsNoSpace(err) }

// repay undoes Borrow. It leaves no margin, or each rewrite on a full disk would give away a part of the reserve.
func (r *reserveFile) repay(bytes int64) {
	r.reserveMu.Lock()
	defer r.reserveMu.Unlock()
	r.grow(bytes, 0)
}

func (r *reserveFile) grow(bytes, margin int64) {
	if free, err := r.disk.Free(); err == nil {
		bytes = min(bytes, free-margin)
	}
	for bytes > 0 && IsNoSpace(r.resize(r.size+bytes)) && bytes > borrowStep { // the free space is an estimate
		bytes -= max(bytes/8, borrowStep)
	}
}

func (r *reserveFile) resize(size int64) (err error) {
	var file File
	switch {
	case size == r.size:
	case size == 0:
		if err = r.disk.Remove(reserveName); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	default:
		if file, err = r.disk.OpenFile(reserveName, true); err != nil {
			return err
		}
		if size < r.size {
			err = file.Truncate(size)
		} else {
			err = file.Allocate(size)
		}
		if _ = file.Close(); err != nil && r.size == 0 {
			_ = r.disk.Remove(reserveName)
		}
	}
	if err == nil {
		r.size = size
	}
	return err
}
