package selector

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/message/convert"
)

// maxMillis is the end of the year 9999 in Unix milliseconds.
const maxMillis = 253402300799999

// DueTime returns the time in a message's header in Unix milliseconds, rounded up. The header may
// be an AMQP timestamp, a number of milliseconds (also as text), or ISO 8601 text. DueTime returns
// 0 and true if the header is absent, null or empty, and false if it is not a time.
func DueTime(props []byte, name string) (ms int64, ok bool) {
	switch typ, value := header(props, name); typ {
	case 0, 'V':
		return 0, true
	case 'T':
		seconds := binary.BigEndian.Uint64(value)
		return int64(seconds) * 1000, seconds <= maxMillis/1000
	case 'd':
		f := math.Ceil(math.Float64frombits(binary.BigEndian.Uint64(value)))
		return int64(f), f >= 0 && f <= maxMillis
	case 'S', 'x':
		return ParseTime(text(typ, value))
	default:
		return integer(typ, value)
	}
}

// WithDueTime returns the properties and the envelope of a message with another time in the header name: at, or now if
// that is later. Both are in Unix milliseconds. The header keeps its type, and is text if it held no time.
func WithDueTime(props, native []byte, name string, at, now int64) (newProps, newNative []byte) {
	typ, old := header(props, name)
	at = max(at, now)
	var value []byte
	switch be := binary.BigEndian; typ {
	case 'T':
		if at > now { // never early
			at += 999
		}
		value = be.AppendUint64([]byte{typ}, uint64(at/1000))
	case 'd':
		value = be.AppendUint64([]byte{typ}, math.Float64bits(float64(at)))
	case 'l', 'L':
		value = be.AppendUint64([]byte{typ}, uint64(at))
	default:
		formatted := formatLike(text(typ, old), at)
		if typ != 'x' {
			typ = 'S'
		}
		value = append(be.AppendUint32([]byte{typ}, uint32(len(formatted))), formatted...)
	}
	return convert.ReplaceHeader(props, native, name, value)
}

// formatLike formats a time in UTC, and marks the zone as old does, because many parsers accept only one of the ways.
func formatLike(old []byte, ms int64) string {
	zone, clock := "+00:00", old[min(len(old), len(time.DateOnly)):]
	switch {
	case len(old) == 0:
	case !bytes.Contains(old, []byte("-")):
		return strconv.FormatInt(ms, 10)
	case bytes.ContainsAny(clock, "+-"):
	case bytes.ContainsAny(clock, "Zz"):
		zone = "Z"
	default:
		zone = ""
	}
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000") + zone
}

// timeScanner reads the fields of a time from text. It records a mismatch in failed.
type timeScanner struct {
	rest   []byte
	failed bool
}

// skip consumes the next byte if it is one of chars.
func (s *timeScanner) skip(chars string) bool {
	for i := 0; len(s.rest) > 0 && i < len(chars); i++ {
		if s.rest[0] == chars[i] {
			s.rest = s.rest[1:]
			return true
		}
	}
	return false
}

func (s *timeScanner) atDigit() bool { return len(s.rest) > 0 && s.rest[0]-'0' < 10 }

// field consumes a number of n digits in the range [low, high], and then the separator if it follows.
func (s *timeScanner) field(n, low, high int, separator string) (v int) {
	for ; n > 0 && s.atDigit(); n-- {
		v, s.rest = v*10+int(s.rest[0]-'0'), s.rest[1:]
	}
	s.failed = s.failed || n > 0 || v < low || v > high
	s.skip(separator)
	return v
}

// millis consumes the digits of a fraction of a second, and returns it in milliseconds, rounded up.
func (s *timeScanner) millis() (ms int) {
	s.failed = s.failed || !s.atDigit()
	roundUp := 0
	for scale := 100; s.atDigit(); scale /= 10 {
		digit := s.field(1, 0, 9, "")
		if ms += digit * scale; scale == 0 && digit > 0 {
			roundUp = 1
		}
	}
	return ms + roundUp
}

// offset consumes the rest of the text and returns the UTC offset in seconds. Java appends a zone
// name in brackets to the offset, and Go's Time.String appends one after a space.
func (s *timeScanner) offset() (seconds int) {
	s.skip(" ")
	sign := 1
	switch {
	case len(s.rest) == 0:
		return 0
	case s.skip("Zz"):
	case s.skip("-"):
		sign = -1
		fallthrough
	case s.skip("+"):
		seconds = s.field(2, 0, 23, ":") * 3600
		if s.atDigit() {
			seconds += s.field(2, 0, 59, "") * 60
		}
	default:
		s.failed = true
	}
	s.failed = s.failed || len(s.rest) > 0 && !s.skip("[ ")
	return sign * seconds
}

// ParseTime parses decimal milliseconds, or a date with an optional time and offset. Package time
// would need one attempt for each of the many layouts that clients write.
func ParseTime(b []byte) (ms int64, ok bool) {
	s := timeScanner{rest: b}
	if len(b) < 5 || b[4] != '-' {
		for s.atDigit() && ms <= maxMillis {
			ms = ms*10 + int64(s.field(1, 0, 9, ""))
		}
		return ms, len(s.rest) == 0
	}
	year, month, day := s.field(4, 0, 9999, "-"), s.field(2, 1, 12, "-"), s.field(2, 1, 31, "")
	date := time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC)
	seconds, fraction := 0, 0
	if s.skip("Tt ") {
		seconds = s.field(2, 0, 23, ":") * 3600
		seconds += s.field(2, 0, 59, "") * 60
		if s.skip(":") {
			seconds += s.field(2, 0, 60, "")
		}
		if s.skip(".,") {
			fraction = s.millis()
		}
	}
	seconds -= s.offset()
	// time.Date turns February 30 into a day of March.
	return date.UnixMilli() + int64(seconds)*1000 + int64(fraction), !s.failed && date.Day() == day
}
