package link

import (
	"context"
	"fmt"
	"slices"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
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
		owner, node := m.store.Origin()
		if d.Kind == StaticShovel {
			owner += node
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

// unbindings returns the methods that remove the bindings in j.queue from a queue, except for those in keep.
func (j *shovelJob) unbindings(queue string, keep ...[2]string) (all []wire.Method) {
	for _, b := range j.queue.Bindings {
		if !slices.Contains(keep, b) && b[0] != "" { // the default exchange refuses both operations
			all = append(all, &wire.QueueUnbind{Queue: queue, Exchange: b[0], RoutingKey: b[1]})
		}
	}
	return all
}

func (j *shovelJob) binding(queue string) *wire.QueueBind {
	return &wire.QueueBind{Queue: queue, Exchange: j.source.exchange, RoutingKey: j.source.key}
}

// exchangeQueues names the queues that a shovel from an exchange has on its source.
//
// AMQP cannot remove the x-expires that an earlier definition has given a queue. The shovel therefore binds a
// replacement, and unbinds, drains and deletes the old queue. It stores nothing about that, because the queues that
// exist tell how far it has come.
type exchangeQueues struct {
	bound string
	old   string // the queue that bound replaces, or ""
}

const replacementSuffix = " 2"

func (j *shovelJob) declaration(queue string) *wire.QueueDeclare {
	return &wire.QueueDeclare{Queue: queue, Durable: true, Arguments: append(slices.Clone(j.source.queueArgs),
		message.Field{Name: broker.InternalPurposeArgument, Value: "shovel"})}
}

// findQueues sets j.names. It reports whether the bound queue is on another broker and has an unwanted expiry.
func (j *shovelJob) findQueues(ctx context.Context, e *endpoint) (expires bool, err error) {
	first, second := j.queue.Name, j.queue.Name+replacementSuffix
	j.names = exchangeQueues{bound: first}
	hasFirst, err := e.hasQueue(ctx, first)
	if err != nil {
		return false, err
	}
	if _, wanted := j.source.queueArgs.Get("x-expires"); hasFirst && !wanted && !e.local {
		if err = e.run(ctx, j.declaration(first)); err == nil {
			return false, nil // it has never needed a replacement, and the source would log the lookup as an error
		}
		expires = isRefusalOf(err, "arg 'x-expires'")
	}
	if hasSecond, err := e.hasQueue(ctx, second); !hasSecond {
		return expires, err
	}
	if j.names.bound = second; hasFirst {
		j.names.old = first
	}
	return false, nil
}

// chooseQueues sets j.names, and declares a replacement if one is due.
func (j *shovelJob) chooseQueues(ctx context.Context, e *endpoint) error {
	if expires, err := j.findQueues(ctx, e); err != nil || !expires || j.deleteAfter == deleteQueueLength {
		return err
	}
	next := exchangeQueues{bound: j.queue.Name + replacementSuffix, old: j.queue.Name}
	err := e.run(ctx, j.declaration(next.bound))
	if err == nil {
		j.names = next
	} else if hasCode(err, message.AccessRefused) || hasCode(err, message.PreconditionFailed) {
		// Failing would leave the messages in the queue that expires.
		j.r.logger.Warn("cannot replace the shovel's internal queue, which expires with its messages while the shovel "+
			"is down; let the shovel declare the replacement, and restart it",
			"replacement", broker.EscapeForLog(next.bound), "err", broker.EscapeForLog(describe(err)))
		return nil
	}
	return err
}

// declareExchangeQueue declares and binds the shovel's queue, which also postpones its expiry, if it has one. It then
// removes the bindings of earlier definitions.
func (j *shovelJob) declareExchangeQueue(ctx context.Context, e *endpoint) error {
	j.saveQueue(ctx)
	if err := j.chooseQueues(ctx, e); err != nil {
		return err
	}
	name := j.names.bound
	j.r.internal.name = name
	if err := e.ensure(ctx, &wire.QueueDeclare{Queue: name, Passive: true}, j.declaration(name)); err != nil {
		return err
	}
	if err := e.run(ctx, j.binding(name)); err != nil {
		return err
	}
	current := [2]string{j.source.exchange, j.source.key}
	stale := j.unbindings(name, current)
	if j.names.old != "" {
		stale = append(stale, j.unbindings(j.names.old)...)
	}
	for _, unbind := range stale {
		if err := e.run(ctx, unbind); err != nil && !hasCode(err, message.AccessRefused) { // so was the binding
			return err
		}
	}
	j.queue.Bindings = [][2]string{current}
	j.saveQueue(ctx)
	j.removeExpiry(ctx, e)
	return nil
}

// removeExpiry removes an x-expires that an earlier definition has given a local queue. Like saveQueue,
// it ignores errors.
func (j *shovelJob) removeExpiry(ctx context.Context, e *endpoint) {
	t, local := e.transport.(*localTransport)
	if _, wanted := j.source.queueArgs.Get("x-expires"); wanted || !local {
		return
	}
	var q broker.QueueState
	t.session.ViewTopology(func(v broker.TopologyView) { q, _ = v.Queue(j.names.bound) })
	if q.Expires == 0 || t.session.CheckQueueAccess(q.Name, broker.Configure) != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	_ = t.session.EditTopology(ctx, func(edit *broker.TopologyEdit) error { return edit.SetExpires(q.Name, 0) })
}

// prepareExchangeQueue returns the queue to consume from. RabbitMQ's shovel needs permissions only on a server-named
// queue, but that would miss the messages that are published while the shovel is disconnected.
func (j *shovelJob) prepareExchangeQueue(ctx context.Context, e *endpoint) (string, error) {
	err := j.declareExchangeQueue(ctx, e)
	if hasCode(err, message.AccessRefused) || isMissing(err) { // the latter if even the lookup was refused
		return "", inStep(fmt.Sprintf("the shovel's user needs the configure, write and read permissions on its "+
			"internal queue '%s', and the read permission on exchange '%s'", j.names.bound, j.source.exchange), err)
	}
	if err == nil && j.names.old != "" {
		if q, err := e.inspectQueue(ctx, j.names.old); err != nil || q.MessageCount > 0 {
			return j.names.old, err
		}
	}
	return j.names.bound, err
}

// keepExchangeQueue keeps the queue collecting messages while the destination is unavailable. The status shows the
// destination's error, so it ignores its own.
func (j *shovelJob) keepExchangeQueue(ctx context.Context) {
	if e, err := j.r.connect(ctx, j.source.target, &j.nextSource); err == nil {
		_ = j.declareExchangeQueue(ctx, e)
		_ = e.close()
	}
}

// forwardExchangeQueue calls forward, which consumes from queue. It returns errRepositioned when it is the turn of
// the shovel's other queue.
func (j *shovelJob) forwardExchangeQueue(
	ctx context.Context, source *endpoint, queue string, forward func(context.Context) error,
) error {
	awaitTurn := func(ctx context.Context) error {
		if queue != j.names.old {
			return j.deleteOldQueue(ctx, source)
		}
		if err := j.awaitEmpty(ctx, source, queue); err != errFinished {
			return err
		}
		return errRepositioned
	}
	return alongside(ctx, func(ctx context.Context) error { return j.keepBound(ctx, source) },
		func(ctx context.Context) error { return alongside(ctx, awaitTurn, forward) })
}

// deleteOldQueue deletes the replaced queue, if there is one, once it is empty, and postpones its expiry until then.
// It returns errRepositioned if a message there becomes ready.
func (j *shovelJob) deleteOldQueue(ctx context.Context, source *endpoint) error {
	for delay := firstBindingCheck; j.names.old != "" && clocks.Sleep(delay, ctx.Done()); delay = bindingCheckInterval {
		switch q, err := source.inspectQueue(ctx, j.names.old); {
		case err != nil:
			return inStep(atSource, err)
		case q.MessageCount > 0:
			return errRepositioned
		case q.ConsumerCount == 0:
			if kept, err := j.r.deleteQueue(ctx, source, j.names.old, true); !kept && err == nil {
				return nil
			}
		}
	}
	return nil
}

// keepBound binds the queue again from time to time, because deleting the exchange removes the binding, and AMQP does
// not report that. Leveret restores the binding by itself, unless it has restarted.
func (j *shovelJob) keepBound(ctx context.Context, source *endpoint) error {
	for delay := firstBindingCheck; clocks.Sleep(delay, ctx.Done()); delay = bindingCheckInterval {
		if err := source.run(ctx, j.binding(j.names.bound)); err != nil {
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
	if _, err := j.findQueues(ctx, e); err != nil {
		return err
	}
	// src-delete-after has asked for no further messages, but queue-length counts only one of two queues.
	finished := j.remaining == 0 && j.names.old == ""
	for _, name := range []string{j.names.bound, j.names.old} {
		if name != "" && err == nil {
			j.r.internal.name = name
			err = j.r.retireQueue(ctx, e, name, finished, j.unbindings(name)...)
		}
	}
	return err
}
