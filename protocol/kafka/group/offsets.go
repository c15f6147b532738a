package group

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/stream"
)

// Offset is the position of a group in one partition.
type Offset struct {
	Stream uint64 // the ID of the partition's stream, which identifies the offset within its group
	// Topic and Partition are the name under which the offset was last committed.
	Topic     string
	Partition int32
	Offset    int64 // of the next message to read
	Metadata  string
	Time      time.Time // of the commit; set by the coordinator
	// unreadSince is when the group was first seen to be stable without the topic, or zero; see markUnread.
	unreadSince time.Time
}

// offsetCost returns the share of an offset in MaxOffsetBytes.
func (g *group) offsetCost(o Offset) int {
	return offsetOverhead + len(g.name) + len(o.Topic) + len(o.Metadata)
}

func (g *group) setOffset(o Offset) {
	if old, ok := g.offsets[o.Stream]; ok {
		g.c.offsetBytes -= g.offsetCost(old)
	}
	g.c.offsetBytes += g.offsetCost(o)
	g.offsets[o.Stream] = o
	g.noteActivity(o.Time)
}

// deleteOffset removes an offset from memory, and returns the value that removes it from the store.
func (g *group) deleteOffset(streamID uint64) stream.Value {
	g.c.offsetBytes -= g.offsetCost(g.offsets[streamID])
	delete(g.offsets, streamID)
	return stream.Value{Key: offsetKey(g.name, streamID)}
}

// Commit stores offsets, and returns when they are durable. The sender must be a member of the current
// generation. If the group has no members, it may also be a consumer that assigns its partitions itself.
func (c *Coordinator) Commit(ctx context.Context, id Identity, offsets []Offset) error {
	simple := id.Generation < 0 && id.MemberID == ""
	return c.commit(ctx, id.Group, simple, offsets, func(g *group) error {
		if simple && g.state == Empty {
			return nil
		}
		_, err := g.authenticate(id)
		if err == nil && g.state == CompletingRebalance { // the member does not know its partitions yet
			return ErrRebalancing
		}
		return err
	})
}

// Reset stores offsets on behalf of an operator, and creates the group if it does not exist. It fails with
// ErrNotEmpty if the group has members, which would overwrite the offsets. Without offsets, it only
// checks that.
func (c *Coordinator) Reset(ctx context.Context, name string, offsets []Offset) error {
	return c.commit(ctx, name, true, offsets, func(g *group) error {
		if g.state != Empty || len(g.unstable) > 0 {
			return ErrNotEmpty
		}
		return nil
	})
}

// commit stores offsets if check allows it. check gets a nil group only if create is not set.
func (c *Coordinator) commit(
	ctx context.Context, name string, create bool, offsets []Offset, check func(*group) error,
) error {
	latest := make(map[uint64]Offset, len(offsets)) // a request may name a partition twice
	for _, o := range offsets {
		if len(o.Metadata) > MaxMetadataBytes {
			return ErrMetadataTooLarge
		}
		latest[o.Stream] = o
	}
	var w Write
	err := c.withGroup(name, create, func(g *group) error {
		if err := check(g); err != nil || len(latest) == 0 {
			return err
		}
		growth := 0
		for id, o := range latest {
			growth += g.offsetCost(o)
			if old, ok := g.offsets[id]; ok {
				growth -= g.offsetCost(old)
			}
		}
		if !c.makeRoom(g, func() bool { return c.offsetBytes+growth <= MaxOffsetBytes }) {
			return c.limitReached(name, "size of offsets")
		}
		if err := c.admit(quota.KafkaOffsets, g, name, storedCopies*growth); err != nil {
			return err
		}
		now, values := time.Now(), make([]stream.Value, 0, len(latest))
		for _, o := range latest {
			o.Time = g.writeTime(o.Stream, now)
			g.setOffset(o)
			values = append(values, o.value(name))
		}
		w = c.save(values...)
		return nil
	})
	if err != nil || len(latest) == 0 {
		return c.confirm(ctx, err)
	}
	return w.Wait(ctx)
}

// Offsets returns the committed offsets of a group by stream ID. An unknown group has none.
func (c *Coordinator) Offsets(ctx context.Context, name string) (map[uint64]Offset, error) {
	offsets, _, err := c.StableOffsets(ctx, name)
	return offsets, err
}

// StableOffsets is Offsets, and also returns the streams in which open transactions have staged an offset.
func (c *Coordinator) StableOffsets(ctx context.Context, name string) (map[uint64]Offset, map[uint64]Staged, error) {
	if !IsValidID(name) {
		return nil, nil, ErrGroupID
	}
	offsets, unstable := c.PeekOffsets(name)
	if err := c.Barrier().Wait(ctx); err != nil {
		return nil, nil, err
	}
	return offsets, unstable, nil
}

// PeekOffsets is StableOffsets without its Raft entry. Until a later Barrier is committed, the results are only fit
// for statistics.
func (c *Coordinator) PeekOffsets(name string) (offsets map[uint64]Offset, unstable map[uint64]Staged) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g := c.groups[name]; g != nil {
		return maps.Clone(g.offsets), maps.Clone(g.unstable)
	}
	return nil, nil
}

// streams returns the IDs of the streams in which any group has an offset.
func (c *Coordinator) streams() []uint64 {
	ids := map[uint64]bool{}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, g := range c.groups {
		for id := range g.offsets {
			ids[id] = true
		}
	}
	return slices.Collect(maps.Keys(ids))
}

// forgetStreams deletes the offsets of deleted streams. It does not wait for the store, because the next
// coordinator repeats whatever is lost.
func (c *Coordinator) forgetStreams(ids []uint64) {
	slices.Sort(ids)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded() {
		return
	}
	for _, g := range c.groups {
		var values []stream.Value
		for id := range g.offsets {
			if _, deleted := slices.BinarySearch(ids, id); deleted {
				values = append(values, g.deleteOffset(id))
			}
		}
		if len(values) > 0 {
			c.save(values...)
			g.advance()
		}
	}
}
