package persistence

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

const (
	headerSizeGuess = 64        // most record headers are shorter
	maxReadGap      = 16 << 10  // records at most this far apart are read with one call
	maxReadSize     = 256 << 10 // limit for such a combined read
)

// Read appends the payload of the record at pos to dst, from memory or from disk. ErrMoved means
// that the record was copied forward or removed, so the caller should look up its position again. A
// *CorruptionError means that the record is permanently unreadable.
func (l *Log) Read(pos uint64, size uint32, dst []byte) ([]byte, error) {
	if out, ok := l.tail.payload(pos, size, dst); ok {
		return out, nil
	}
	s, file, err := l.acquire(pos)
	if err != nil {
		return dst, err
	}
	defer l.files.release(s)
	at := len(dst)
	n := headerSizeGuess + int(size)
	for {
		dst = slices.Grow(dst[:at], n)[:at+n]
		got, err := readSome(file, dst[at:], int64(offsetOf(pos)))
		if err != nil {
			return dst[:at], fmt.Errorf("read %s: %w", segmentName(s.number), err)
		}
		b := dst[at : at+got]
		length, _, bad := parsePrefix(b)
		if bad == nil && int(length)+int(size) > n {
			n = int(length) + int(size)
			continue
		}
		payload, err := payloadOf(b, size)
		if errors.Is(err, errPayloadChecksum) {
			if _, err := l.readHole(file, pos, b); err != nil {
				return dst[:at], err
			}
			payload, err = payloadOf(b, size)
		}
		if err != nil {
			return dst[:at], l.corruptionError(s, pos, err)
		}
		return dst[:at+copy(dst[at:], payload)], nil
	}
}

// acquire returns the segment that contains pos, and its file. The caller must release it.
func (l *Log) acquire(pos uint64) (*segment, File, error) {
	l.mu.Lock()
	s := l.segs.at(segmentOf(pos))
	l.mu.Unlock()
	if s == nil {
		return nil, nil, ErrMoved
	}
	file, err := l.files.acquire(s)
	return s, file, err
}

func (l *Log) corruptionError(s *segment, pos uint64, err error) error {
	return &CorruptionError{File: segmentName(s.number), Offset: int64(offsetOf(pos)), Reason: err.Error()}
}

var (
	errNoStore         = errors.New("no record of the expected size at this offset")
	errPayloadChecksum = errors.New("payload checksum mismatch")
)

// payloadOf verifies the record at the start of b and returns its payload.
func payloadOf(b []byte, size uint32) ([]byte, error) {
	length, kind, err := parsePrefix(b)
	if err != nil {
		return nil, err
	}
	if kind != kindStore || length < storePrefixSize || uint64(length)+uint64(size) > uint64(len(b)) ||
		binary.LittleEndian.Uint32(b[prefixSize:]) != size {
		return nil, errNoStore
	}
	if checksum(b[4:length]) != binary.LittleEndian.Uint32(b) {
		return nil, errHeaderChecksum
	}
	payload := b[length:][:size]
	if checksum(payload) != binary.LittleEndian.Uint32(b[prefixSize+4:]) {
		return nil, errPayloadChecksum
	}
	return payload, nil
}

// readSome is like ReadAt, but a short read at the end of the file is not an error.
func readSome(f File, b []byte, off int64) (int, error) {
	n, err := f.ReadAt(b, off)
	if err == io.EOF {
		err = nil
	}
	return n, err
}

// ReadBatch reads several records and calls visit with each payload, in order. A payload is valid
// only during the call. Neighbouring records are read together, up to 256 KiB per read, so
// positions should be ascending. dst is a scratch buffer and may be nil. Errors are those of Read,
// and refer to the record after the last one visited.
func (l *Log) ReadBatch(pos []uint64, size []uint32, dst []byte, visit func(i int, payload []byte)) error {
	for i := 0; i < len(pos); {
		if out, ok := l.tail.payload(pos[i], size[i], dst[:0]); ok {
			dst = out
			visit(i, out)
			i++
			continue
		}
		n, buf, err := l.readRun(pos[i:], size[i:], dst, func(k int, p []byte) { visit(i+k, p) })
		dst = buf
		if err != nil {
			return err
		}
		i += n
	}
	return nil
}

// readRun reads the first record and its close neighbours with one call. It returns the number of
// records visited, and the buffer for reuse.
func (l *Log) readRun(pos []uint64, size []uint32, dst []byte, visit func(k int, payload []byte)) (int, []byte, error) {
	n, numBytes := adjacentRun(pos, size)
	if n == 1 {
		return l.readOne(pos[0], size[0], dst, visit)
	}
	s, file, err := l.acquire(pos[0])
	if err != nil {
		return 0, dst, err
	}
	defer l.files.release(s)
	dst = slices.Grow(dst[:0], numBytes)[:numBytes]
	got, err := readSome(file, dst, int64(offsetOf(pos[0])))
	if err != nil {
		return 0, dst, fmt.Errorf("read %s: %w", segmentName(s.number), err)
	}
	for k := range n {
		at := min(pos[k]-pos[0], uint64(got))
		payload, err := payloadOf(dst[at:got], size[k])
		switch {
		case err != nil && k == 0:
			return l.readOne(pos[0], size[0], dst, visit)
		case err != nil: // the header may just be longer than headerSizeGuess
			return k, dst, nil
		}
		visit(k, payload)
	}
	return n, dst, nil
}

// readOne is readRun for a single record.
func (l *Log) readOne(pos uint64, size uint32, dst []byte, visit func(k int, payload []byte)) (int, []byte, error) {
	out, err := l.Read(pos, size, dst[:0])
	if err == nil {
		visit(0, out)
	}
	return 1, out, err
}

// adjacentRun returns how many of the first records are close enough for a single read, and the
// size of that read in bytes.
func adjacentRun(pos []uint64, size []uint32) (n, numBytes int) {
	end := pos[0] + headerSizeGuess + uint64(size[0])
	for n = 1; n < len(pos); n++ {
		p := pos[n]
		last := p + headerSizeGuess + uint64(size[n])
		if p <= pos[n-1] || p > end+maxReadGap || segmentOf(p) != segmentOf(pos[0]) || last-pos[0] > maxReadSize {
			break
		}
		end = max(end, last)
	}
	return n, int(end - pos[0])
}
