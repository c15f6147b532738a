package txn

import (
	"context"
	"errors"
	"math"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// ErrPartitionFull is an error of Add. Clients retry after its code.
var ErrPartitionFull = group.NewError(51, stream.ErrProducerLimit.Error())

// streamSet is a set of stream IDs. Removing one also removes those that share its bit.
type streamSet [4]uint64

func allStreams() streamSet {
	return streamSet{math.MaxUint64, math.MaxUint64, math.MaxUint64, math.MaxUint64}
}

func (s *streamSet) has(id uint64) bool { return s[id/64%4]&(1<<(id%64)) != 0 }
func (s *streamSet) remove(id uint64)   { s[id/64%4] &^= 1 << (id % 64) }

// begin passes the begin marker of an ID's transaction to streams.
func (c *Coordinator) begin(
	ctx context.Context, id string, p Producer, streams []uint64, m stream.Marker, unused streamSet,
) error {
	ctx, cancel := context.WithTimeout(ctx, partitionWait)
	defer cancel()
	isOpen := func(t *transaction) (none group.Write, err error) {
		if t.phase != Open || t.number != m.Number {
			err = ErrState
		}
		return none, err
	}
	_, err := markAll(ctx, streams, m, func(ctx context.Context, streamID uint64, m stream.Marker) error {
		for m.First = unused.has(streamID); ; {
			err := c.opt.Mark(ctx, streamID, m)
			floor, isDoubted := errors.AsType[stream.FloorError](err)
			if !isDoubted {
				return err
			}
			if err := c.requestOf(ctx, id, p, isOpen); err != nil {
				return err
			}
			m.Floor = uint64(floor)
		}
	})
	switch {
	case err == nil || errors.Is(err, stream.ErrTransactionLimit):
		return err
	case errors.Is(err, stream.ErrProducerLimit):
		return ErrPartitionFull
	}
	return ErrBusy
}
