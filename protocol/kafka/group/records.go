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
	kindMember = 'm'
	kindOffset = 'o'
	kindStaged = 's'
)

// groupRecord is what a group stores besides its members and offsets.
type groupRecord struct {
	generation int32
	// members is the size of the generation. It is 0 for an empty group, and idleSince is then when the
	// last member left.
	members      int
	idleSince    time.Time
	protocolType string

	// state is empty unless the members are stored. The record then ends here.
	state    State
	protocol string
	leader   uint64 // its member.order, or 0
	replaced bool
}

func groupKey(group string) string { return string(kindGroup) + group }

func offsetKey(group string, streamID uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte{kindOffset}, streamID)) + group
}

func (r *groupRecord) value(group string) stream.Value {
	b := binary.AppendVarint(nil, int64(r.generation))
	b = binary.AppendVarint(b, int64(r.members))
	b = binary.AppendVarint(b, r.idleSince.UnixMilli())
	if b = appendString(b, r.protocolType); r.state != "" {
		b = binary.AppendVarint(appendString(appendString(b, r.state), r.protocol), int64(r.leader))
		var replaced int64
		if r.replaced {
			replaced = 1
		}
		b = binary.AppendVarint(b, replaced)
	}
	return stream.Value{Key: groupKey(group), Data: b}
}

func (o *Offset) value(group string) stream.Value {
	b := binary.AppendVarint(nil, o.Offset)
	b = binary.AppendVarint(b, o.Time.UnixMilli())
	b = binary.AppendVarint(b, int64(o.Partition))
	if b = appendString(appendString(b, o.Topic), o.Metadata); !o.unreadSince.IsZero() {
		b = binary.AppendVarint(b, o.unreadSince.UnixMilli())
	}
	return stream.Value{Key: offsetKey(group, o.Stream), Data: b}
}

func appendString[S ~string | []byte](b []byte, s S) []byte {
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
	o := Offset{Stream: binary.BigEndian.Uint64([]byte(streamID)), Offset: r.int(), Time: time.UnixMilli(r.int()),
		Partition: int32(r.int()), Topic: r.string(), Metadata: r.string()}
	if len(r.rest) > 0 {
		if since := r.int(); since > 0 {
			o.unreadSince = notAhead(time.UnixMilli(since))
		}
	}
	return o
}

// load adds a stored value to the coordinator's memory, or to membership. mu must be held.
func (c *Coordinator) load(v stream.Value, membership *loadedMembership) error {
	r := recordReader{rest: v.Data}
	switch key := v.Key; {
	case len(key) > 1 && key[0] == kindGroup:
		record := groupRecord{generation: int32(r.int()), members: int(r.int()), idleSince: time.UnixMilli(r.int()),
			protocolType: r.string()}
		if len(r.rest) > 0 {
			record.state, record.protocol = State(r.string()), r.string()
			record.leader, record.replaced = uint64(r.int()), r.int() != 0
		}
		if !r.truncated {
			membership.records[key[1:]] = record
		}
	case len(key) > memberKeyPrefix && key[0] == kindMember:
		membership.parts = append(membership.parts, v)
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
