package session

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// MaxFiltersPerChange limits the filters of one metadata change, and so how long it holds the broker's
// lock.
const MaxFiltersPerChange = 256

// Result is the outcome for one filter of a SUBSCRIBE or UNSUBSCRIBE.
type Result struct {
	Err     error
	Existed bool // the session had a subscription with this filter
}

// Subscribe adds or replaces subscriptions, and returns a result for each. The filters must be valid,
// and QoS must be the granted one. Queues and bindings are created in one metadata change, in which a
// replaced subscription also loses its old binding, so it misses no message.
func (s *Session) Subscribe(ctx context.Context, subs []wire.Subscription) []Result {
	results := make([]Result, len(subs))
	for done := 0; done < len(subs); {
		done += s.subscribeBatch(ctx, subs[done:], results[done:])
	}
	return results
}

// subscribeBatch handles as many of subs as fit into one metadata change, and returns their number.
func (s *Session) subscribeBatch(ctx context.Context, subs []wire.Subscription, results []Result) (n int) {
	var batch []Subscription
	indexes := map[string]int{} // of the results for batch, by filter
	added, bindings := 0, 0
	s.bs.ViewTopology(func(v broker.TopologyView) { bindings = v.CountBindings(s.opt.Exchange) })
	for ; n < len(subs) && len(batch) < MaxFiltersPerChange; n++ {
		w := subs[n]
		if _, repeated := indexes[w.Filter]; repeated {
			break
		}
		at := s.position(w.Filter)
		sub, err := s.describe(w)
		if err == nil && at < 0 {
			err = s.checkLimits(added+1, bindings)
		}
		if err == nil {
			err = s.checkSubscribeAccess(sub)
		}
		if err == nil && at >= 0 && slotOf(s.subs[at].QoS) != slotOf(w.QoS) {
			err = s.bs.CheckQueueAccess(s.queueName(slotOf(s.subs[at].QoS)), broker.Write)
		}
		// Many clients repeat their subscriptions after they have resumed a session.
		if results[n] = (Result{err, at >= 0}); err == nil && (at < 0 || s.subs[at].Subscription != w) {
			if batch, indexes[w.Filter] = append(batch, sub), n; at < 0 {
				added++
			}
		}
	}
	for i, err := range s.addEach(ctx, batch) {
		results[indexes[batch[i].Filter]].Err = translate(err)
	}
	return n
}

// checkLimits checks that the session may add subscriptions while the exchange has the given number of bindings.
func (s *Session) checkLimits(added, bindings int) error {
	switch o := &s.opt; {
	case added == 0:
	case o.MaxSubscriptions > 0 && len(s.subs)+added > o.MaxSubscriptions:
		return wire.Errorf(wire.QuotaExceeded, "the session has reached its limit of %d subscriptions; "+
			"use wildcards, or raise mqtt.max_subscriptions", o.MaxSubscriptions)
	case o.MaxBindings > 0 && bindings+added > o.MaxBindings:
		return wire.Errorf(wire.QuotaExceeded, "the virtual host has reached its limit of %d subscriptions; "+
			"delete unused sessions, or raise mqtt.max_subscriptions_per_vhost", o.MaxBindings)
	default:
		if err := s.bs.CheckSubscriptionShare(); err != nil {
			return wire.Errorf(wire.QuotaExceeded, "%v; delete unused sessions", err)
		}
	}
	return nil
}

// ownDefinition returns the definition of one of the session's queues, which is created for subs.
func (s *Session) ownDefinition(slot int, subs ...Subscription) broker.NewQueue {
	if s.opt.Expiry == 0 && !s.hasPersistentQueue() {
		return broker.NewQueue{Name: s.queueName(slot), Exclusive: true}
	}
	// A member could not return to its group while the only copy of its qos1 queue is down.
	quorum := slot == 1 && (s.opt.Quorum || s.bs.CanReplicate() && slices.ContainsFunc(subs, isShared))
	return broker.NewQueue{Name: s.queueName(slot), Quorum: quorum, Expires: expiresFor(s.opt.Expiry)}
}

func (s *Session) hasPersistentQueue() bool {
	return slices.ContainsFunc(s.queues[:], func(q ownQueue) bool { return q.name != "" && !q.exclusive })
}

// checkSubscribeAccess checks the permissions that RabbitMQ requires: those for declaring, binding and
// consuming from the session's queue.
func (s *Session) checkSubscribeAccess(sub Subscription) error {
	slot := slotOf(sub.QoS)
	if s.queues[slot].name == "" {
		if err := s.bs.PrepareQueue(s.ownDefinition(slot, sub)); err != nil {
			return err
		}
	}
	if err := s.checkQueueUse(s.queueName(slot)); err != nil {
		return err
	}
	if err := s.checkSource(sub); err != nil || !sub.Shared {
		return err
	}
	return s.checkGroupAccess(sub)
}

// checkQueueUse checks the permissions to bind a queue and to consume from it.
func (s *Session) checkQueueUse(name string) error {
	if err := s.bs.CheckQueueAccess(name, broker.Write); err != nil {
		return err
	}
	return s.bs.CheckQueueAccess(name, broker.Read)
}

// checkSource checks the permissions to read a subscription's topics from the exchange.
func (s *Session) checkSource(sub Subscription) error {
	if err := s.bs.CheckExchangeAccess(s.opt.Exchange, broker.Read); err != nil {
		return err
	}
	return checkFilter(s.bs, s.opt.Exchange, &sub)
}

// checkFilter checks the topic permission for a subscription.
func checkFilter(bs *broker.Session, exchange string, sub *Subscription) error {
	if err := bs.CheckBindingKey(exchange, sub.Key); err != nil || !strings.Contains(sub.Filter, ".") {
		return err
	}
	return bs.CheckMQTTLevels(broker.Read, exchange, []byte(sub.Key), []byte(sub.InnerFilter()))
}

// addEach is add with an error for each subscription. If the failure may concern only some of them, it
// adds them one by one.
func (s *Session) addEach(ctx context.Context, subs []Subscription) []error {
	if len(subs) == 0 {
		return nil
	}
	err := s.add(ctx, subs)
	errs := slices.Repeat([]error{err}, len(subs))
	if len(subs) > 1 && (errors.Is(err, broker.ErrQueueLimit) || errors.As(err, new(*wire.Error))) {
		for i := range subs {
			errs[i] = s.add(ctx, subs[i:i+1])
		}
	}
	return errs
}

// maxAttempts limits how often add deletes queues that are in its way.
const maxAttempts = 3

// add stores authorized subscriptions with distinct filters.
func (s *Session) add(ctx context.Context, subs []Subscription) error {
	for attempt := 1; ; attempt++ {
		var obstacles []broker.QueueState
		var queues [2]ownQueue
		var editErr error
		err := s.bs.EditTopology(ctx, func(e *broker.TopologyEdit) error {
			queues = s.queues
			if obstacles, editErr = s.findObstacles(e.TopologyView, subs); editErr == nil && len(obstacles) == 0 {
				editErr = s.bind(e, subs, &queues)
			}
			return nil
		})
		if err != nil {
			return err
		}
		s.queues = queues // a queue may have been created before the edit failed
		switch {
		case editErr != nil:
			return editErr
		case len(obstacles) == 0:
			s.remember(subs)
			return nil
		case attempt == maxAttempts:
			return message.Errorf(message.ResourceLocked, "another connection keeps declaring queue '%s'",
				obstacles[0].Name)
		}
		if err := s.bs.DiscardQueues(ctx, obstacles...); err != nil {
			return err
		}
	}
}

// findObstacles returns the queues that must be deleted because subs need their names. A queue of this
// client ID that the session does not know is left from an earlier session.
func (s *Session) findObstacles(v broker.TopologyView, subs []Subscription) (found []broker.QueueState, err error) {
	if err := v.CheckExchange(s.opt.Exchange); err != nil {
		return nil, err
	}
	for slot, own := range s.queues {
		if own.name != "" {
			if err := own.check(v); err != nil {
				return nil, err
			}
		} else if slices.ContainsFunc(subs, func(sub Subscription) bool { return slotOf(sub.QoS) == slot }) {
			if q, exists := v.Queue(s.queueName(slot)); exists && !q.Abandoned {
				found = append(found, q)
			}
		}
	}
	for _, sub := range subs {
		if sub.Shared {
			q, obsolete, err := s.inspectGroup(v, sub.Queue)
			if err != nil {
				return nil, err
			} else if obsolete {
				found = append(found, q)
			}
		}
	}
	return found, nil
}

// bind creates the queues and bindings of subs, and records the session's new queues in queues. The
// queues come first, so that a queue limit leaves no subscription half made.
func (s *Session) bind(e *broker.TopologyEdit, subs []Subscription, queues *[2]ownQueue) error {
	var replaced []Subscription
	for _, sub := range subs {
		if at := s.position(sub.Filter); at >= 0 {
			replaced = append(replaced, s.subs[at])
		}
	}
	// Other sessions may have subscribed since the first check.
	if err := s.checkLimits(len(subs)-len(replaced), e.CountBindings(s.opt.Exchange)); err != nil {
		return err
	}
	for _, sub := range subs {
		if slot := slotOf(sub.QoS); queues[slot].name == "" {
			def := s.ownDefinition(slot, subs...)
			id, err := e.CreateQueue(def)
			if err != nil {
				return err
			}
			queues[slot] = ownQueue{def.Name, id, def.Exclusive}
		}
	}
	for _, sub := range subs {
		if sub.Shared {
			if err := s.joinGroup(e, sub); err != nil {
				return err
			}
		}
	}
	if err := s.unbind(e, replaced); err != nil {
		return err
	}
	for _, sub := range subs {
		key := s.bindingKey(sub)
		if err := e.Bind(s.opt.Exchange, queues[slotOf(sub.QoS)].name, key, s.arguments(sub, key)); err != nil {
			return err
		}
	}
	return nil
}

// unbind removes the bindings of existing subscriptions.
func (s *Session) unbind(e *broker.TopologyEdit, subs []Subscription) error {
	if len(subs) == 0 {
		return nil
	}
	stored := s.storedBindings(e.TopologyView)
	for _, sub := range subs {
		key := s.bindingKey(sub)
		if err := e.UnbindKey(s.opt.Exchange, s.queueName(slotOf(sub.QoS)), key, s.arguments(sub, key)); err != nil {
			return err
		}
		for _, bd := range stored[key] {
			if s.filterOf(bd) == sub.Filter {
				if err := e.Unbind(bd); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// storedBindings returns the bindings of the session's queues by key. Those from an import or an earlier connection
// may have other arguments than this connection would choose. Only they must be listed, so an index keeps the result.
func (s *Session) storedBindings(v broker.TopologyView) map[string][]*meta.Binding {
	if s.index != nil && s.index.bindings != nil {
		return s.index.bindings
	}
	byKey := make(map[string][]*meta.Binding, len(s.subs))
	for _, q := range s.queues {
		if q.name != "" {
			for _, bd := range v.Bindings(s.opt.Exchange, q.name) {
				byKey[bd.Key] = append(byKey[bd.Key], bd)
			}
		}
	}
	if s.index != nil {
		s.index.bindings = byKey
	}
	return byKey
}

// Unsubscribe removes subscriptions, and returns a result for each filter. The session's queues stay,
// with the messages that they hold.
func (s *Session) Unsubscribe(ctx context.Context, filters []string) []Result {
	results := make([]Result, len(filters))
	for start := 0; start < len(filters); start += MaxFiltersPerChange {
		var batch []Subscription
		var indexes []int       // of the results for batch
		taken := map[int]bool{} // the positions of batch
		for i := start; i < min(start+MaxFiltersPerChange, len(filters)); i++ {
			at := s.position(filters[i])
			if at < 0 || taken[at] {
				continue
			}
			if results[i] = (Result{s.checkUnsubscribeAccess(s.subs[at]), true}); results[i].Err == nil {
				batch, indexes, taken[at] = append(batch, s.subs[at]), append(indexes, i), true
			}
		}
		err := translate(s.remove(ctx, batch))
		for _, i := range indexes {
			results[i].Err = err
		}
	}
	return results
}

// checkUnsubscribeAccess checks the permissions that RabbitMQ requires, which are those of an unbind.
func (s *Session) checkUnsubscribeAccess(sub Subscription) error {
	if err := s.bs.CheckQueueAccess(s.queueName(slotOf(sub.QoS)), broker.Write); err != nil {
		return err
	}
	return s.checkSource(sub)
}

// remove deletes existing subscriptions in one metadata change.
func (s *Session) remove(ctx context.Context, subs []Subscription) error {
	if len(subs) == 0 {
		return nil
	}
	err := s.bs.EditTopology(ctx, func(e *broker.TopologyEdit) error {
		for _, q := range s.queues {
			if q.name != "" {
				if err := q.check(e.TopologyView); err != nil {
					return err
				}
			}
		}
		err := s.unbind(e, subs)
		for _, sub := range subs {
			if sub.Shared && err == nil {
				err = s.afterLeaving(e, sub)
			}
		}
		return err
	})
	if err == nil {
		s.forget(subs)
	}
	return err
}
