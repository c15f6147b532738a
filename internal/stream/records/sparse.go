package records

import (
	"math"

	"github.com/leveretmq/leveret/internal/stream/entries"
)

// Keep returns a copy of b in buf that has only the records whose offset delta passes keep. The copy ends with its last
// record, because librdkafka's position would stop there. keep follows the rules for the visitor of Records.
func (b Batch) Keep(buf []byte, keep func(delta int) bool, z *entries.Compressor) (Batch, error) {
	out, count, latest := append(buf[:0], b[:HeaderSize]...), 0, int64(math.MinInt64)
	span := 0
	err := b.uncompressed(func(data []byte) error {
		var r Record
		for i, c := 0, b.cursor(data); i < b.Count(); i++ {
			from := c.at
			if !c.next(&r) {
				return corrupt("the fields of record %d do not match its size", i)
			}
			if keep(r.OffsetDelta) {
				out, count, latest = append(out, data[from:c.at]...), count+1, max(latest, r.Timestamp)
				span = r.OffsetDelta + 1
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	data, codec := z.Compress(b.Codec(), out[HeaderSize:])
	out = append(out[:HeaderSize], data...)
	out[attributesAt+1] = b.attributes()&^codecMask | byte(codec)
	Batch(out).finish(span, count, latest)
	return out, nil
}
