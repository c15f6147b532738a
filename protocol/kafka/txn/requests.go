package txn

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// partitionWait is how long a request waits for the leaders of partitions. It is below the request timeouts of clients.
const partitionWait = 5 * time.Second

// NewProducerID returns a random ID, so that nodes need not coordinate. It has only 53 bits, so that a client may hold
// it in a JavaScript number.
func NewProducerID() int64 { return rand.Int64N(producerIDs) }

const producerIDs = 1 << 53

func (c *Coordinator) newProducer() Producer {
	c.lastProducerID = (c.lastProducerID + 1) % producerIDs
	return Producer{ID: c.lastProducerID}
}

// request calls f with mu held and with the state of an ID, which may be nil. It returns the error of f once the state
// that f has seen is stored. f returns its last write, or the zero value. If f returns ErrBusy because the last
// transaction is not complete, request waits for that and calls f again.
func (c *Coordinator) request(ctx context.Context, id string, f func(t *transaction) (group.Write, error)) error {
	for {
		c.mu.Lock()
		if c.ctx.Err() != nil {
			c.mu.Unlock()
			return group.ErrNotCoordinator
		}
		t := c.find(id)
		last, err := f(t)
		if err == ErrBusy {
			completed := t.completed
			if c.mu.Unlock(); !c.await(ctx, completed) {
				return ErrBusy
			}
			continue
		}
		if c.mu.Unlock(); last == (group.Write{}) {
			last = c.groups.Barrier()
		}
		return cmp.Or(last.Wait(ctx), err)
	}
}

// await reports whether a transaction completes within partitionWait.
func (c *Coordinator) await(ctx context.Context, completed <-chan struct{}) bool {
	select {
	case <-completed:
		return true
	case <-time.After(partitionWait):
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
	return false
}

// requestOf is request for the current producer of an ID.
func (c *Coordinator) requestOf(
	ctx context.Context, id string, p Producer, f func(t *transaction) (group.Write, error),
) error {
	return c.request(ctx, id, func(t *transaction) (none group.Write, err error) {
		switch {
		case t == nil || p.ID != t.producer.ID:
			return none, ErrProducerID
		case p.Epoch != t.producer.Epoch || p.Epoch > lastEpoch:
			return none, ErrFenced
		}
		return f(t)
	})
}

// Init ends the ID's last transaction, and returns a producer that fences all earlier ones. The first epoch of an ID is
// 0, by which Flink recognizes an unused ID. A producer that recovers from an error passes itself as current, so that
// it cannot fence its own successor (KIP-360).
func (c *Coordinator) Init(
	ctx context.Context, id string, timeout time.Duration, current Producer,
) (p Producer, err error) {
	if timeout <= 0 || timeout > c.opt.MaxTimeout {
		return NoProducer, ErrTimeout
	}
	if err = c.request(ctx, id, func(t *transaction) (none group.Write, err error) {
		switch {
		case t != nil:
			err = c.replaceProducer(t, current)
		case current != NoProducer && c.gaveWay != 0: // it may have had a successor
			err = ErrFenced
		case !c.makeRoom():
			err = ErrOpenLimit
		default:
			t = &transaction{id: strings.Clone(id), producer: c.newProducer(), previous: current}
		}
		if err != nil {
			return none, err
		}
		p, t.timeout = t.producer, timeout
		return c.save(c.enter(t, Empty)), nil
	}); err != nil {
		return NoProducer, err
	}
	return p, nil
}

func (c *Coordinator) replaceProducer(t *transaction, current Producer) error {
	isRepeat := current != NoProducer && current == t.previous // its new epoch exists already, and is unused
	switch {
	case current != NoProducer && current != t.producer && !isRepeat:
		return ErrFenced
	case t.phase == Open:
		c.fence(t, current)
		return ErrBusy
	case t.phase.IsActive():
		return ErrBusy
	case !isRepeat:
		t.previous, t.producer.Epoch = current, min(t.producer.Epoch, lastEpoch)+1
	}
	if t.producer.Epoch > lastEpoch {
		t.producer = c.newProducer()
	}
	return nil
}

// Add opens a transaction unless one is open, and lets the producer write to partitions, of which there may be none. It
// can also fail with stream.ErrTransactionLimit.
func (c *Coordinator) Add(ctx context.Context, id string, p Producer, partitions map[uint64]Partition) error {
	var begin stream.Marker
	var streams []uint64
	var unused streamSet
	if err := c.requestOf(ctx, id, p, func(t *transaction) (none group.Write, err error) {
		if t.completed != nil {
			return none, ErrBusy
		}
		var added []Partition
		for id, part := range partitions {
			streams = append(streams, id) // an earlier request may have stored it and failed to begin
			if _, ok := t.partitions[id]; !ok {
				added = append(added, part)
			}
		}
		if len(t.partitions)+len(added) > MaxPartitions || c.partitions+len(added) > MaxTotalPartitions ||
			t.phase != Open && len(c.active) >= MaxOpen || !c.mayGrow() {
			return none, ErrOpenLimit
		}
		var values []stream.Value
		cost := t.partitionCost
		if t.phase != Open {
			if t.number, t.previous = nextNumber(t.number), NoProducer; t.phase == Empty {
				t.unused = allStreams()
			}
			values = append(values, c.enter(t, Open))
		}
		for _, part := range added {
			part.Topic = strings.Clone(part.Topic)
			c.addPartition(t, part)
			values = append(values, t.partitionValue(part))
		}
		c.charge(t.partitionCost - cost)
		begin, unused = t.marker(stream.MarkBegin), t.unused
		return c.save(values...), nil
	}); err != nil {
		return err
	}
	return c.begin(ctx, id, p, streams, begin, unused)
}

// Stage adds the offsets of a group to the open transaction.
func (c *Coordinator) Stage(
	ctx context.Context, id string, p Producer, member group.Identity, offsets []group.Offset,
) error {
	return c.requestOf(ctx, id, p, func(t *transaction) (none group.Write, err error) {
		if t.phase != Open {
			return none, ErrState
		}
		return c.groups.Stage(member, p.ID, offsets)
	})
}

// End commits or aborts the open transaction. A repeat succeeds until the ID is used again. The stored decision is the
// result, but End also waits for the partitions, so that a client can usually read its committed records.
func (c *Coordinator) End(ctx context.Context, id string, p Producer, commit bool) error {
	decision, outcome := Aborting, Aborted
	if commit {
		decision, outcome = Committing, Committed
	}
	var completed chan struct{}
	err := c.requestOf(ctx, id, p, func(t *transaction) (stored group.Write, err error) {
		if t.phase == Open {
			stored = c.decide(t, decision)
		} else if t.phase != decision && t.phase != outcome {
			return stored, ErrState
		}
		completed = t.completed
		return stored, nil
	})
	if err == nil && completed != nil {
		c.await(ctx, completed)
	}
	return err
}
