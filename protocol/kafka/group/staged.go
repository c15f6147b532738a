package group

import (
	"encoding/binary"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
)

// The offsets of an open transaction are staged: they are stored, and become the group's offsets only if the
// transaction commits. Package txn decides that. A group with staged offsets neither expires, nor can it be deleted or
// reset.

// Staged describes the staged offsets of a group in one stream.
type Staged struct {
	Topic  string
	count  int       // of transactions
	latest time.Time // no staged offset has a later Time
}

// stagedKey identifies a staged offset among those of its producer.
type stagedKey struct {
	g      *group
	stream uint64
}

func (k stagedKey) encode(producer int64) string {
	be := binary.BigEndian
	return string(be.AppendUint64(be.AppendUint64([]byte{kindStaged}, uint64(producer)), k.stream)) + k.g.name
}

// writeTime returns the Time of a new offset. It orders the writes to a partition's offset whatever the clock does, so
// that a slow transaction cannot overwrite a later commit.
func (g *group) writeTime(streamID uint64, now time.Time) time.Time {
	return later(later(now, g.offsets[streamID].Time), g.unstable[streamID].latest.Add(time.Millisecond))
}

func later(x, y time.Time) time.Time {
	if x.UnixMilli() < y.UnixMilli() { // as stored, and without the monotonic clock
		return y
	}
	return x
}

// stage adds a staged offset to memory, and returns the value that stores it.
func (g *group) stage(producer int64, o Offset) stream.Value {
	c, key, s := g.c, stagedKey{g, o.Stream}, g.unstable[o.Stream]
	if c.staged[producer] == nil {
		c.staged[producer] = map[stagedKey]Offset{}
	}
	if old, ok := c.staged[producer][key]; ok {
		c.offsetBytes -= g.offsetCost(old)
	} else {
		s.count++
	}
	g.unstable[o.Stream] = Staged{o.Topic, s.count, later(s.latest, o.Time)}
	c.staged[producer][key] = o
	c.offsetBytes += g.offsetCost(o)
	return stream.Value{Key: key.encode(producer), Data: o.value(g.name).Data}
}

// Stage begins to store offsets in the open transaction of a producer. If id names a member, that must belong to the
// current generation (KIP-447).
func (c *Coordinator) Stage(id Identity, producer int64, offsets []Offset) (stored Write, err error) {
	anonymous := id.Generation < 0 && id.MemberID == ""
	err = c.withGroup(id.Group, anonymous, func(g *group) error {
		if !anonymous {
			if _, err := g.authenticate(id); err != nil {
				return err
			}
		}
		size, added := 0, 0
		for _, o := range offsets {
			if len(o.Metadata) > MaxMetadataBytes {
				return ErrMetadataTooLarge
			}
			size += g.offsetCost(o)
			if _, replaces := g.offsets[o.Stream]; !replaces { // a running job must continue in a full virtual host
				added += g.offsetCost(o)
			}
		}
		if !c.makeRoom(g, func() bool { return c.offsetBytes+size <= MaxOffsetBytes }) {
			return c.limitReached(g.name, "size of offsets")
		}
		if err := c.admit(quota.KafkaOffsets, g, g.name, storedCopies*added); err != nil {
			return err
		}
		var values []stream.Value
		for _, o := range offsets {
			o.Time = g.writeTime(o.Stream, time.Now())
			values = append(values, g.stage(producer, o))
		}
		stored = c.save(values...)
		return nil
	})
	return stored, err
}

// Resolve begins to apply or to discard the staged offsets of a producer.
func (c *Coordinator) Resolve(producer int64, commit bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var values []stream.Value
	groups := map[*group]bool{}
	for key, o := range c.staged[producer] {
		g := key.g
		if s := g.unstable[o.Stream]; s.count > 1 {
			g.unstable[o.Stream] = Staged{s.Topic, s.count - 1, s.latest}
		} else {
			delete(g.unstable, o.Stream)
		}
		c.offsetBytes -= g.offsetCost(o)
		// If a crash separates the two values, the next coordinator applies the same offset again.
		if groups[g] = true; commit && o.Time.UnixMilli() >= g.offsets[o.Stream].Time.UnixMilli() {
			g.setOffset(o)
			values = append(values, o.value(g.name))
		}
		values = append(values, stream.Value{Key: key.encode(producer)})
	}
	delete(c.staged, producer)
	c.save(values...)
	for g := range groups {
		g.advance()
	}
}
