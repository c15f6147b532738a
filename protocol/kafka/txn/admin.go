package txn

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/kafka/group"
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
	d := Description{ID: t.id, Producer: t.producer, Phase: t.phase, Timeout: t.timeout, Since: t.since}
	if len(t.partitions) > 0 {
		d.Partitions = slices.SortedFunc(maps.Values(t.partitions), func(x, y Partition) int {
			return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Index, y.Index))
		})
	}
	return d
}

// Describe returns those of the given IDs that exist, sorted by ID.
func (c *Coordinator) Describe(ctx context.Context, ids []string) (all []Description, err error) {
	var packed pages
	var others []string
	if err := c.request(ctx, "", func(*transaction) (none group.Write, err error) {
		for _, id := range ids {
			if t := c.byID[id]; t != nil {
				all = append(all, t.describe())
			} else {
				others = append(others, id)
			}
		}
		packed = slices.Clone(c.pages)
		return none, nil
	}); err != nil {
		return nil, err
	}
	for _, id := range others { // without the lock, because there may be many
		if t := packed.find(id); t != nil {
			all = append(all, t.describe())
		}
	}
	slices.SortFunc(all, compareIDs)
	return all, nil
}

func compareIDs(x, y Description) int { return cmp.Compare(x.ID, y.ID) }

// List returns the IDs that match, sorted by ID. Of those without an active transaction, it returns at most MaxListed,
// which were used last.
func (c *Coordinator) List(ctx context.Context, matches func(Description) bool) ([]Description, error) {
	live, packed := map[string]Description{}, pages(nil)
	if err := c.request(ctx, "", func(*transaction) (none group.Write, err error) {
		for id, t := range c.byID {
			live[id] = t.describe()
		}
		packed = slices.Clone(c.pages)
		return none, nil
	}); err != nil {
		return nil, err
	}
	var active, idle []Description
	var cutoff time.Time
	trim := func() {
		slices.SortFunc(idle, func(x, y Description) int { return y.Since.Compare(x.Since) })
		idle, cutoff = idle[:MaxListed], idle[MaxListed-1].Since
	}
	add := func(d Description) {
		switch {
		case !d.Phase.IsActive() && !d.Since.After(cutoff) || !matches(d):
		case d.Phase.IsActive():
			active = append(active, d)
		default:
			if idle = append(idle, d); len(idle) == MaxListed*3/2 {
				trim()
			}
		}
	}
	for _, d := range live {
		add(d)
	}
	for p := range packed.all() {
		if _, hidden := live[string(p.id)]; !hidden {
			add(p.unpack().describe())
		}
	}
	if len(idle) > MaxListed {
		trim()
	}
	all := append(idle, active...)
	slices.SortFunc(all, compareIDs)
	return all, ctx.Err()
}

// Active returns the active transactions for statistics, oldest first. It writes nothing, so they may be outdated.
func (c *Coordinator) Active() (all []Description) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for t := range c.active {
		all = append(all, t.describe())
	}
	slices.SortFunc(all, func(x, y Description) int { return cmp.Or(x.Since.Compare(y.Since), compareIDs(x, y)) })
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
		t := c.findProducer(producerID)
		if t == nil {
			return none, nil
		} else if t.phase.IsActive() {
			return none, ErrCoordinated
		}
		t.number = nextNumber(t.number) // the marker must not affect the producer's next transaction
		abort = t.marker(stream.MarkAbort)
		return c.save(c.enter(t, t.phase)), nil
	}); err != nil {
		return err
	}
	return c.opt.Mark(ctx, streamID, abort)
}

// findProducer is like find. It reads all IDs.
func (c *Coordinator) findProducer(id int64) *transaction {
	for _, t := range c.byID {
		if t.producer.ID == id {
			return t
		}
	}
	for p := range c.pages.all() {
		if p.producer.ID == id && c.byID[string(p.id)] == nil {
			return p.unpack()
		}
	}
	return nil
}
