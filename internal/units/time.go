package units

import (
	"errors"
	"strings"
	"time"
)

// The range of times, in Unix milliseconds.
const (
	// MinTime is in March 1973. A smaller number is probably in seconds, and would stand for "before everything".
	MinTime = 100_000_000_000
	// MaxTime is the end of the year 9999. A larger number is probably in microseconds.
	MaxTime = 253402300799999
)

// TimeSyntax lists the forms of a time for errors and help.
const TimeSyntax = "a time such as 2030-05-01T08:00:00Z or 2030-05-01, Unix milliseconds, now, or a duration such as 1h"

var (
	errTime      = errors.New("must be " + TimeSyntax)
	errTimeRange = errors.New("must be between March 1973 and the year 9999, such as 2030-05-01T08:00:00Z; " +
		"a number counts milliseconds since 1970, not seconds or microseconds")
)

// ParsePastTime returns a time in Unix milliseconds. A duration counts back from now. The result is in the range of
// MinTime and MaxTime, or 0.
func ParsePastTime(text string, now time.Time) (int64, error) { return parseTime(text, now, "-") }

// ParseFutureTime is ParsePastTime for the places where a duration counts forward.
func ParseFutureTime(text string, now time.Time) (int64, error) { return parseTime(text, now, "+") }

func parseTime(text string, now time.Time, sign string) (int64, error) {
	if text == "now" {
		return now.UnixMilli(), nil
	}
	ms, ok := ScanTime([]byte(text))
	if !IsNumber(text) && (!ok || text == "") {
		d, err := Milliseconds.parseDuration(strings.TrimPrefix(text, sign))
		if err == errDuration {
			return 0, errTime
		} else if err != nil {
			return 0, err
		}
		if d = min(d, MaxTime); sign == "-" {
			d = -d
		}
		ms = now.UnixMilli() + d
	}
	if ms != 0 && ms < MinTime || ms > MaxTime {
		return 0, errTimeRange
	}
	return ms, nil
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
	case string(s.rest) == "UTC": // as Ruby writes it
		return 0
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
	s.failed = s.failed || s.atDigit() || s.skip(":") // the minutes of "+05: 30" are no zone name
	return sign * seconds
}

// ScanTime parses decimal milliseconds, or a date with an optional time and offset, without allocating or checking the
// range. Package time would need one attempt for each of the many layouts that clients write.
func ScanTime(b []byte) (ms int64, ok bool) {
	s := timeScanner{rest: b}
	if len(b) < 5 || b[4] != '-' {
		for s.atDigit() && ms <= MaxTime {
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
