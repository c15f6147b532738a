package selector

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/units"
)

// minSeconds is September 2001 in Unix seconds. From there to units.MinTime, a number is a time in seconds: as
// milliseconds it would be before March 1973.
const minSeconds = 1e9

func isSeconds(n float64) bool { return n >= minSeconds && n < units.MinTime }

// UnixMillis returns a Unix time in seconds or milliseconds as milliseconds, rounded up. It returns false for NaN, and
// beyond the year 9999.
func UnixMillis(n float64) (ms int64, ok bool) {
	if isSeconds(n) {
		n *= 1000
	}
	if !(n <= units.MaxTime) {
		return 0, false
	}
	return int64(math.Ceil(max(n, 0))), true
}

// DueTime returns the time in a message's header in Unix milliseconds, rounded up. The header may be an AMQP timestamp,
// a Unix time in seconds or milliseconds (also as text), or ISO 8601 text. DueTime returns 0 and true if the header is
// absent, null or empty, and false if it is not a time.
func DueTime(props []byte, name string) (ms int64, ok bool) {
	typ, value := header(props, name)
	if n, isNumber := number(typ, value); isNumber {
		return UnixMillis(n)
	}
	switch typ {
	case 0, 'V':
		return 0, true
	case 'T':
		seconds := binary.BigEndian.Uint64(value)
		return int64(seconds) * 1000, seconds <= units.MaxTime/1000
	case 'S', 'x':
		return units.ScanTime(bytes.TrimSpace(text(typ, value)))
	}
	return 0, false
}

// number decodes an integer, a double, or the text of either. A float is too coarse for a time.
func number(typ byte, value []byte) (n float64, ok bool) {
	if typ == 'd' {
		return math.Float64frombits(binary.BigEndian.Uint64(value)), true
	}
	if i, ok := integer(typ, value); ok {
		return float64(i), true
	}
	digits := bytes.TrimSpace(text(typ, value))
	if len(digits) == 0 || digits[0]-'0' > 9 || bytes.IndexByte(digits, '-') >= 0 { // a date would cost an error
		return 0, false
	}
	n, err := strconv.ParseFloat(string(digits), 64)
	return n, err == nil
}

// WithDueTime returns the properties and the envelope of a message with another time in the header name: at, or now if
// that is later. Both are in Unix milliseconds. The header keeps its type and unit, and is text if it held no
// time.
func WithDueTime(props, native []byte, name string, at, now int64) (newProps, newNative []byte) {
	typ, old := header(props, name)
	at = max(at, now)
	seconds := at / 1000
	if at > now { // never early
		seconds = (at + 999) / 1000
	}
	was, isNumber := number(typ, old)
	whole, exact := at, float64(at)
	if isSeconds(was) { // consumers read the header too
		whole, exact = seconds, exact/1000
	}
	var value []byte
	switch be := binary.BigEndian; {
	case typ == 'T':
		value = be.AppendUint64([]byte{typ}, uint64(seconds))
	case typ == 'd':
		value = be.AppendUint64([]byte{typ}, math.Float64bits(exact))
	case typ == 'l' || typ == 'L':
		value = be.AppendUint64([]byte{typ}, uint64(whole))
	case isNumber && typ != 'S' && typ != 'x': // the time may not fit into a smaller integer
		value = be.AppendUint64([]byte{'l'}, uint64(whole))
	default:
		formatted := strconv.FormatInt(whole, 10)
		if !isNumber {
			formatted = formatLike(text(typ, old), at)
		}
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
	case bytes.ContainsAny(clock, "+-"):
	case bytes.ContainsAny(clock, "Zz"):
		zone = "Z"
	default:
		zone = ""
	}
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.000") + zone
}
