package group

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/stream"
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
type recordReader struct{ codec.Reader }

func (r *recordReader) string() string { return string(r.Take(uint64(r.Varint()))) }

func (r *recordReader) offset(streamID string) Offset {
	o := Offset{Stream: binary.BigEndian.Uint64([]byte(streamID)), Offset: r.Varint(), Time: time.UnixMilli(r.Varint()),
		Partition: int32(r.Varint()), Topic: r.string(), Metadata: r.string()}
	if r.More() {
		if since := r.Varint(); since > 0 {
			o.unreadSince = notAhead(time.UnixMilli(since))
		}
	}
	return o
}

// load adds a stored value to the coordinator's memory, or to membership. mu must be held.
func (c *Coordinator) load(v stream.Value, membership *loadedMembership) error {
	r := recordReader{codec.NewReader(v.Data)}
	switch key := v.Key; {
	case len(key) > 1 && key[0] == kindGroup:
		record := groupRecord{generation: int32(r.Varint()), members: int(r.Varint()),
			idleSince: time.UnixMilli(r.Varint()), protocolType: r.string()}
		if r.More() {
			record.state, record.protocol = State(r.string()), r.string()
			record.leader, record.replaced = uint64(r.Varint()), r.Varint() != 0
		}
		if !r.Failed() {
			membership.records[key[1:]] = record
		}
	case len(key) > memberKeyPrefix && key[0] == kindMember:
		membership.parts = append(membership.parts, v)
	case len(key) > 9 && key[0] == kindOffset:
		if o := r.offset(key[1:9]); !r.Failed() {
			c.groupNamed(key[9:]).setOffset(o)
		}
	case len(key) > 17 && key[0] == kindStaged:
		if o := r.offset(key[9:17]); !r.Failed() {
			c.groupNamed(key[17:]).stage(int64(binary.BigEndian.Uint64([]byte(key[1:9]))), o)
		}
	}
	if r.Failed() {
		return fmt.Errorf("the record %q is truncated", v.Key)
	}
	return nil
}
