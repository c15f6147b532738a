package link

import (
	"context"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
)

// internalQueue is the queue that a link from an exchange declares on its source. It never expires, so a link that
// leaves it behind must log its name.
type internalQueue struct {
	def  *definition
	name string // empty if the link has no such queue
	uris []client.URI
}

// internalQueue returns the internal queue of d, which may be nil.
func (m *Manager) internalQueue(d *definition) internalQueue {
	switch {
	case d == nil, d.invalid != "", d.unowned:
	case d.Kind == FederatedExchange:
		return internalQueue{d, d.federationQueue(m.broker.Nodes.ClusterName(), d.upstream.uris[0].VHost),
			d.upstream.uris}
	case d.shovel != nil && d.shovel.source.hasExchange:
		return internalQueue{d, m.exchangeQueue(d).Name, d.shovel.source.uris}
	}
	return internalQueue{def: d}
}

func (q internalQueue) sharesURI(other internalQueue) bool {
	return slices.ContainsFunc(q.uris, func(a client.URI) bool {
		return slices.ContainsFunc(other.uris, func(b client.URI) bool { return a.String() == b.String() })
	})
}

func (m *Manager) warnOfAbandoned(q internalQueue, cause string) {
	if q.name != "" {
		m.logger.With(q.def.logAttrs()...).Warn("the internal queue of a removed or changed link stays bound, and grows "+
			"unless a link uses it; move its messages with a shovel, and delete it on the source broker",
			"source", q.uris[0].String(), "queue", broker.EscapeForLog(q.name), "cause", broker.EscapeForLog(cause))
	}
}

// forgetIdleLocked removes the links that were deleted or changed from m.idle. No runner cleans up after them.
func (m *Manager) forgetIdleLocked() {
	for key, q := range m.idle {
		if d := m.links[key]; d == nil || d.version != q.def.version {
			if next := m.internalQueue(d); next.name != q.name || !q.sharesURI(next) {
				m.warnOfAbandoned(q, "no node was running the link")
			}
			delete(m.idle, key)
		}
	}
}

// warnOfOtherHost is called when a link has stopped. It cannot tell whether a new host belongs to the same cluster.
func (r *runner) warnOfOtherHost() {
	q, next := r.internal, r.m.internalQueue(r.m.definition(r.def.Key))
	if q.name != "" && next.name != "" && q.uris[0].VHost == next.uris[0].VHost && !q.sharesURI(next) {
		r.m.warnOfAbandoned(q, "the link has another source host")
	}
}

var errShared = errors.New("a paused link may use the same queue")

// checkUnshared fails if the internal queue on e's broker may also collect messages for a paused link, as when two
// upstreams name one broker. Such a link has no consumer that would show it.
func (r *runner) checkUnshared(ctx context.Context, e *endpoint) error {
	r.m.mu.Lock()
	links, suspended := r.m.links, r.m.suspended
	r.m.mu.Unlock()
	for key, d := range links {
		if !d.paused || key == r.def.Key || key.Name != r.def.Name || r.m.internalQueue(d).name != r.internal.name {
			continue
		}
		if suspended && d.isRemote() { // it must not connect
			return errShared
		}
		other, err := r.m.connectToSource(ctx, d)
		if err == nil {
			_ = other.close() // it has acknowledged nothing
		}
		if err != nil || other.clusterName == e.clusterName && other.uri.VHost == e.uri.VHost {
			return errShared
		}
	}
	return nil
}

// retireQueue stops the flow into the internal queue of a removed link, by the methods in unbind, unless another link
// uses that queue. It then deletes the queue if it is empty, or if discard is set.
func (r *runner) retireQueue(ctx context.Context, e *endpoint, name string, discard bool, unbind ...wire.Method) error {
	if err := r.checkUnshared(ctx, e); err != nil {
		return err
	}
	q, err := e.inspectQueue(ctx, name)
	missing := isMissing(err)
	if err == nil && q.ConsumerCount > 0 {
		return errors.New("the queue has a consumer") // which may be a lost connection of this link
	}
	if err != nil && !missing {
		return err
	}
	if err := e.run(ctx, unbind...); err != nil || missing {
		return err
	}
	if q, err = e.inspectQueue(ctx, name); err != nil {
		return err
	}
	n := max(int64(q.MessageCount), int64(r.requeued)) // the source may still be requeueing the link's last messages
	if n == 0 || discard {
		if kept, err := r.deleteQueue(ctx, e, name, !discard); !kept {
			return err
		}
	}
	r.logger.Warn("the internal queue of a removed link stays, because it may have messages that were not "+
		"forwarded; move them with a shovel from that queue, or delete it on the source broker",
		"source", e.uri.String(), "queue", broker.EscapeForLog(name), "ready_messages", n)
	return nil
}

// deleteQueue deletes a queue of e's broker, or reports that ifEmpty has kept it. Unlike the count, which the caller
// must have checked, if-empty sees the messages that are scheduled or wait for a retry.
func (r *runner) deleteQueue(ctx context.Context, e *endpoint, name string, ifEmpty bool) (kept bool, err error) {
	// The quorum queues of RabbitMQ refuse if-empty by closing the connection.
	own, err := r.open(ctx, target{forceLocal: e.local}, e.uri, newSignal())
	if err != nil {
		return false, err
	}
	defer own.close()
	err = own.run(ctx, &wire.QueueDelete{Queue: name, IfEmpty: ifEmpty})
	unsupported := ifEmpty && hasCode(err, message.NotImplemented)
	if t, remote := own.transport.(*remoteTransport); unsupported && remote && t.delaysNothing() {
		return r.deleteQueue(ctx, e, name, false)
	}
	if unsupported || isRefusalOf(err, "not empty") {
		return true, nil
	}
	return false, err
}
