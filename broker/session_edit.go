package broker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/queue"
)

// A protocol whose clients do not manage queues themselves, such as MQTT, needs several declares and
// binds for one request. It reads and changes the topology in a callback, so that they are atomic and
// cost one metadata change. The callbacks run with Broker.mu held: they must be short, must not block,
// and must not call the Session. Their methods therefore check no permissions.

// ErrQueueLimit is the cause of the error of TopologyEdit.CreateQueue if a queue limit is reached.
var ErrQueueLimit = errors.New("the queue limit is reached")

// QueueState describes a queue to a callback of ViewTopology or EditTopology.
type QueueState struct {
	Name      string
	ID        uint64
	Exclusive bool
	Abandoned bool          // it is transient or exclusive, and its node is down; CreateQueue replaces it
	NodeDown  bool          // its only copy is on a node that is down
	Expires   time.Duration // x-expires; 0 if there is none
	// Recreatable is set if NodeDown is, and the queue's messages may be lost; see Session.RecreateQueue.
	Recreatable bool
}

// TopologyView reads the topology of a session's virtual host. It is valid only during its callback.
type TopologyView struct{ s *Session }

// ViewTopology calls f with this node's copy of the topology. It does not wait for the cluster; see
// CatchUp.
func (s *Session) ViewTopology(f func(TopologyView)) {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	f(TopologyView{s})
}

// Queue returns a queue, or false if it does not exist.
func (v TopologyView) Queue(name string) (QueueState, bool) {
	b, q := v.s.b, v.s.vhost.queues[name]
	if q == nil {
		return QueueState{}, false
	}
	state := QueueState{Name: q.def.Name, ID: q.def.ID, Exclusive: q.def.Exclusive, Abandoned: b.Nodes.isAbandoned(q),
		Expires: expiresOf(q.def.Arguments)}
	if b.Nodes.isReplicated(q.def) {
		_, state.NodeDown = b.Nodes.downHost(q.def)
	} else if b.opt.Cluster != nil {
		state.NodeDown = b.opt.Cluster.IsHomeDown(q.def)
	}
	state.Recreatable = state.NodeDown && !state.Exclusive && isMQTTQoS0(q.def)
	return state, true
}

// Bindings returns the bindings from an exchange to a queue, in unspecified order. They are immutable.
func (v TopologyView) Bindings(source, queue string) []*meta.Binding {
	all := v.s.b.meta.BindingsTo(meta.Name{VHost: v.s.vhost.name, Name: queue}, false)
	return slices.DeleteFunc(all, func(bd *meta.Binding) bool { return bd.Source != source })
}

// CountBindings returns the number of bindings from an exchange.
func (v TopologyView) CountBindings(source string) int {
	return v.s.b.meta.CountBindings(meta.Name{VHost: v.s.vhost.name, Name: source})
}

// CheckSubscriptionShare returns an error if the virtual host has no memory left for MQTT subscriptions.
func (s *Session) CheckSubscriptionShare() error {
	return s.b.Budgets.Quotas.Check(quota.MQTTSubscriptions, s.vhost.name, 1)
}

// RoutedQueues returns the names of the queues whose bindings to an exchange match a routing key.
func (v TopologyView) RoutedQueues(source, key string) (names []string) {
	x := v.s.vhost.exchanges[source]
	if x == nil {
		return nil
	}
	rt := router{top: &v.s.b.topology}
	for _, d := range x.routes.Load().Route(exchange.Message{Key: []byte(key)}, nil) {
		if q := rt.queue(d.ID); q != nil && !d.Exchange {
			names = append(names, q.Options().Name)
		}
	}
	return names
}

// TopologyEdit changes the topology of a session's virtual host. It is valid only during its callback.
type TopologyEdit struct {
	TopologyView
	changes []meta.Change
}

// EditTopology calls f with the cluster's latest topology, and waits until its changes are stored. They
// form one metadata change, which also takes effect if f returns an error. EditTopology returns that
// error, or a 541 error if the cluster did not commit the change.
//
// If ctx ends before f starts, f never runs. Once f has started, EditTopology waits for the outcome, so
// that no change follows the return. If the change is aborted, it is rolled back and f may run again.
func (s *Session) EditTopology(ctx context.Context, f func(*TopologyEdit) error) error {
	return retryAborted(func() error { return s.editTopologyOnce(ctx, f) })
}

// maxAbortedAttempts is how often retryAborted tries a change.
const maxAbortedAttempts = 3

// retryAborted repeats a change that has lost the metadata write lock. That happens to an overloaded node, whose
// load would only grow if its clients had to reconnect.
func retryAborted(change func() error) (err error) {
	for range maxAbortedAttempts {
		if err = change(); !errors.As(err, new(AbortedError)) {
			break
		}
	}
	return err
}

func (s *Session) editTopologyOnce(ctx context.Context, f func(*TopologyEdit) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	var decided atomic.Bool // f has started, or must not start
	var editErr error
	done := make(chan error, 1)
	s.updateTopology(func(err error) { done <- err }, func() ([]meta.Change, error) {
		if decided.Swap(true) {
			return nil, nil
		}
		e := TopologyEdit{TopologyView: TopologyView{s}}
		editErr = f(&e)
		return e.changes, nil
	})
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		if !decided.Swap(true) {
			return ctx.Err()
		}
		err = <-done
	}
	return cmp.Or(err, editErr)
}

// NewQueue describes a durable queue for TopologyEdit.CreateQueue. The default queue type does not
// apply to it.
type NewQueue struct {
	Name      string
	Exclusive bool
	Quorum    bool
	Expires   time.Duration // x-expires; 0 means none
}

func (n NewQueue) arguments() message.Table {
	var args message.Table
	if n.Quorum {
		args = message.Table{{Name: "x-queue-type", Value: "quorum"}}
	}
	return withExpires(args, n.Expires)
}

// CanReplicate reports whether this node is in a cluster and allows quorum queues.
func (s *Session) CanReplicate() bool {
	return s.b.opt.MetadataLog != nil && !s.b.opt.Rules.forbidsType("quorum")
}

// PrepareQueue checks the permission to create a queue, and matches the policies against it, which is
// too slow for a callback.
func (s *Session) PrepareQueue(n NewQueue) error {
	if err := s.checkAccess(Configure, "queue", n.Name); err != nil {
		return err
	}
	s.b.prematch(s.vhost.name, queueTarget(n.Name, n.arguments()))
	return nil
}

// CheckBindingKey returns a 403 error if the user's topic permission refuses a binding key for an
// exchange. It may block.
func (s *Session) CheckBindingKey(exchange, key string) error {
	if s.isOtherThanTopic(exchange) {
		return nil
	}
	return s.checkRoutingKey(Read, exchange, key)
}

// CreateQueue creates a queue and returns its ID. It fails with 405 if the name is in use.
func (e *TopologyEdit) CreateQueue(n NewQueue) (id uint64, err error) {
	s := e.s
	replaced, inUse := s.b.removeAbandoned(s.vhost.queues[n.Name], true)
	if inUse {
		return 0, lockedError(s.vhost.queues[n.Name])
	}
	e.changes = append(e.changes, replaced...)
	if err := s.checkQueueLimit(n.Name); err != nil {
		limit := new(message.Error)
		if errors.As(err, &limit) {
			limit.Cause = ErrQueueLimit
		}
		return 0, err
	}
	s.b.totals.declared.Add(1)
	cs, err := s.newQueue(n.Name, &QueueDeclare{Durable: true, Exclusive: n.Exclusive, Arguments: n.arguments()})
	if e.changes = append(e.changes, cs...); err != nil {
		return 0, err
	}
	return s.vhost.queues[n.Name].def.ID, nil
}

// CheckExchange returns a 404 error if an exchange does not exist.
func (v TopologyView) CheckExchange(name string) error {
	_, err := v.s.vhost.exchange(name)
	return err
}

// Bind binds a queue to an exchange, unless the binding exists.
func (e *TopologyEdit) Bind(source, queue, key string, args message.Table) error {
	if err := checkNotDefault(source); err != nil {
		return err
	}
	bd := &meta.Binding{VHost: e.s.vhost.name, Source: source, Dest: queue, Key: key, Arguments: args}
	cs, err := e.s.bind(bd, nil)
	e.changes = append(e.changes, cs...)
	return err
}

// Unbind removes a binding that Bindings has returned.
func (e *TopologyEdit) Unbind(bd *meta.Binding) error {
	cs, err := e.s.unbind(bd, nil)
	e.changes = append(e.changes, cs...)
	return err
}

// UnbindKey removes the binding that Bind creates for the same parameters, if it exists.
func (e *TopologyEdit) UnbindKey(source, queue, key string, args message.Table) error {
	return e.Unbind(&meta.Binding{VHost: e.s.vhost.name, Source: source, Dest: queue, Key: key, Arguments: args})
}

// SetExpires changes the x-expires of a queue, and restarts its timer. 0 removes the argument.
func (e *TopologyEdit) SetExpires(queue string, d time.Duration) error {
	q, err := e.s.findQueue(queue)
	if err != nil || expiresOf(q.def.Arguments) == d {
		return err
	}
	cs, err := e.s.b.setQueueArguments(q, withExpires(q.def.Arguments, d))
	e.changes = append(e.changes, cs...)
	return err
}

// DiscardQueues deletes queues in one metadata change, even if they are exclusive to other sessions or
// their nodes are down. It skips a queue that no longer has the given ID, and checks no permission. If
// ctx ends first, the deletion continues.
func (s *Session) DiscardQueues(ctx context.Context, queues ...QueueState) error {
	return retryAborted(func() error { return s.discardQueuesOnce(ctx, queues) })
}

func (s *Session) discardQueuesOnce(ctx context.Context, queues []QueueState) error {
	var found []*queueRef
	s.b.mu.RLock()
	for _, state := range queues {
		if q := s.vhost.queues[state.Name]; q != nil && q.def.ID == state.ID && !slices.Contains(found, q) {
			found = append(found, q)
		}
	}
	s.b.mu.RUnlock()
	if len(found) == 0 {
		return nil
	}
	done := make(chan error, 1)
	s.b.deleteQueues(found, s.opt.User.Name(), queue.DeleteConditions{}, func(_ int, err error) { done <- err })
	select {
	case err := <-done:
		if isNotFound(err) { // another client is deleting it
			s.b.awaitDeletions()
			return nil
		}
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
