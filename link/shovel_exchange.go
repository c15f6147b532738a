package link

import (
	"context"
	"slices"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
)

// exchangeQueue returns the queue of a shovel whose source is an exchange. It is the same on every node, so it collects
// messages while the shovel reconnects or fails over. It is stored, so it keeps its backlog when the shovel gets
// another exchange or key.
func (m *Manager) exchangeQueue(d *definition) broker.ShovelQueue {
	q, source := m.store.Record(d.parameter).Queue, &d.shovel.source
	if binding := [2]string{source.exchange, source.key}; !slices.Contains(q.Bindings, binding) {
		q.Bindings = append(q.Bindings, binding)
	}
	if q.Name == "" {
		owner := m.broker.ClusterID()
		if d.Kind == StaticShovel {
			owner += m.broker.NodeName()
		}
		q.Name = "shovel: " + d.shortName() + " " + digest(owner, d.VHost, d.Name, source.exchange, source.key)[:16]
	}
	return q
}

// saveQueue stores j.queue. The shovel must also run without a majority or disk space, so it ignores errors, and
// keepBound tries again.
func (j *shovelJob) saveQueue(ctx context.Context) {
	d, store, q := j.r.def, j.r.m.store, j.queue
	stored := store.Record(d.parameter).Queue
	if d.Kind == StaticShovel || stored.Name == q.Name && slices.Equal(stored.Bindings, q.Bindings) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	_ = store.UpdateRecord(ctx, d.parameter.ParameterName, func(r *broker.LinkRecord) {
		if r.Revision == d.revision {
			r.Queue = q
		}
	})
}

// unbindings returns the methods that remove the bindings of j.queue, except for those in keep.
func (j *shovelJob) unbindings(keep ...[2]string) (all []wire.Method) {
	for _, b := range j.queue.Bindings {
		if !slices.Contains(keep, b) && b[0] != "" { // the default exchange refuses both operations
			all = append(all, &wire.QueueUnbind{Queue: j.queue.Name, Exchange: b[0], RoutingKey: b[1]})
		}
	}
	return all
}

func (j *shovelJob) binding(queue string) *wire.QueueBind {
	return &wire.QueueBind{Queue: queue, Exchange: j.source.exchange, RoutingKey: j.source.key}
}

// declareExchangeQueue declares and binds the shovel's queue, which also postpones its expiry, if it has one. It then
// removes the bindings of earlier definitions.
func (j *shovelJob) declareExchangeQueue(ctx context.Context, e *endpoint) error {
	j.saveQueue(ctx)
	name, args := j.queue.Name, slices.Clone(j.source.queueArgs)
	args = append(args, message.Field{Name: broker.InternalPurposeArgument, Value: "shovel"})
	if err := e.ensure(ctx, &wire.QueueDeclare{Queue: name, Passive: true},
		&wire.QueueDeclare{Queue: name, Durable: true, Arguments: args}); err != nil {
		return err
	}
	if err := e.run(ctx, j.binding(name)); err != nil {
		return err
	}
	current := [2]string{j.source.exchange, j.source.key}
	for _, unbind := range j.unbindings(current) {
		if err := e.run(ctx, unbind); err != nil && !hasCode(err, message.AccessRefused) { // so was the binding
			return err
		}
	}
	j.queue.Bindings = [][2]string{current}
	j.saveQueue(ctx)
	j.removeExpiry(ctx, e)
	return nil
}

// removeExpiry removes an x-expires that an earlier build or definition has given the queue. AMQP cannot do that on
// another broker. Like saveQueue, it ignores errors.
func (j *shovelJob) removeExpiry(ctx context.Context, e *endpoint) {
	t, local := e.transport.(*localTransport)
	if _, wanted := j.source.queueArgs.Get("x-expires"); wanted || !local || !j.r.m.broker.Protocol7.IsOpen() {
		return
	}
	var q broker.QueueState
	t.session.ViewTopology(func(v broker.TopologyView) { q, _ = v.Queue(j.queue.Name) })
	if q.Expires == 0 || t.session.CheckQueueAccess(q.Name, broker.Configure) != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	_ = t.session.EditTopology(ctx, func(edit *broker.TopologyEdit) error { return edit.SetExpires(q.Name, 0) })
}

// prepareExchangeQueue returns the queue to consume from. If the user may not declare the shovel's named queue, it
// uses a server-named one, which is all that RabbitMQ's shovel needs.
func (j *shovelJob) prepareExchangeQueue(ctx context.Context, e *endpoint) (string, error) {
	name, err := j.queue.Name, j.declareExchangeQueue(ctx, e)
	if !hasCode(err, message.AccessRefused) {
		return name, err
	}
	if _, inspectErr := e.inspectQueue(ctx, name); inspectErr == nil {
		return name, err // the queue is not the problem
	}
	q, err := e.declareQueue(ctx, wire.QueueDeclare{Exclusive: true})
	if err != nil {
		return "", err
	}
	j.r.logger.Warn("shovel uses an exclusive queue and misses messages while it is disconnected; "+
		"give its user all permissions on the named queue", "queue", broker.EscapeForLog(name))
	return q.Queue, e.run(ctx, j.binding(q.Queue))
}

// keepExchangeQueue keeps the queue collecting messages while the destination is unavailable. The status shows the
// destination's error, so it ignores its own.
func (j *shovelJob) keepExchangeQueue(ctx context.Context) {
	if e, err := j.r.connect(ctx, j.source.target, &j.nextSource); err == nil {
		_ = j.declareExchangeQueue(ctx, e)
		_ = e.close()
	}
}

// keepBound binds the queue again from time to time, because deleting the exchange removes the binding, and AMQP does
// not report that. Leveret restores the binding by itself, unless it has restarted.
func (j *shovelJob) keepBound(ctx context.Context, source *endpoint, queue string) error {
	for delay := firstBindingCheck; sleep(ctx, delay); delay = bindingCheckInterval {
		if err := source.run(ctx, j.binding(queue)); err != nil {
			return inStep(atSource, err)
		}
		j.saveQueue(ctx)
		j.removeExpiry(ctx, source)
	}
	return nil
}

func (j *shovelJob) cleanUp(ctx context.Context) error {
	if !j.source.hasExchange {
		return nil
	}
	if next := j.r.m.definition(j.r.def.Key); next != nil && (next.shovel == nil || next.shovel.source.hasExchange &&
		next.shovel.source.uris[0].VHost == j.source.uris[0].VHost && j.r.m.exchangeQueue(next).Name == j.queue.Name) {
		return nil // the next definition uses the queue, or may do so once it is valid
	}
	e, err := j.r.connect(ctx, j.source.target, &j.nextSource)
	if err != nil {
		return err
	}
	defer e.close()
	finished := j.remaining == 0 // src-delete-after has asked for no further messages
	if err = j.r.retireQueue(ctx, e, j.queue.Name, finished, j.unbindings()...); hasCode(err, message.AccessRefused) {
		return nil // the shovel has used an exclusive queue
	}
	return err
}
