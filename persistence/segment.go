package persistence

import (
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
)

const (
	logDir        = "log"
	segHeaderSize = 4096 // a whole page, so that no later write can tear the header
	trailerSize   = 56

	headerMagic  = "LvrtSegm"
	trailerMagic = "LvrtFoot"
	segVersion   = 1

	minSegmentSize = 1 << 20       // size of the first segment
	maxSegmentSize = 1<<32 - 1<<16 // an offset must fit in the low half of a position
)

// position returns the address of a byte in the log: the segment number in the high 32 bits and the
// offset in the low 32 bits.
func position(number uint64, off uint32) uint64 { return number<<32 | uint64(off) }

func segmentOf(pos uint64) uint64 { return pos >> 32 }

func offsetOf(pos uint64) uint32 { return uint32(pos) }

func segmentName(number uint64) string { return fmt.Sprintf("%s/%016x.seg", logDir, number) }

func spareName(number uint64) string { return fmt.Sprintf("%s/spare-%016x.seg", logDir, number) }

// parseName parses the name of a segment or spare file in the log directory.
func parseName(name string) (number uint64, spare, ok bool) {
	base, found := strings.CutSuffix(name, ".seg")
	base, spare = strings.CutPrefix(base, "spare-")
	if !found || len(base) != 16 {
		return 0, false, false
	}
	number, err := strconv.ParseUint(base, 16, 64)
	return number, spare, err == nil
}

// segment is one file of the log. Log.mu guards all fields except file (see segmentFile), hasSuccessor
// and allocated. Once the segment is sealed, only unreadable and live change.
type segment struct {
	number      uint64
	salt        uint64 // random; distinguishes this segment's batches from stale ones in a recycled file
	size        int64  // planned size of the file
	end         uint32 // end of the last batch; set when the log rolls
	minSize     int64  // smallest file size that fits the contents; set with end
	footerSize  uint32 // size of the footer and trailer, once sealed
	sealed      bool   // the footer is written and the segment is immutable
	unreadable  bool   // the cleaner could not read the segment
	rolledEarly bool   // ended before it was full; see Log.rollEarlyLocked
	shrinking   bool   // Log.ensureFile is truncating the file, so allocated is too high

	hasSuccessor bool // the header has that bound; after recovery, only the cleaner uses it

	// Counters for the cleaner, in bytes. See liveBytes.
	used          int64 // size of all store records, including headers
	weight        int64 // sum of refWeight over all their refs
	live          int64 // sum of refWeight over the live refs
	largestAppend int64 // after recovery, the largest record instead

	file      segmentFile
	allocated atomic.Int64 // file size while the segment is unsealed; 0 means no file yet
}

// refWeight is what one ref of a record contributes to segment.weight and segment.live. Only the
// payload size is known when a ref is released, so the header counts as a fixed number of bytes.
func refWeight(size uint32) int64 { return int64(size) + 32 }

// liveBytes estimates the size of the live records as used * live / weight. The estimate is exact
// if every record has one ref. For a record with several refs it is off until the record is copied
// forward, because the copy keeps only the live refs.
func (s *segment) liveBytes() int64 {
	if s.live <= 0 || s.weight <= 0 {
		return 0
	}
	return int64(float64(s.used) * (float64(s.live) / float64(s.weight)))
}

// enlarge raises the planned file size to at least size bytes, rounded up to whole pages.
func (s *segment) enlarge(size int64) {
	s.size = max(s.size, roundUpToPage(size))
}

func roundUpToPage(size int64) int64 {
	return (size + segHeaderSize - 1) / segHeaderSize * segHeaderSize
}

// segmentTable holds the segments of the log, which have consecutive numbers. Log.mu guards it.
type segmentTable struct {
	first uint64 // number of the oldest segment
	all   []*segment
}

// at returns the segment with that number, or nil if it is not in the log.
func (t *segmentTable) at(number uint64) *segment {
	if i := number - t.first; i < uint64(len(t.all)) {
		return t.all[i]
	}
	return nil
}

// active returns the newest segment. Appends go to it.
func (t *segmentTable) active() *segment { return t.all[len(t.all)-1] }

func (t *segmentTable) push(s *segment) {
	if len(t.all) == 0 {
		t.first = s.number
	}
	t.all = append(t.all, s)
}

// pop removes the newest segment and returns it.
func (t *segmentTable) pop() *segment {
	s := t.active()
	t.all = t.all[:len(t.all)-1]
	return s
}

// dropOldest removes the oldest segment.
func (t *segmentTable) dropOldest() {
	t.all[0] = nil
	t.all = t.all[1:]
	t.first++
}

// sizeTotals holds totals over all segments, in bytes.
type sizeTotals struct {
	sealed      int64 // space used in sealed segments, including headers and footers
	live        int64 // live records
	garbage     int64 // dead records
	gaps        int64 // unused space in segments that were rolled early
	files       int64 // planned file sizes
	liveFraming int64 // live records' share of the headers and footers of sealed segments
}

func (t *segmentTable) sizes() (n sizeTotals) {
	for _, s := range t.all {
		live := s.liveBytes()
		n.live += live
		n.garbage += s.used - live
		n.files += s.size
		if s.sealed {
			n.sealed += int64(s.end) + int64(s.footerSize)
			n.liveFraming += (segHeaderSize + int64(s.footerSize)) * live / max(s.used, 1)
		}
		if s.sealed && s.rolledEarly {
			n.gaps += s.size - int64(s.end) - int64(s.footerSize)
		}
	}
	return n
}

func newSegmentHeader(number, salt, oldest uint64) []byte {
	b := make([]byte, segHeaderSize)
	le := binary.LittleEndian
	copy(b, headerMagic)
	le.PutUint32(b[8:], segVersion)
	le.PutUint64(b[16:], number)
	le.PutUint64(b[24:], salt)
	le.PutUint32(b[32:], checksum(b[:32]))
	copy(b[oldestOffset:], appendBound(nil, oldest))
	return b
}

// parseSegmentHeader returns the salt from the header of the segment with that number. If the
// header is invalid, reason describes the problem.
func parseSegmentHeader(b []byte, number uint64) (salt uint64, reason string) {
	le := binary.LittleEndian
	switch {
	case len(b) < segHeaderSize:
		return 0, "segment header is truncated"
	case string(b[:8]) != headerMagic || le.Uint32(b[32:]) != checksum(b[:32]):
		return 0, "segment header is corrupt"
	case le.Uint32(b[8:]) != segVersion:
		return 0, fmt.Sprintf("unsupported segment version %d", le.Uint32(b[8:]))
	case le.Uint64(b[16:]) != number:
		return 0, fmt.Sprintf("segment header has the wrong segment number %d", le.Uint64(b[16:]))
	}
	return le.Uint64(b[24:]), ""
}

// trailer is the fixed-size end of a sealed segment's file. The footer directly precedes it.
type trailer struct {
	number, salt uint64
	prev         uint64 // end of the last batch before this segment
	length, sum  uint32 // size and CRC of the footer
	count        uint32 // entries in the footer
	end          uint32 // end of the last batch
	flags        uint32
}

// trailerSalvaged flags a segment in which salvage accepted a loss of data. Recovery does not check
// the chain of batches into or out of such a segment.
const trailerSalvaged = 1

// seal appends the trailer to the footer that it describes.
func (t *trailer) seal(footer []byte) []byte {
	t.length, t.sum = uint32(len(footer)), checksum(footer)
	le := binary.LittleEndian
	at := len(footer)
	dst := append(footer, trailerMagic...)
	for _, v := range [...]uint64{t.number, t.salt, t.prev} {
		dst = le.AppendUint64(dst, v)
	}
	for _, v := range [...]uint32{t.length, t.sum, t.count, t.end, t.flags} {
		dst = le.AppendUint32(dst, v)
	}
	return le.AppendUint32(dst, checksum(dst[at:]))
}

func (t *trailer) parse(b []byte) bool {
	le := binary.LittleEndian
	if len(b) != trailerSize || string(b[:8]) != trailerMagic || le.Uint32(b[52:]) != checksum(b[:52]) {
		return false
	}
	*t = trailer{
		number: le.Uint64(b[8:]), salt: le.Uint64(b[16:]), prev: le.Uint64(b[24:]),
		length: le.Uint32(b[32:]), sum: le.Uint32(b[36:]), count: le.Uint32(b[40:]),
		end: le.Uint32(b[44:]), flags: le.Uint32(b[48:]),
	}
	return true
}
