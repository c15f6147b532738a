package txn

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/stream"
)

// The first byte of a key is the kind of the record; see docs/internals/storage-format.md. Values are loaded in the
// order of their keys, so an ID precedes its partitions. A later release may add kinds, and fields at the end of an
// ID's record.
const (
	kindGaveWay   = 'e'
	kindPage      = 'f'
	kindID        = 'i'
	kindPartition = 'p'
)

func idKey(id string) string { return string(kindID) + id }

func (t *transaction) key() string { return idKey(t.id) }

func (t *transaction) value() stream.Value {
	var data []byte
	for _, field := range [...]int64{t.producer.ID, int64(t.producer.Epoch), t.previous.ID, int64(t.previous.Epoch),
		int64(t.number), int64(t.phase), t.timeout.Milliseconds(), t.since.UnixMilli()} {
		data = binary.AppendVarint(data, field)
	}
	return stream.Value{Key: t.key(), Data: data}
}

func (t *transaction) partitionKey(id uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte{kindPartition}, id)) + t.id
}

func (t *transaction) partitionValue(p Partition) stream.Value {
	return stream.Value{Key: t.partitionKey(p.Stream),
		Data: append(binary.AppendVarint(nil, int64(p.Index)), p.Topic...)}
}

// load adds a stored value to the coordinator's memory.
func (c *Coordinator) load(v stream.Value) error {
	r, valid := codec.NewReader(v.Data), true
	next := r.Varint
	switch key := v.Key; {
	case key == string(kindGaveWay):
		c.gaveWay = next()
	case len(key) > 1 && key[0] == kindPage:
		pg, err := loadPage(key[1:], v.Data)
		if err != nil {
			return err
		}
		c.pages = append(c.pages, pg)
	case len(key) > 1 && key[0] == kindID:
		t := &transaction{id: key[1:], producer: Producer{next(), int16(next())},
			previous: Producer{next(), int16(next())},
			number:   uint64(next()), phase: Phase(next()), timeout: time.Duration(next()) * time.Millisecond,
			since: time.UnixMilli(next())}
		if valid = !r.Failed() && t.phase <= Aborted; valid {
			c.byID[t.id] = t
		}
	case len(key) > 9 && key[0] == kindPartition:
		t, p := c.byID[key[9:]], Partition{Stream: binary.BigEndian.Uint64([]byte(key[1:9])), Index: int32(next())}
		if p.Topic, valid = string(r.Rest()), !r.Failed() && t != nil; valid {
			c.addPartition(t, p)
		}
	}
	if !valid || r.Failed() {
		return fmt.Errorf("the record %q is incomplete", v.Key)
	}
	return nil
}
