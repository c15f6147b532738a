package records

import (
	"encoding/binary"
	"iter"
	"math"
)

// Record is one record of a batch. A nil slice is null, which differs from an empty one.
type Record struct {
	OffsetDelta int   // the position in the batch
	Timestamp   int64 // in Unix milliseconds, or NoTimestamp
	Key, Value  []byte
	HeaderCount int
	HeaderData  []byte // the headers, as AppendHeader encodes them
}

// Headers iterates over the names and values of the headers. Names can repeat.
func (r *Record) Headers() iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for data, at := r.HeaderData, 0; at < len(data); {
			var name, value []byte
			name, at = bytesAt(data, at)
			if value, at = bytesAt(data, at); at > len(data) || !yield(name, value) {
				return
			}
		}
	}
}

func (r *Record) hasValidHeaders() bool {
	data, at := r.HeaderData, 0
	for range r.HeaderCount {
		var name []byte
		if name, at = bytesAt(data, at); name == nil {
			return false
		}
		_, at = bytesAt(data, at)
	}
	return at == len(data)
}

// cursor reads the uncompressed records of a batch.
type cursor struct {
	data []byte
	at   int
	// If the batch has the timestamp type LogAppendTime, clients report its maximum timestamp for
	// every record.
	baseTimestamp int64
	isAppendTime  bool
}

func (b Batch) cursor(data []byte) cursor {
	if b.attributes()&appendTimeBit != 0 {
		return cursor{data: data, baseTimestamp: b.MaxTimestamp(), isAppendTime: true}
	}
	return cursor{data: data, baseTimestamp: b.int64(baseTimestampAt)}
}

// next reads a record, but does not look at its headers. It returns false if the record is malformed.
func (c *cursor) next(r *Record) bool {
	data, end := bytesAt(c.data, c.at)
	if len(data) == 0 {
		return false
	}
	timestampDelta, at := varlongAt(data, 1)
	r.OffsetDelta, at = varintAt(data, at)
	r.Key, at = bytesAt(data, at)
	r.Value, at = bytesAt(data, at)
	if r.HeaderCount, at = varintAt(data, at); at > len(data) || r.HeaderCount < 0 {
		return false
	}
	if c.isAppendTime {
		timestampDelta = 0
	}
	r.Timestamp, r.HeaderData, c.at = c.baseTimestamp+timestampDelta, data[at:], end
	return true
}

// skipSmall is a faster check for the usual records, whose varints have at most two bytes. It moves
// past those that are valid, from the one with the given offset delta up to limit, adds them to the
// maxima in info, and returns the offset delta of the next record. It leaves every other record to
// next, which decides whether it is malformed.
func (c *cursor) skipSmall(delta, limit int, info *Info) int {
	if c.isAppendTime {
		return delta
	}
	data, next, first, latest, largest := c.data, c.at, delta, math.MinInt, 0
	keys := 0 // negative if a key is null
	for ; delta < limit; delta++ {
		size, at := smallAt(data, next)
		end := at + size
		timestamp, at := smallAt(data, at+1)
		offset, at := smallAt(data, at)
		if offset != delta {
			break
		}
		key, at := smallAt(data, at)
		if key > 0 {
			at += key
		}
		value, at := smallAt(data, at)
		if at += max(value, 0); key < -1 || value < -1 || uint(at) >= uint(len(data)) {
			break
		}
		if data[at] == 0 { // no headers
			at++
		} else {
			at = skipSmallHeaders(data, at)
		}
		if at != end || at > len(data) {
			break
		}
		next, latest, largest, keys = end, max(latest, timestamp), max(largest, value), keys|key
	}
	if c.at = next; delta > first {
		info.MaxTimestamp = max(info.MaxTimestamp, c.baseTimestamp+int64(latest))
		info.MaxValueSize = max(info.MaxValueSize, largest)
		info.HasNullKey = info.HasNullKey || keys < 0
	}
	return delta
}

// skipSmallHeaders returns the position after the headers whose count is at the position at. It fails as
// smallAt does.
func skipSmallHeaders(data []byte, at int) int {
	headers, at := smallAt(data, at)
	signs := headers // negative if a size or the count is invalid
	for ; headers > 0 && at < len(data); headers-- {
		var name, n int
		name, at = smallAt(data, at)
		n, at = smallAt(data, at+max(name, 0))
		at, signs = at+max(n, 0), signs|name|(n+1)
	}
	if signs < 0 || headers != 0 {
		return len(data) + 1
	}
	return at
}

// The following functions read a field at a position, and return the position after it. After a
// malformed field they return a position beyond len(data), and they do so again when they are called
// with it, so that the caller needs one check only.

// smallAt also fails for a varint of more than two bytes.
func smallAt(data []byte, at int) (int, int) {
	if uint(at) < uint(len(data)) {
		u := int(data[at])
		if at++; u < 0x80 {
			return u>>1 ^ -(u & 1), at
		}
		if uint(at) < uint(len(data)) && data[at] < 0x80 {
			return (u&0x7f>>1 | int(data[at])<<6) ^ -(u & 1), at + 1
		}
	}
	return 0, len(data) + 1
}

func varlongAt(data []byte, at int) (int64, int) {
	if at < len(data) {
		if v, n := binary.Varint(data[at:]); n > 0 {
			return v, at + n
		}
	}
	return 0, len(data) + 1
}

func varintAt(data []byte, at int) (int, int) {
	var u uint32
	for shift := uint(0); uint(at) < uint(len(data)); shift += 7 {
		c := data[at]
		if shift == 28 && c > 0x0f {
			break
		}
		if at, u = at+1, u|uint32(c&0x7f)<<(shift&31); c < 0x80 {
			return int(int32(u>>1) ^ -int32(u&1)), at
		}
	}
	return 0, len(data) + 1
}

func bytesAt(data []byte, at int) ([]byte, int) {
	n, at := varintAt(data, at)
	switch {
	case n == -1:
		return nil, at
	case n < 0 || n > len(data)-at:
		return nil, len(data) + 1
	}
	return data[at : at+n : at+n], at + n
}
