package txn

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/stream"
)

// Description is a snapshot of a transactional ID.
type Description struct {
	ID         string
	Producer   Producer
	Phase      Phase
	Timeout    time.Duration
	Since      time.Time   // when the transaction began if it is active, and else when the ID was last used
	Partitions []Partition // sorted by topic and index
}

func (t *transaction) describe() Description {
	return Description{ID: t.id, Producer: t.producer, Phase: t.phase, Timeout: t.timeout, Since: t.since,
		Partitions: slices.SortedFunc(maps.Values(t.partitions), func(x, y Partition) int {
			return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Index, y.Index))
		})}
}

// Describe returns those of the given IDs that exist, or all IDs if ids is nil, sorted by ID.
func (c *Coordinator) Describe(ctx context.Context, ids []string) (all []Description, err error) {
	if err := c.request(ctx, "", func(*transaction) (none group.Write, err error) {
		if ids == nil {
			ids = slices.Collect(maps.Keys(c.byID))
		}
		for _, id := range ids {
			if t := c.byID[id]; t != nil {
				all = append(all, t.describe())
			}
		}
		return none, nil
	}); err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(x, y Description) int { return cmp.Compare(x.ID, y.ID) })
	return all, nil
}

// Active returns the active transactions for statistics, oldest first. It writes nothing, so they may be outdated.
func (c *Coordinator) Active() (all []Description) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for t := range c.active {
		all = append(all, t.describe())
	}
	slices.SortFunc(all, func(x,
		y Description) int {
		return cmp.Or(x.Since.Compare(y.Since), cmp.Compare(x.ID, y.ID))
	})
	return all
}

// Abort aborts the open transaction of an ID for an operator, as its timeout would.
func (c *Coordinator) Abort(ctx context.Context, id string) error {
	var completed chan struct{}
	err := c.request(ctx, id, func(t *transaction) (stored group.Write, err error) {
		switch {
		case t == nil:
			return stored, ErrNotFound
		case t.phase == Open:
			stored = c.fence(t, t.producer)
		case t.phase != Aborting:
			return stored, ErrState
		}
		completed = t.completed
		return stored, nil
	})
	if err == nil {
		c.await(ctx, completed)
	}
	return err
}

// ErrCoordinated is an error of AbortHanging.
var ErrCoordinated = group.NewError(51,
	"the producer's transaction is active on its coordinator; wait for it, or abort it "+
		"by its transactional ID")

// AbortHanging aborts a producer's transaction on one stream. It is for a transaction that the coordinator does not
// know, because the group stream was lost or restored.
func (c *Coordinator) AbortHanging(ctx context.Context, streamID uint64, producerID int64) error {
	abort := stream.Marker{Kind: stream.MarkAbort, ProducerID: producerID, Number: nextNumber(0)}
	if err := c.request(ctx, "", func(*transaction) (none group.Write, err error) {
		for _, t := range c.byID {
			if t.producer.ID != producerID {
				continue
			}
			if t.phase.IsActive() {
				return none, ErrCoordinated
			}
			t.number = nextNumber(t.number) // the marker must not affect the producer's next transaction
			abort = t.marker(stream.MarkAbort)
			return c.save(t.value()), nil
		}
		return none, nil
	}); err != nil {
		return err
	}
	return c.mark(ctx, streamID, abort)
}
