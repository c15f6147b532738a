package session

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// CollectChecks makes the permission checks of Subscribe and Unsubscribe in a dry run.
func (s *Session) CollectChecks(d broker.DryRun, subscribe []wire.Subscription, unsubscribe []string) {
	dry := &Session{bs: d.Session, opt: s.opt, queues: s.queues}
	checkRemoval := func(filter string) {
		if at := s.position(filter); at >= 0 {
			_ = dry.checkUnsubscribeAccess(s.subs[at])
		}
	}
	for _, w := range subscribe {
		if sub, err := s.describe(w); err == nil && dry.checkSubscribeAccess(sub) == nil {
			checkRemoval(w.Filter) // of the subscription that it replaces
		}
	}
	for _, filter := range unsubscribe {
		checkRemoval(filter)
	}
}
