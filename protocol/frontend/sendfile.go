package frontend

import (
	"io"
	"slices"
	"syscall"
)

// File is a file of the operating system.
type File interface {
	io.ReaderAt
	syscall.Conn
}

// FileRange is a part of a File.
type FileRange struct {
	At   int64
	Size int
}

// CanSendFiles reports whether the connection is a plain socket, on a system where Leveret uses sendfile.
func (w *Writer) CanSendFiles() bool {
	_, plain := w.nc.(syscall.Conn)
	return plain && hasSendfile
}

// BusyLocked returns nil if all output is written. Otherwise it returns a channel that is closed when a write ends or
// begins, provided that the caller unlocks with Unlock and that the output is not discarded.
func (w *Writer) BusyLocked() <-chan struct{} {
	if !w.writing && !w.DiscardingLocked() && (w.cur == nil || w.cur.size == 0) {
		return nil
	}
	if w.writeDone == nil {
		w.writeDone = make(chan struct{})
	}
	return w.writeDone
}

// SendFileAndUnlock sends header and ranges of f. It requires CanSendFiles, and nil from BusyLocked. It may wait
// for the disk, but not for the client: what the socket does not accept is read into memory, so a slow client keeps
// no file open. If that read fails, the frame cannot be completed, and the connection closes.
func (w *Writer) SendFileAndUnlock(header []byte, f File, ranges []FileRange) error {
	w.writing, w.sent, w.writes = true, w.sent+uint64(len(header)), w.writes+1
	for _, r := range ranges {
		w.sent += uint64(r.Size)
	}
	w.mu.Unlock()
	sent := trySendFile(w.nc.(syscall.Conn), header, f, ranges)
	rest := w.pool.Get().(*Segment)
	rest.Extend(append(rest.b, header[min(sent, len(header)):]...))
	err := rest.appendRanges(f, ranges, max(sent-len(header), 0))
	if err != nil {
		rest.reset()
		w.abort()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if rest.size > 0 && !w.discarding {
		w.usage.writing = rest.size
		w.usage.count(w.SegmentLocked().size)
	}
	w.endInlineWriteLocked(rest)
	return err
}

// appendRanges reads the ranges of f without their first skip bytes.
func (s *Segment) appendRanges(f File, ranges []FileRange, skip int) error {
	for _, r := range ranges {
		if at, n := len(s.b), r.Size-skip; n > 0 {
			s.Extend(slices.Grow(s.b, n)[:at+n])
			if _, err := f.ReadAt(s.b[at:], r.At+int64(skip)); err != nil {
				return err
			}
		}
		skip = max(skip-r.Size, 0)
	}
	return nil
}
