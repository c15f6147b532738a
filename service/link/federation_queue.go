package link

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
)

// queueJob runs the link of a federated queue. It consumes from the upstream queue only while the local queue has
// demand; see queue.Queue.WatchDemand.
type queueJob struct{ federation }

func newQueueJob(r *runner) job {
	return &queueJob{federation: federation{upstream: r.def.upstream, r: r}}
}

func (j *queueJob) run(ctx context.Context) error {
	p, err := j.connect(ctx)
	if err != nil {
		return err
	}
	defer p.close()
	name, local := j.r.def.upstreamName, j.r.def.queue
	// The queue is never auto-delete, because the link's first pause would delete it with its messages.
	if err := p.source.ensure(ctx, &wire.QueueDeclare{Queue: name, Passive: true},
		&wire.QueueDeclare{Queue: name, Durable: local.Durable, Arguments: local.Arguments}); err != nil {
		return inStep(atUpstream, err)
	}
	if j.r.def.paused {
		return j.r.keepAlive(ctx, p.source, name)
	}
	autoDelete := j.checkAutoDelete(ctx, p.source)
	p.destQueue = j.r.def.Name
	if len(j.r.unsettled.items) > 0 {
		if err := p.awaitDestination(ctx, name); err != nil {
			return err
		}
	}
	var demand atomic.Bool
	defer j.r.queue.WatchDemand(func(now bool) {
		demand.Store(now)
		j.r.wake.notify()
	})()
	p.rewrite = j.rewriter(p.source.uri.String())
	// The low priority makes the upstream prefer its own consumers.
	consume := &wire.BasicConsume{Queue: name, ConsumerTag: j.consumerTag,
		Arguments: message.Table{{Name: "x-priority", Value: int64(-1)}}}
	if !demand.Load() { // otherwise forward does it, unless the link fails first
		j.r.connected(p.source, p.dest)
	}
	for {
		if _, err := p.receive(); err != nil { // notices a lost connection while the link is paused
			return err
		}
		if demand.Load() {
			if autoDelete != nil { // if the link is the last of several to leave, the others would have deleted it too
				if q, err := p.source.inspectQueue(ctx, name); err != nil || q.ConsumerCount == 0 {
					return inStep(atUpstream, autoDelete)
				}
			}
			if err := p.forward(ctx, consume, func() bool { return !demand.Load() }); err != nil {
				return err
			}
			continue
		}
		select {
		case <-j.r.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// checkAutoDelete returns why the link must not be the only consumer of the upstream queue, or nil.
func (j *queueJob) checkAutoDelete(ctx context.Context, up *endpoint) error {
	switch autoDelete, err := j.isAutoDelete(ctx, up); {
	case err != nil:
		return inStep(fmt.Sprintf("cannot tell whether queue '%s' is auto-delete, in which case the link's first pause "+
			"would delete it with its messages; give the link's user the configure permission on it",
			j.r.def.upstreamName), err)
	case autoDelete:
		return fmt.Errorf("queue '%s' is auto-delete and has no other consumer, so the link's first pause would delete "+
			"it with its messages; declare it without auto-delete", j.r.def.upstreamName)
	}
	return nil
}

// isAutoDelete reports whether the upstream queue is auto-delete.
func (j *queueJob) isAutoDelete(ctx context.Context, up *endpoint) (bool, error) {
	name := j.r.def.upstreamName
	if up.local {
		return j.r.m.store.QueueHost(meta.Name{VHost: up.uri.VHost, Name: name}).AutoDelete, nil
	}
	difference, err := up.firstDifference(ctx, name, j.r.def.queue.Arguments)
	return isRefusalOf(difference, "arg 'auto_delete'"), err
}

func (j *queueJob) rewriter(uri string) func(*item) bool {
	route, queue := message.AppendRoute(nil, "", j.r.def.Name), j.r.def.upstreamName
	return func(it *item) bool {
		rewriteProperties(it, func(p *message.Properties) {
			j.dropUserID(it, p)
			hops := arrayField(p.Headers, exchange.ReceivedFromHeader)
			if hops == nil { // this is the message's first hop
				x, key := message.SplitRoute(it.route)
				setHeader(p, "x-original-exchange", string(x))
				setHeader(p, "x-original-routing-key", string(key))
			}
			for i := range p.Headers {
				if p.Headers[i].Name == "CC" {
					p.Headers[i].Name = "x-original-cc"
				}
			}
			// A message may move back and forth, so each upstream queue has one entry that counts its visits.
			var visits int64
			hops = slices.DeleteFunc(hops, func(hop any) bool {
				t, _ := hop.(message.Table)
				same := textField(t, "uri") == uri && textField(t, "queue") == queue
				if v, _ := t.Get("visit-count"); same {
					visits, _ = message.Int(v)
				}
				return same
			})
			entry := message.Table{{Name: "uri", Value: uri}, {Name: "queue", Value: queue},
				{Name: "redelivered", Value: it.redelivered}, {Name: "visit-count", Value: visits + 1}}
			setHeader(p, exchange.ReceivedFromHeader, append(message.Array{entry}, hops...))
		})
		it.route = route
		return true
	}
}

func textField(t message.Table, name string) string {
	v, _ := t.Get(name)
	s, _ := v.(string)
	return s
}

// cleanUp does nothing, because the upstream queue belongs to its applications.
func (j *queueJob) cleanUp(context.Context) error { return nil }
