package broker

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
)

// DelayOf returns a message's x-delay in milliseconds, or 0 if it has none. The header may be of any numeric type, or
// the text of a number. Any other value counts as the longest delay, so that no message is early.
func DelayOf(headers []byte) int64 {
	ms, _ := readDelay(headers)
	return ms
}

// readDelay is DelayOf, and also returns the header's value.
func readDelay(headers []byte) (ms int64, v any) {
	// The error is ignored, because the headers before a corrupt one still apply.
	_ = message.ScanTable(headers, func(name []byte, typ byte, value []byte) bool {
		if string(name) != delayHeader {
			return true
		}
		v = decodeField(typ, value)
		return false
	})
	return truncateDelay(v), v
}

func truncateDelay(v any) int64 {
	switch v := v.(type) {
	case nil:
		return 0
	case float32:
		return clampToInt64(float64(v))
	case float64:
		return clampToInt64(v)
	case message.Decimal:
		return clampToInt64(float64(v.Value) / math.Pow10(int(v.Scale)))
	case []byte:
		return truncateDelay(string(v))
	case string:
		if f, err := strconv.ParseFloat(cmp.Or(strings.TrimSpace(v), "0"), 64); err == nil {
			return clampToInt64(f)
		}
	}
	if n, ok := message.Int(v); ok {
		return n
	}
	return math.MaxInt64
}

// clampToInt64 converts f to an int64, clamping values that are out of range. NaN is the highest.
func clampToInt64(f float64) int64 {
	switch {
	case math.IsNaN(f) || f >= math.MaxInt64:
		return math.MaxInt64
	case f <= math.MinInt64:
		return math.MinInt64
	}
	return int64(f)
}

// negateDelay returns the properties with which a delayed message is delivered. As with RabbitMQ's
// plugin, x-delay is negated, so that republishing the message does not delay it again.
func negateDelay(props []byte, ms int64) []byte {
	return editProperties(props, func(p *message.Properties) {
		for i := range p.Headers {
			if p.Headers[i].Name != delayHeader {
				continue
			}
			p.Headers[i].Value = -ms
			if ms <= math.MaxInt32 {
				p.Headers[i].Value = int32(-ms)
			}
		}
	})
}

// delayPrefix is stored before the properties of a delayed message.
type delayPrefix struct {
	due       int64    // in Unix milliseconds
	extraKeys []string // routing keys of CC and BCC; the BCC header itself is removed
}

// append appends the prefix and the message's properties to dst.
func (p *delayPrefix) append(dst, props []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.due))
	return append(appendKeys(dst, p.extraKeys), props...)
}

var errCorruptDelayPrefix = errors.New("the due time or routing keys of a delayed message are corrupt")

// parseDelayPrefix parses what append wrote.
func parseDelayPrefix(b []byte) (t delayPrefix, props []byte, err error) {
	if len(b) < 9 {
		return t, nil, errCorruptDelayPrefix
	}
	t.due = int64(binary.BigEndian.Uint64(b))
	keys, props, ok := parseKeys(b[8:])
	if !ok {
		return t, nil, errCorruptDelayPrefix
	}
	t.extraKeys = keys
	return t, props, nil
}
