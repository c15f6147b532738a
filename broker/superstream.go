package broker

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// A super stream is a partitioned stream. As in RabbitMQ, it has no definition of its own: it is a
// direct exchange and the streams that are bound to it. Definitions files, backups and AMQP clients
// therefore handle it like any other topology.

const (
	superStreamArg    = "x-super-stream"           // marks the exchange
	partitionOrderArg = "x-stream-partition-order" // numbers the bindings
)

// MaxPartitions is the largest number of partitions with which a super stream can be created.
const MaxPartitions = 1000

// ErrSuperStreamExists is wrapped by the error of CreateSuperStream if the name of the exchange or
// of a partition is in use.
var ErrSuperStreamExists = errors.New("the super stream or one of its partitions already exists")

// SuperStreamView describes a super stream.
type SuperStreamView struct {
	VHost, Name string
	Partitions  []Partition // in partition order
}

// Partition is a stream of a super stream, and the key with which it is bound.
type Partition struct{ Stream, BindingKey string }

// CreateSuperStream creates the exchange, the partitions and their bindings in one metadata change,
// and waits until the change is stored. args are the queue arguments of every partition. Errors are
// *message.Error, or wrap ErrSuperStreamExists.
func (s *Session) CreateSuperStream(name string, partitions, bindingKeys []string, args message.Table) error {
	view, err := newSuperStreamView(s.vhost.name, name, partitions, bindingKeys)
	if err != nil {
		return err
	}
	return s.addPartitions(view, args, false, func() error { return s.checkNewSuperStream(view) },
		func() []meta.Change { return s.b.newSuperStreamExchange(view) })
}

// addPartitions creates the streams of view in one metadata change, and waits until it is stored. check
// may refuse the change, and bind connects the new streams to their exchange; both run with mu held. If
// validateOnly is set, nothing changes.
func (s *Session) addPartitions(
	view SuperStreamView, args message.Table, validateOnly bool, check func() error, bind func() []meta.Change,
) error {
	if err := s.checkSuperStreamAccess(view); err != nil {
		return err
	}
	args, err := s.partitionArguments(view.Partitions[0].Stream, args)
	if err != nil {
		return err
	}
	s.b.prematch(view.VHost, policyTarget{view.Name, "exchanges"})
	for _, p := range view.Partitions {
		s.b.prematch(view.VHost, queueTarget(p.Stream, args))
	}
	var created []*queueRef
	var storeErr error
	done := make(chan error, 1)
	s.updateTopology(func(err error) { done <- err }, func() (cs []meta.Change, err error) {
		if err := check(); err != nil || validateOnly {
			return nil, err
		}
		if created, cs, storeErr = s.newPartitions(view, args); storeErr != nil {
			return cs, nil // the partitions that exist must be stored before they can be deleted
		}
		return append(cs, bind()...), nil
	})
	if err := <-done; err != nil || storeErr == nil {
		return err
	}
	s.b.discard(created, s.opt.User.Name(), false)
	return &message.Error{Code: message.InternalError, Cause: storeErr,
		Text: fmt.Sprintf("cannot create super stream '%s' in vhost '%s': %v", view.Name, view.VHost, storeErr)}
}

// newSuperStreamView validates the names and binding keys of a new super stream.
func newSuperStreamView(vhost, name string, partitions, bindingKeys []string) (SuperStreamView, error) {
	view := SuperStreamView{VHost: vhost, Name: stripLineBreaks(name)}
	invalid := func(format string, args ...any) (SuperStreamView, error) {
		return view, message.Errorf(message.PreconditionFailed, "cannot create super stream '%.60s': %s",
			view.Name, fmt.Sprintf(format, args...))
	}
	const nameRule = "a name must have 1 to 255 bytes and must not start with 'amq.'"
	validName := func(n string) bool { return n != "" && len(n) <= maxNameBytes && !strings.HasPrefix(n, "amq.") }
	switch {
	case !validName(view.Name):
		return invalid(nameRule)
	case len(partitions) == 0 || len(partitions) > MaxPartitions:
		return invalid("it must have 1 to %d partitions, not %d", MaxPartitions, len(partitions))
	case len(partitions) != len(bindingKeys):
		return invalid("each partition needs one binding key, but there are %d partitions and %d keys",
			len(partitions), len(bindingKeys))
	}
	seen := make(map[string]bool, len(partitions))
	for i, stream := range partitions {
		switch stream = stripLineBreaks(stream); {
		case !validName(stream):
			return invalid("invalid partition '%.60s': %s", stream, nameRule)
		case seen[stream]:
			return invalid("partition '%.60s' is listed twice", stream)
		case len(bindingKeys[i]) > maxNameBytes:
			return invalid("the binding key of partition '%.60s' is longer than %d bytes", stream, maxNameBytes)
		}
		seen[stream] = true
		view.Partitions = append(view.Partitions, Partition{stream, bindingKeys[i]})
	}
	return view, nil
}

// checkSuperStreamAccess checks the permissions that RabbitMQ requires to create or delete a super
// stream: configure and read on the exchange, and configure and write on every partition.
func (s *Session) checkSuperStreamAccess(view SuperStreamView) error {
	err := cmp.Or(s.checkAccess(Configure, "exchange", view.Name), s.checkAccess(Read, "exchange", view.Name))
	for i := 0; err == nil && i < len(view.Partitions); i++ {
		stream := view.Partitions[i].Stream
		err = cmp.Or(s.checkAccess(Configure, "queue", stream), s.checkAccess(Write, "queue", stream))
	}
	return err
}

// partitionArguments completes and validates the queue arguments of the partitions. Its errors name
// the first partition.
func (s *Session) partitionArguments(first string, given message.Table) (message.Table, error) {
	if kind, typed := given.Get("x-queue-type"); typed && kind != "stream" {
		return nil, message.Errorf(message.PreconditionFailed,
			"invalid arg 'x-queue-type' for queue '%s' in vhost '%s': a partition must be a stream", first, s.vhost.name)
	}
	args := append(message.Table{{Name: "x-queue-type", Value: "stream"}}, withoutField(given, "x-queue-type")...)
	if _, located := args.Get(leaderLocatorArg); !located {
		args = append(args, message.Field{Name: leaderLocatorArg, Value: "balanced"})
	}
	def := &meta.Queue{VHost: s.vhost.name, Name: first, Durable: true, Arguments: args}
	return args, cmp.Or(s.b.Compat.checkQueueArguments(s.vhost.name, first, args),
		s.b.Limits.checkNewQueue(s.vhost.name, first, args), ValidateQueue(def))
}

// checkNewSuperStream refuses a super stream whose names are in use, or that would exceed a limit.
// mu must be held.
func (s *Session) checkNewSuperStream(view SuperStreamView) error {
	if s.vhost.exchanges[view.Name] != nil {
		return fmt.Errorf("%w: there is an exchange named '%s'", ErrSuperStreamExists, view.Name)
	}
	if s.b.isStreamTopic(s.vhost, view.Name) {
		return fmt.Errorf("%w: there is a stream named '%s', which Kafka clients could no longer read; choose another name",
			ErrSuperStreamExists, view.Name)
	}
	return cmp.Or(s.checkNewPartitions(view), s.b.Limits.checkNewExchange("direct"), s.checkExchangeLimit(view.Name))
}

// checkNewPartitions refuses partitions whose names are in use, or that would exceed a limit. mu must be
// held.
func (s *Session) checkNewPartitions(view SuperStreamView) error {
	for _, p := range view.Partitions {
		if s.vhost.queues[p.Stream] != nil {
			return fmt.Errorf("%w: there is a queue named '%s'", ErrSuperStreamExists, p.Stream)
		}
	}
	n := len(view.Partitions)
	exceeds := func(scope string, limit int64) error {
		return message.Errorf(message.PreconditionFailed,
			"cannot create super stream '%s': %d more queues would exceed the queue limit in %s (%d)",
			view.Name, n, scope, limit)
	}
	if limit := s.b.opt.Limits.Queues; limit > 0 && s.b.queueCount()+n > limit {
		return exceeds("the cluster", int64(limit))
	}
	if limit, ok := s.b.Limits.vhostLimit(view.VHost, "max-queues"); ok && int64(len(s.vhost.queues)+n) > limit {
		return exceeds("vhost '"+view.VHost+"'", limit)
	}
	return nil
}

// newPartitions creates the streams of a super stream. It fails only if the storage of a stream
// cannot be opened, and then returns the streams that it has created. mu must be held.
func (s *Session) newPartitions(
	view SuperStreamView, args message.Table,
) (created []*queueRef, cs []meta.Change, err error) {
	b, place := s.b, s.b.Placer.partitionPlacer(s.vhost)
	for _, p := range view.Partitions {
		id, reserved := b.meta.NextID()
		def := &meta.Queue{ID: id, VHost: view.VHost, Name: p.Stream, Arguments: args, User: s.opt.User.Name(),
			Durable: true}
		cs = append(append(cs, reserved...), place(def)...)
		q, err := b.addQueue(def, nil)
		if err != nil {
			return created, cs, err
		}
		cs = append(cs, useCompaction(b.compacts, def.Flags())...)
		b.totals.declared.Add(1)
		b.totals.created.Add(1)
		created, cs = append(created, q), append(cs, b.meta.PutQueue(def)...)
	}
	return created, cs, nil
}

// partitionWeight makes one partition of the new super stream outweigh all other queues of a node.
const partitionWeight = 1 << 20

// newSuperStreamExchange creates the exchange of a super stream and binds the partitions to it. mu must be held.
func (b *Broker) newSuperStreamExchange(view SuperStreamView) []meta.Change {
	cs := b.newExchange(meta.Exchange{VHost: view.VHost, Name: view.Name, Kind: "direct", Durable: true,
		Arguments: message.Table{{Name: superStreamArg, Value: true}}})
	return append(cs, b.bindPartitions(view, 0)...)
}

// bindPartitions binds the partitions of view to its exchange, at the positions from first on. mu must be
// held.
func (b *Broker) bindPartitions(view SuperStreamView, first int) (cs []meta.Change) {
	for i, p := range view.Partitions {
		// The order is an int64, like every integer of an imported definitions file.
		bd := &meta.Binding{VHost: view.VHost, Source: view.Name, Dest: p.Stream, Key: p.BindingKey,
			Arguments: message.Table{{Name: partitionOrderArg, Value: int64(first + i)}}}
		put, _ := b.meta.PutBinding(bd)
		b.addRoute(bd)
		cs = append(cs, put...)
	}
	return cs
}

// DeleteSuperStream deletes the exchange and the partitions, with their messages, in one metadata
// change, and waits until the change is stored. Errors are *message.Error.
//
// Unlike RabbitMQ, it refuses an ordinary exchange with 404, so that a mistyped name cannot delete
// the streams that happen to be bound to that exchange.
func (s *Session) DeleteSuperStream(name string) error { return s.deleteSuperStream(name, anyID) }

func (s *Session) deleteSuperStream(name string, id uint64) error {
	name = stripLineBreaks(name)
	if err := s.checkAccess(Configure, "exchange", name); err != nil {
		return err
	}
	for {
		var x *exchangeRef
		var view SuperStreamView
		var streams []*queueRef
		err := s.lookUpExchange(name, func(found *exchangeRef) error {
			if !isSuperStream(found) {
				return message.Errorf(message.NotFound, "exchange '%s' in vhost '%s' is not a super stream",
					name, s.vhost.name)
			}
			if id != anyID && id != found.def.ID {
				return errTopicReplaced
			}
			x, view, streams = found, s.b.Views.superStreamView(found), s.b.partitionQueues(found)
			return nil
		})
		if err == nil {
			err = s.checkSuperStreamAccess(view)
		}
		if err == nil {
			count := s.b.countMessages(streams)
			count.wait()
			if err = s.b.deleteSuperStream(x, streams, s.opt.User.Name()); err == nil {
				n, details := count.result("partitions", len(streams))
				s.Audit(SuperStreamDeleted, name, n, details...)
			}
		}
		if err != errRetry {
			return err
		}
	}
}

// deleteSuperStream deletes an exchange and its streams, which must be sorted by id. It uses the
// same order of steps as deleteQueues. In a cluster, it returns errRetry if the super stream has
// changed since the caller checked the permissions.
func (b *Broker) deleteSuperStream(x *exchangeRef, streams []*queueRef, by string) error {
	done := make(chan error, 1)
	reply := func(err error) { done <- err }
	if b.opt.MetadataLog == nil {
		b.deletionMu.RLock()
		list, pos := b.Replicas.deleteAll(streams, queue.DeleteConditions{})
		b.updates.updateTopology(by, reply, func() (_ uint64, cs []meta.Change, _ error) {
			defer b.deletionMu.RUnlock()
			if !x.deleted.Load() {
				cs = b.dropExchange(x)
			}
			for i, q := range streams {
				if list[i].Err == nil { // otherwise another client has deleted the stream
					cs = append(cs, b.dropQueue(q, &list[i].Counters)...)
				}
			}
			return pos, cs, nil
		})
		return <-done
	}
	b.opt.MetadataLog.WithWriteLock(func(err error) {
		if err != nil {
			reply(notCommittedError(err))
			return
		}
		b.updates.propose(by, reply, func() (uint64, []meta.Change, error) {
			if x.deleted.Load() || !slices.Equal(streams, b.partitionQueues(x)) {
				return 0, nil, errRetry
			}
			cs := b.dropExchange(x)
			for _, q := range streams {
				bindings, changes := b.removeQueue(q)
				cs = append(append(cs, changes...), b.removeRoutes(bindings, exchange.Dest{ID: q.def.ID})...)
				b.totals.deleted.Add(1)
			}
			return 0, cs, nil
		}, func() uint64 {
			_, pos := b.deleteQueueContents(streams)
			return pos
		})
	})
	return <-done
}

// Partitions returns the streams that are bound to an exchange, in partition order. It checks no
// permission. As in RabbitMQ, it accepts any exchange, because applications may declare the topology
// themselves. It returns a 404 *message.Error if the exchange does not exist.
func (s *Session) Partitions(name string) (streams []string, err error) {
	err = s.lookUpExchange(name, func(x *exchangeRef) error {
		for _, bd := range s.b.partitionBindings(x) {
			streams = append(streams, bd.Dest)
		}
		return nil
	})
	return streams, err
}

// KnownPartitions is Partitions as far as this node knows. It does not block.
func (s *Session) KnownPartitions(name string) (streams []string) {
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	if x := s.vhost.exchanges[name]; x != nil {
		for _, bd := range s.b.partitionBindings(x) {
			streams = append(streams, bd.Dest)
		}
	}
	return streams
}

// RouteSuperStream returns those of Partitions to which the exchange routes a key.
func (s *Session) RouteSuperStream(name, key string) (streams []string, err error) {
	err = s.lookUpExchange(name, func(x *exchangeRef) error {
		dests := x.routes.Load().Route(exchange.Message{Key: []byte(key)}, nil)
		for _, bd := range s.b.partitionBindings(x) {
			if d, _ := x.vhost.dest(bd); slices.Contains(dests, d) && !slices.Contains(streams, bd.Dest) {
				streams = append(streams, bd.Dest)
			}
		}
		return nil
	})
	return streams, err
}

// lookUpExchange calls use with an exchange and with mu held, at least for reading. It reports an
// error only after this node has caught up with the cluster's metadata.
func (s *Session) lookUpExchange(name string, use func(*exchangeRef) error) error {
	try := func() error {
		x, err := s.vhost.exchange(name)
		if err != nil {
			return err
		}
		return use(x)
	}
	s.b.mu.RLock()
	err := try()
	s.b.mu.RUnlock()
	if err != nil {
		return s.recheckAfterCatchUp(err, try)
	}
	return nil
}

// SuperStreams returns the super streams of a virtual host, sorted by name.
func (vw *Views) SuperStreams(vhost string) (all []SuperStreamView) {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	if v := vw.vhosts[vhost]; v != nil {
		for _, x := range v.exchanges {
			if isSuperStream(x) {
				all = append(all, vw.superStreamView(x))
			}
		}
	}
	slices.SortFunc(all, func(x, y SuperStreamView) int { return cmp.Compare(x.Name, y.Name) })
	return all
}

// SuperStream returns a super stream, or false if it does not exist.
func (vw *Views) SuperStream(vhost, name string) (SuperStreamView, bool) {
	vw.mu.RLock()
	defer vw.mu.RUnlock()
	if v := vw.vhosts[vhost]; v != nil && v.exchanges[name] != nil && isSuperStream(v.exchanges[name]) {
		return vw.superStreamView(v.exchanges[name]), true
	}
	return SuperStreamView{}, false
}

// isSuperStream reports whether an exchange is marked as a super stream.
func isSuperStream(x *exchangeRef) bool { return marksSuperStream(x.def.Arguments) }

func marksSuperStream(args message.Table) bool {
	marked, _ := args.Get(superStreamArg)
	return marked == true || marked == "true"
}

// superStreamView describes the super stream of an exchange. mu must be held.
func (vw *Views) superStreamView(x *exchangeRef) SuperStreamView {
	view := SuperStreamView{VHost: x.def.VHost, Name: x.def.Name}
	for _, bd := range vw.partitionBindings(x) {
		view.Partitions = append(view.Partitions, Partition{bd.Dest, bd.Key})
	}
	return view
}

// partitionQueues returns the streams that are bound to an exchange, sorted by id and without
// duplicates. mu must be held.
func (top *topology) partitionQueues(x *exchangeRef) (streams []*queueRef) {
	for _, bd := range top.partitionBindings(x) {
		streams = append(streams, x.vhost.queues[bd.Dest])
	}
	slices.SortFunc(streams, compareQueueIDs)
	return slices.Compact(streams)
}

// partitionBindings returns the bindings from an exchange to streams, in partition order. Clients
// hash keys over this list, so names break ties to give every node the same order. The result is
// read-only: it is cached, because the consumer of each partition asks for it. mu must be held.
func (top *topology) partitionBindings(x *exchangeRef) []*meta.Binding {
	cache := &x.routes.Load().partitions
	if known := cache.Load(); known != nil && !x.deleted.Load() {
		return *known
	}
	bindings := slices.DeleteFunc(top.meta.BindingsFrom(x.name()), func(bd *meta.Binding) bool {
		q := x.vhost.queues[bd.Dest]
		return bd.ToExchange || q == nil || q.Options().Arguments.Type != "stream"
	})
	slices.SortFunc(bindings, func(x, y *meta.Binding) int {
		return cmp.Or(cmp.Compare(partitionOrder(x), partitionOrder(y)), cmp.Compare(x.Dest, y.Dest),
			cmp.Compare(x.Key, y.Key))
	})
	cache.Store(&bindings)
	return bindings
}

// partitionOrder returns the position of a binding, which may be given as a number or a string. A
// binding without a valid position comes last.
func partitionOrder(bd *meta.Binding) int64 {
	v, _ := bd.Arguments.Get(partitionOrderArg)
	if n, ok := message.Int(v); ok {
		return n
	}
	text, _ := v.(string)
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n
	}
	return math.MaxInt64
}
