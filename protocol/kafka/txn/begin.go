package txn

import (
	"context"
	"errors"

	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/stream"
)

// ErrPartitionFull is an error of Add. Clients retry after its code.
var ErrPartitionFull = group.NewError(51, stream.ErrProducerLimit.Error())

// begin passes the begin marker of an ID's transaction to streams.
func (c *Coordinator) begin(ctx context.Context, id string, p Producer, streams []uint64, m stream.Marker) error {
	ctx, cancel := context.WithTimeout(ctx, partitionWait)
	defer cancel()
	isOpen := func(t *transaction) (none group.Write, err error) {
		if t.phase != Open || t.number != m.Number {
			err = ErrState
		}
		return none, err
	}
	_, err := markAll(ctx, streams, m, func(ctx context.Context, streamID uint64, m stream.Marker) error {
		for {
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
