package persistence

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
)

// readWindow buffers large sequential reads of a file.
type readWindow struct {
	file File
	size int64
	buf  []byte
	off  int64 // file offset of buf[0]
}

const windowSize = 1 << 20

// at returns the n bytes at off, or fewer at the end of the file. The result is valid until the
// next call.
func (w *readWindow) at(off int64, n int) ([]byte, error) {
	n = int(max(0, min(int64(n), w.size-off)))
	if i := off - w.off; i >= 0 && i+int64(n) <= int64(len(w.buf)) {
		return w.buf[i:][:n], nil
	}
	want := int(min(int64(max(n, windowSize)), w.size-off))
	if cap(w.buf) < want {
		w.buf = make([]byte, want)
	}
	w.buf, w.off = w.buf[:want], off
	got, err := w.file.ReadAt(w.buf, off)
	if err != nil && !errors.Is(err, io.EOF) {
		w.buf = w.buf[:0]
		return nil, err
	}
	w.buf = w.buf[:got]
	return w.buf[:min(n, got)], nil
}

// segmentScanner reads the batches of a segment that has no valid footer, and rebuilds the footer.
type segmentScanner struct {
	readWindow
	number, salt uint64 // expected in every COMMIT record
	footer       footer
	prevSegEnd   uint64 // end of the last batch before this segment
	batches      int
	end          uint32 // end of the last valid batch

	// The batch that was read last.
	headers []byte   // headers of its records, concatenated
	offsets []uint32 // offsets of its records
	sums    []byte   // CRCs of its records
}

// run reads batches from the start of the segment up to the first invalid one. It returns only I/O
// errors.
func (s *segmentScanner) run() error {
	s.footer.reset()
	s.end = segHeaderSize
	return s.scanFrom(segHeaderSize)
}

// scanFrom reads batches from offset start up to the first invalid one.
func (s *segmentScanner) scanFrom(start uint32) error {
	for {
		c, after, err := s.readBatch(start)
		if err != nil || after == 0 {
			return err
		}
		if s.batches == 0 {
			s.prevSegEnd = c.prev
		}
		s.acceptBatch(after)
		start = after
	}
}

// acceptBatch adds the batch that was read last, which ends at offset after, to the footer.
func (s *segmentScanner) acceptBatch(after uint32) {
	var h recordHeader
	b := s.headers
	for _, off := range s.offsets {
		length, kind, _ := parsePrefix(b)
		_ = h.decode(b[:length], kind, 0) // readBatch has already validated it
		s.footer.add(off, &h)
		b = b[length:]
	}
	s.batches++
	s.end = after
}

// readBatch reads and verifies the batch at offset start. after is its end offset, or 0 if there is
// no valid batch.
func (s *segmentScanner) readBatch(start uint32) (c commitRecord, after uint32, err error) {
	s.headers, s.offsets, s.sums = s.headers[:0], s.offsets[:0], s.sums[:0]
	var h recordHeader
	for off := start; ; {
		b, err := s.readHeader(off)
		if err != nil || b == nil {
			return c, 0, err
		}
		if c.parse(b) {
			if c.number != s.number || c.salt != s.salt || c.start != start ||
				c.count != uint32(len(s.offsets)) || c.sums != checksum(s.sums) {
				return c, 0, nil
			}
			return c, off + commitSize, nil
		}
		if parseRecordHeader(b, &h) != nil || h.kind == kindCommit {
			return c, 0, nil
		}
		end := int64(off) + int64(h.length) + int64(h.size)
		if end > s.size {
			return c, 0, nil
		}
		s.headers = append(s.headers, b...)
		s.offsets = append(s.offsets, off)
		s.sums = binary.LittleEndian.AppendUint32(s.sums, h.sum)
		if _, hasHole := h.cutLocator(0); h.size > 0 && !hasHole { // the payload of a hole was fsynced first
			sum, err := s.checksumRange(int64(off)+int64(h.length), int64(h.size))
			if err != nil || sum != h.payloadSum {
				return c, 0, err
			}
		}
		off = uint32(end)
	}
}

// readHeader returns the encoded record header at off, or nil if there is none.
func (s *segmentScanner) readHeader(off uint32) ([]byte, error) {
	b, err := s.at(int64(off), prefixSize)
	if err != nil {
		return nil, err
	}
	length, _, bad := parsePrefix(b)
	if bad != nil || int64(off)+int64(length) > s.size {
		return nil, nil
	}
	return s.at(int64(off), int(length))
}

// checksumRange returns the CRC of the n bytes at off.
func (s *segmentScanner) checksumRange(off, n int64) (uint32, error) {
	var sum uint32
	for n > 0 {
		b, err := s.at(off, int(min(n, windowSize)))
		if err != nil {
			return 0, err
		}
		if len(b) == 0 {
			return ^sum, nil
		}
		sum = crc32.Update(sum, castagnoli, b)
		off, n = off+int64(len(b)), n-int64(len(b))
	}
	return sum, nil
}

// visitCommits visits the segment's COMMIT records from off on, until visit returns false. It
// searches for the segment's salt, so it finds them across corrupt regions and skips stale records
// of a recycled file.
func (s *segmentScanner) visitCommits(off uint32, visit func(c commitRecord, at uint32) bool) error {
	salt := binary.LittleEndian.AppendUint64(nil, s.salt)
	for at := int64(off); ; {
		b, err := s.at(at, windowSize)
		if err != nil || len(b) < commitSize {
			return err
		}
		for i := prefixSize; ; i++ {
			n := bytes.Index(b[i:], salt)
			if n < 0 {
				break
			}
			i += n
			var c commitRecord
			begin := i - prefixSize
			if c.parse(b[begin:]) && c.salt == s.salt && c.number == s.number && !visit(c, uint32(at)+uint32(begin)) {
				return nil
			}
		}
		at += int64(len(b) - commitSize + 1) // overlap, so that a record split by the window is found
	}
}

// readPadded returns the n bytes at off, padded with zeros beyond the end of the file.
func readPadded(f File, off, n int64) ([]byte, error) {
	b := make([]byte, n)
	if _, err := f.ReadAt(b, off); err != nil && err != io.EOF {
		return nil, err
	}
	return b, nil
}
