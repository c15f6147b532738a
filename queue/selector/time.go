package selector

import (
	"bytes"
	"encoding/binary"
	"math"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/message/convert"
)

// DueTime returns the time in a message's header in Unix milliseconds, rounded up. The header may
// be an AMQP timestamp, a number of milliseconds (also as text), or ISO 8601 text. DueTime returns
// 0 and true if the header is absent, null or empty, and false if it is not a time.
func DueTime(props []byte, name string) (ms int64, ok bool) {
	switch typ, value := header(props, name); typ {
	case 0, 'V':
		return 0, true
	case 'T':
		seconds := binary.BigEndian.Uint64(value)
		return int64(seconds) * 1000, seconds <= units.MaxTime/1000
	case 'd':
		f := math.Ceil(math.Float64frombits(binary.BigEndian.Uint64(value)))
		return int64(f), f >= 0 && f <= units.MaxTime
	case 'S', 'x':
		return units.ScanTime(text(typ, value))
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
