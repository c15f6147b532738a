package broker

import (
	"context"

	"github.com/leveretmq/leveret/internal/stream"
)

// DamagedStream is a stream whose consumers wait at corrupt or missing messages.
type DamagedStream struct {
	stream.Name
	Damage stream.Ranges // not empty
}

// DamagedStreams returns those among the streams that this node hosts or leads.
func (b *Broker) DamagedStreams() (all []DamagedStream) {
	for _, id := range b.opt.Streams.Damaged() {
		if store := b.localStore(id); store != nil {
			if damage := store.Damage(); len(damage) > 0 {
				all = append(all, DamagedStream{store.Name(), damage})
			}
		}
	}
	return all
}

// Damage returns the offsets at which consumers wait. It fails with stream.ErrUnavailable unless this node hosts or
// leads the stream.
func (st *Stream) Damage() (stream.Ranges, error) {
	if store := st.b.localStore(st.id); store != nil {
		return store.Damage(), nil
	}
	return nil, stream.ErrUnavailable
}

// AcceptDamage durably lets consumers skip the unreadable messages within d. It fails as Damage does.
func (st *Stream) AcceptDamage(ctx context.Context, d stream.Range) error {
	session, err := st.ConnectLocal(ctx, noEvents{})
	if err != nil {
		return err
	}
	defer session.Close()
	done := make(chan error, 1)
	session.AcceptDamage(d, func(err error) { done <- err })
	select {
	case err = <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
