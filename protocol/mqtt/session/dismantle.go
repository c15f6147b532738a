package session

import (
	"context"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// Deleting a queue with tens of thousands of bindings is one metadata change that takes seconds. It delays all other
// changes, and on a busy cluster it can time out. A large session therefore loses its bindings in steps first.
const (
	maxUnbindsPerChange = 1024
	dismantleTimeout    = time.Minute // replaces the caller's timeout, which is meant for one change
)

func (s *Session) bindingsOf(queues []broker.QueueState) (all []*meta.Binding) {
	for _, q := range queues {
		s.bs.ViewTopology(func(v broker.TopologyView) { all = append(all, v.Bindings(s.opt.Exchange, q.Name)...) })
	}
	return all
}

// dismantle removes bindings from the queues of a session that has ended. The first step marks the queues with
// connectionExpires, so that no client resumes a part of the session after a failure.
func (s *Session) dismantle(ctx context.Context, queues []broker.QueueState, bindings []*meta.Binding) error {
	for step := range slices.Chunk(bindings, maxUnbindsPerChange) {
		err := s.bs.EditTopology(ctx, func(e *broker.TopologyEdit) (err error) {
			for _, q := range queues {
				now, _ := e.Queue(q.Name)
				if now.ID != q.ID || now.Abandoned { // a later session may have the name
					continue
				}
				if err == nil && !now.Exclusive {
					err = e.SetExpires(q.Name, connectionExpires)
				}
				for _, bd := range step {
					if err == nil && bd.Dest == q.Name {
						err = e.Unbind(bd)
					}
				}
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
