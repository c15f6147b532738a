package session

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// Open resumes or discards the stored session of a client ID, and reports whether it has resumed one.
// The caller must have claimed the client ID; see package takeover.
//
// Unless o.CleanStart is set, Open never replaces a stored session by an empty one. It fails with
// wire.ServerUnavailable if the qos1 queue is on a node that is down, or if this node cannot tell whether
// there is a session. A qos0 queue on such a node loses its messages, but keeps its subscriptions.
func Open(ctx context.Context, bs *broker.Session, o Options) (s *Session, present bool, err error) {
	s = &Session{bs: bs, opt: o}
	// A change is normally applied on all nodes before its client gets a reply, but not on a node that
	// lags. That is enough for a session that starts and ends with its connection, and lets it connect
	// without a majority: its first subscription replaces any queue that it has missed here.
	var catchUpErr error
	if bs.Clustered() && (!o.CleanStart || o.Expiry != 0) {
		catchUpErr = bs.EditTopology(ctx, func(*broker.TopologyEdit) error { return nil })
		if ctx.Err() != nil {
			return nil, false, ctx.Err()
		}
	}
	old := s.load()
	switch {
	case len(old.all()) == 0 && !o.CleanStart:
		err = catchUpErr
	case o.CleanStart || old.hasEnded():
		err = s.discardStored(ctx, old)
	default:
		present, err = true, s.resume(ctx, old)
	}
	if err == nil && !present {
		err = s.attach()
	}
	if err != nil {
		return nil, false, translate(err)
	}
	return s, present, nil
}

// CheckAccess makes the permission checks of Open, and changes nothing. A connection calls it before it claims the
// client ID, so that a client that Open would refuse disconnects no other.
func CheckAccess(bs *broker.Session, o Options) error {
	s := &Session{bs: bs, opt: o}
	old := s.load()
	if o.CleanStart || old.hasEnded() {
		return s.checkDiscardAccess(old)
	}
	return s.checkResumeAccess(old)
}

// CheckTakeover checks that the user may take a client ID from another user. That needs read permission on the
// session's queues, or configure permission if the session ends. A session without queues still has a connection and a
// will, so the names of both queues stand for it.
func CheckTakeover(bs *broker.Session, clientID string, cleanStart bool) error {
	names, access := QueueNames(clientID), broker.Read
	var existing []string
	bs.ViewTopology(func(v broker.TopologyView) {
		for _, name := range names {
			if q, ok := v.Queue(name); ok {
				existing = append(existing, name)
				cleanStart = cleanStart || q.Exclusive || q.Expires == connectionExpires
			}
		}
	})
	if existing != nil {
		names = existing
	}
	if cleanStart {
		access = broker.Configure
	}
	for _, name := range names {
		if err := bs.CheckQueueAccess(name, access); err != nil {
			return err
		}
	}
	return nil
}

func (s *Session) attach() error {
	if s.opt.Attach == nil {
		return nil
	}
	return s.opt.Attach(s)
}

// stored is a session as the topology has it.
type stored struct {
	queues [2]broker.QueueState // indexed by slotOf; zero if the queue does not exist
	subs   []Subscription
}

func (st *stored) all() (queues []broker.QueueState) {
	for _, q := range st.queues {
		if q.Name != "" {
			queues = append(queues, q)
		}
	}
	return queues
}

// hasEnded reports whether the session should have ended with its connection.
func (st *stored) hasEnded() bool {
	return slices.ContainsFunc(st.all(), func(q broker.QueueState) bool { return q.Expires == connectionExpires })
}

// expiry returns the longest expiry of the queues, in seconds.
func (st *stored) expiry() uint32 {
	d := time.Second
	for _, q := range st.all() {
		d = longer(d, q.Expires)
	}
	if d == 0 {
		return NeverExpires
	}
	return uint32(d / time.Second)
}

// load returns the stored session. It ignores exclusive queues: they belong to a session that has ended
// with its connection, even if that connection's node has not deleted them.
func (s *Session) load() (st stored) {
	var bindings [2][]*meta.Binding
	s.bs.ViewTopology(func(v broker.TopologyView) {
		for slot := range st.queues {
			if q, ok := v.Queue(s.queueName(slot)); ok && !q.Exclusive && !q.Abandoned {
				st.queues[slot], bindings[slot] = q, v.Bindings(s.opt.Exchange, q.Name)
			}
		}
	})
	for slot, all := range bindings {
		for _, bd := range all {
			if sub, ok := s.subscriptionOf(bd, slot); ok {
				st.subs = append(st.subs, sub)
			}
		}
	}
	// Imported definitions can have several bindings for one filter. The highest QoS applies.
	slices.SortFunc(st.subs, func(x, y Subscription) int {
		return cmp.Or(strings.Compare(x.Filter, y.Filter), cmp.Compare(y.QoS, x.QoS), cmp.Compare(y.ID, x.ID))
	})
	st.subs = slices.CompactFunc(st.subs, func(x, y Subscription) bool { return x.Filter == y.Filter })
	return st
}

// discardStored ends a stored session, which needs configure permission on its queues.
func (s *Session) discardStored(ctx context.Context, old stored) error {
	queues := old.all()
	if len(queues) == 0 {
		return nil
	}
	if err := s.checkDiscardAccess(old); err != nil {
		return err
	}
	return s.discard(ctx, queues, old.subs)
}

func (s *Session) checkDiscardAccess(old stored) error {
	for _, q := range old.all() {
		if err := s.bs.CheckQueueAccess(q.Name, broker.Configure); err != nil {
			return err
		}
	}
	return nil
}

// resume continues a stored session. Another user may have created it, so this user needs the
// permissions to receive the messages of each subscription.
func (s *Session) resume(ctx context.Context, old stored) error {
	if err := s.checkResumeAccess(old); err != nil {
		return err
	}
	if q := old.queues[0]; q.Recreatable && !old.queues[1].NodeDown {
		if err := s.bs.RecreateQueue(ctx, q.Name); err != nil {
			return err
		}
		s.bs.ViewTopology(func(v broker.TopologyView) {
			if now, exists := v.Queue(q.Name); exists {
				old.queues[0] = now
			}
		})
	}
	changed := false
	for slot, q := range old.queues {
		if q.NodeDown {
			return nodeDownError(q.Name)
		}
		s.queues[slot] = ownQueue{name: q.Name, id: q.ID}
		changed = changed || q.Name != "" && q.Expires != expiresFor(s.opt.Expiry)
	}
	if changed && s.checkConfigureAccess() != nil {
		s.opt.Expiry, changed = old.expiry(), false
	}
	for i := range old.subs {
		s.Adapt(&old.subs[i].Subscription)
	}
	s.setSubscriptions(old.subs)
	if err := s.rejoinGroups(ctx); err != nil {
		return err
	}
	if err := s.attach(); err != nil || !changed {
		return err
	}
	return s.bs.EditTopology(ctx, s.applyExpiry)
}

func (s *Session) checkResumeAccess(old stored) error {
	for _, q := range old.all() {
		if err := s.bs.CheckQueueAccess(q.Name, broker.Read); err != nil {
			return err
		}
	}
	return checkSubscriptions(s.bs, s.opt.Exchange, old.subs)
}

// AccessCheck returns a check of the permissions that the current subscriptions need, for a broker.Grant. Any goroutine
// may call it.
func (s *Session) AccessCheck() func(*broker.Session) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	exchange, subs := s.opt.Exchange, slices.Clone(s.subs)
	return func(bs *broker.Session) error { return checkSubscriptions(bs, exchange, subs) }
}

// checkSubscriptions checks the permissions to receive the messages of subscriptions.
func checkSubscriptions(bs *broker.Session, exchange string, subs []Subscription) error {
	if len(subs) > 0 {
		if err := bs.CheckExchangeAccess(exchange, broker.Read); err != nil {
			return err
		}
	}
	for _, sub := range subs {
		if err := checkFilter(bs, exchange, &sub); err != nil {
			return err
		}
		if sub.Shared {
			if err := bs.CheckQueueAccess(sub.Queue, broker.Read); err != nil {
				return err
			}
		}
	}
	return nil
}
