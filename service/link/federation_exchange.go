package link

import (
	"context"
	"errors"
	"fmt"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
)

// On the upstream, messages take this path, whose names are those that RabbitMQ uses:
//
//	upstream exchange -> internal exchange (suffix A or B) -> internal queue -> link
//
// The first arrow has one binding for each binding of the federated exchange. AMQP cannot list bindings, so a link that
// connects does not know which are stale. It therefore builds the internal exchange with the other suffix, and then
// deletes the old one. A message that passes through both still reaches the queue once.

// exchangeJob runs the link of a federated exchange.
type exchangeJob struct {
	federation
	cluster       string // this cluster's name, as of the last connect
	internalQueue string
}

func newExchangeJob(r *runner) job {
	return &exchangeJob{federation: federation{upstream: r.def.upstream, r: r}}
}

var errNoExchangeType = errors.New("the upstream does not have the exchange type " + exchange.FederationUpstream)

func (j *exchangeJob) run(ctx context.Context) error {
	err := j.runWithType(ctx, exchange.FederationUpstream)
	if errors.Is(err, errNoExchangeType) { // the refusal may have closed the connection
		err = j.runWithType(ctx, "fanout")
	}
	return err
}

func (j *exchangeJob) runWithType(ctx context.Context, internalType string) error {
	p, err := j.connect(ctx)
	if err != nil {
		return err
	}
	defer p.close()
	x, err := j.declare(ctx, p.source, internalType)
	if err != nil {
		return inStep(atUpstream, err)
	}
	p.rewrite = j.rewriter(p.source)
	return alongside(ctx, func(ctx context.Context) error { return inStep(atUpstream, x.maintain(ctx)) },
		func(ctx context.Context) error {
			if j.r.def.paused {
				return j.r.keepAlive(ctx, p.source, j.internalQueue)
			}
			return p.forward(ctx, &wire.BasicConsume{Queue: j.internalQueue, ConsumerTag: j.consumerTag}, nil)
		})
}

// federationQueue returns the name of the internal queue of a federated exchange.
func (d *definition) federationQueue(cluster, upstreamVHost string) string {
	name := "federation: " + d.upstreamName + " -> " + cluster
	if upstreamVHost != d.VHost {
		name += ":" + d.VHost + ":" + d.Name
	} else if d.upstreamName != d.Name {
		name += ":" + d.Name
	}
	return name
}

// chooseNames sets cluster and internalQueue.
func (j *exchangeJob) chooseNames(up *endpoint) error {
	j.cluster = j.r.m.broker.Nodes.ClusterName()
	j.internalQueue = j.r.def.federationQueue(j.cluster, up.uri.VHost)
	j.r.internal.name = j.internalQueue
	if n := len(j.internalQueue + " A"); n > maxNameBytes {
		return fmt.Errorf("the name of the link's internal exchange would have %d bytes, but the maximum is %d; "+
			"use shorter names for the exchange, the virtual host or the cluster", n, maxNameBytes)
	}
	return nil
}

// declare declares the link's queue and exchanges on the upstream, and returns the internal exchange.
func (j *exchangeJob) declare(ctx context.Context, up *endpoint, internalType string) (*internalExchange, error) {
	if err := j.chooseNames(up); err != nil {
		return nil, err
	}
	name, local := j.r.def.upstreamName, j.r.def.exchange
	if err := up.ensure(ctx, &wire.ExchangeDeclare{Exchange: name, Passive: true},
		&wire.ExchangeDeclare{Exchange: name, Type: local.Kind, Durable: local.Durable, AutoDelete: local.AutoDelete,
			Arguments: local.Arguments}); err != nil {
		return nil, err
	}
	// An existing queue keeps its arguments and its backlog, even if the upstream's definition has changed.
	if err := up.ensure(ctx, &wire.QueueDeclare{Queue: j.internalQueue, Passive: true},
		&wire.QueueDeclare{Queue: j.internalQueue, Durable: true, Arguments: j.queueArguments()}); err != nil {
		return nil, err
	}
	return j.switchSuffix(ctx, up, internalType)
}

func (u *upstream) queueArguments() message.Table {
	args := message.Table{{Name: broker.InternalPurposeArgument, Value: "federation"},
		{Name: "x-queue-type", Value: u.queueType}}
	if u.expires >= 0 {
		args = append(args, message.Field{Name: "x-expires", Value: u.expires})
	}
	if u.messageTTL >= 0 {
		args = append(args, message.Field{Name: "x-message-ttl", Value: u.messageTTL})
	}
	return args
}

// switchSuffix builds a new internal exchange and deletes the old one. At every moment, one of the two has all
// bindings.
func (j *exchangeJob) switchSuffix(ctx context.Context, up *endpoint, internalType string) (*internalExchange, error) {
	old, next := j.newInternalExchange(up, "A"), j.newInternalExchange(up, "B")
	hasA, err := old.exists(ctx)
	if err != nil {
		return nil, err
	}
	hasB, err := next.exists(ctx)
	switch {
	case err != nil:
		return nil, err
	case hasA && hasB: // a switch was interrupted, and either exchange may lack bindings
		if err := old.replace(ctx, next); err != nil {
			return nil, err
		}
	case hasB:
		old, next = next, old
	}
	if err := next.declare(ctx, internalType); err != nil {
		return nil, err
	}
	return next, next.replace(ctx, old)
}

func (j *exchangeJob) rewriter(up *endpoint) func(*item) bool {
	d := j.r.def
	limit := exchange.HopLimit{MaxHops: j.maxHops, Cluster: j.cluster, VHost: d.VHost}
	return func(it *item) bool {
		// An upstream without the federation plugin does not filter.
		if v, _ := message.ScanProperties(it.props); !limit.Allows(v.Headers) {
			return false
		}
		rewriteProperties(it, func(p *message.Properties) {
			j.dropUserID(it, p)
			prependHeader(p, exchange.ReceivedFromHeader, message.Table{{Name: "uri", Value: up.uri.String()},
				{Name: "exchange", Value: d.Name}, {Name: "redelivered", Value: it.redelivered},
				{Name: "cluster-name", Value: up.clusterName}, {Name: "vhost", Value: up.uri.VHost}})
		})
		_, key := message.SplitRoute(it.route)
		it.route = message.AppendRoute(nil, d.Name, string(key))
		return true
	}
}

func (j *exchangeJob) cleanUp(ctx context.Context) error {
	if j.keepResources {
		return nil
	}
	up, err := j.r.connect(ctx, j.target, &j.nextURI)
	if err != nil {
		return err
	}
	defer up.close()
	if j.internalQueue == "" && j.chooseNames(up) != nil || len(j.internalQueue+" A") > maxNameBytes {
		return nil // the link has declared nothing
	}
	return j.r.retireQueue(ctx, up, j.internalQueue, false, &wire.ExchangeDelete{Exchange: j.internalQueue + " A"},
		&wire.ExchangeDelete{Exchange: j.internalQueue + " B"})
}
