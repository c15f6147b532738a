package group

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/stream"
)

// The first byte of a key is the kind of the record. docs/internals/storage-format.md describes the records. A
// later release may add kinds, and fields at the end of a record; this one ignores both.
const (
	kindGroup  = 'g'
	kindOffset = 'o'
	kindStaged = 's'
)

// groupRecord is what a group stores besides its offsets.
type groupRecord struct {
	generation int32
	// members is the size of the generation. It is 0 for an empty group, and idleSince is then when the
	// last member left.
	members      int
	idleSince    time.Time
	protocolType string
}

func groupKey(group string) string { return string(kindGroup) + group }

func offsetKey(group string, streamID uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte{kindOffset}, streamID)) + group
}

func (r *groupRecord) value(group string) stream.Value {
	b := binary.AppendVarint(nil, int64(r.generation))
	b = binary.AppendVarint(b, int64(r.members))
	b = binary.AppendVarint(b, r.idleSince.UnixMilli())
	return stream.Value{Key: groupKey(group), Data: appendString(b, r.protocolType)}
}

func (o *Offset) value(group string) stream.Value {
	b := binary.AppendVarint(nil, o.Offset)
	b = binary.AppendVarint(b, o.Time.UnixMilli())
	b = binary.AppendVarint(b, int64(o.Partition))
	return stream.Value{Key: offsetKey(group, o.Stream), Data: appendString(appendString(b, o.Topic), o.Metadata)}
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendVarint(b, int64(len(s))), s...)
}

// recordReader reads the fields of a record. After a field is cut short, it returns zero values.
type recordReader struct {
	rest      []byte
	truncated bool
}

func (r *recordReader) int() int64 {
	n, size := binary.Varint(r.rest)
	if size <= 0 {
		r.rest, r.truncated = nil, true
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *recordReader) string() string {
	n := r.int()
	if n < 0 || n > int64(len(r.rest)) {
		r.rest, r.truncated = nil, true
		return ""
	}
	s := string(r.rest[:n])
	r.rest = r.rest[n:]
	return s
}

func (r *recordReader) offset(streamID string) Offset {
	return Offset{Stream: binary.BigEndian.Uint64([]byte(streamID)), Offset: r.int(), Time: time.UnixMilli(r.int()),
		Partition: int32(r.int()), Topic: r.string(), Metadata: r.string()}
}

// load adds a stored value to the coordinator's memory. mu must be held.
func (c *Coordinator) load(v stream.Value) error {
	r := recordReader{rest: v.Data}
	switch key := v.Key; {
	case len(key) > 1 && key[0] == kindGroup:
		record := groupRecord{generation: int32(r.int()), members: int(r.int()), idleSince: time.UnixMilli(r.int()),
			protocolType: r.string()}
		if !r.truncated {
			c.groupNamed(key[1:]).restore(record)
		}
	case len(key) > 9 && key[0] == kindOffset:
		if o := r.offset(key[1:9]); !r.truncated {
			c.groupNamed(key[9:]).setOffset(o)
		}
	case len(key) > 17 && key[0] == kindStaged:
		if o := r.offset(key[9:17]); !r.truncated {
			c.groupNamed(key[17:]).stage(int64(binary.BigEndian.Uint64([]byte(key[1:9]))), o)
		}
	}
	if r.truncated {
		return fmt.Errorf("the record %q is truncated", v.Key)
	}
	return nil
}
