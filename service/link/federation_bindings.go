package link

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
)

// boundFromArgument lists the downstreams that a binding has come through, newest first.
const boundFromArgument = "x-bound-from"

const (
	// A link repeats its bindings, because AMQP does not report that one was deleted. It does so soon after connecting,
	// when a previous owner may still have been switching suffixes, and then rarely.
	firstBindingCheck    = 2 * time.Second
	bindingCheckInterval = 30 * time.Second
	// bindingsPerCall bindings share one round trip.
	bindingsPerCall = 200
	// stallTimeout is how long a call waits on the consumer's connection before it assumes that the mailbox is full.
	stallTimeout = 2 * time.Second
)

// internalExchange is one of the two internal exchanges of a link.
type internalExchange struct {
	j            *exchangeJob
	up           *endpoint
	name, suffix string
	bound        map[string]*wire.ExchangeBind // the bindings that this connection has made, by key and arguments
}

func (j *exchangeJob) newInternalExchange(up *endpoint, suffix string) *internalExchange {
	return &internalExchange{j, up, j.internalQueue + " " + suffix, suffix, map[string]*wire.ExchangeBind{}}
}

func (x *internalExchange) exists(ctx context.Context) (bool, error) {
	err := x.up.run(ctx, &wire.ExchangeDeclare{Exchange: x.name, Passive: true})
	if hasCode(err, message.NotFound) {
		return false, nil
	}
	return err == nil, err
}

func (x *internalExchange) declare(ctx context.Context, kind string) error {
	j := x.j
	args := message.Table{{Name: broker.InternalPurposeArgument, Value: "federation"}}
	if kind == exchange.FederationUpstream {
		args = append(args, message.Table{{Name: "x-max-hops", Value: j.maxHops},
			{Name: "x-downstream-name", Value: j.cluster}, {Name: "x-downstream-vhost", Value: j.r.def.VHost}}...)
	}
	err := x.up.run(ctx, &wire.ExchangeDeclare{Exchange: x.name, Type: kind, Durable: true, AutoDelete: true,
		Internal: true, Arguments: args})
	if kind == exchange.FederationUpstream && (hasCode(err, message.CommandInvalid) ||
		hasCode(err, message.PreconditionFailed) && strings.Contains(err.Error(), "exchange type")) {
		return errNoExchangeType
	}
	return err
}

// replace gives x all bindings, and then deletes old.
func (x *internalExchange) replace(ctx context.Context, old *internalExchange) error {
	if err := x.up.run(ctx, &wire.QueueBind{Queue: x.j.internalQueue, Exchange: x.name}); err != nil {
		return err
	}
	if err := x.syncBindings(ctx); err != nil {
		return err
	}
	// A partitioned node must not delete the exchange that the link's next owner is building.
	if err := x.j.r.m.store.CatchUp(ctx); err != nil {
		return inStep("cannot confirm that this node still runs the link", err)
	}
	return x.up.run(ctx, &wire.ExchangeDelete{Exchange: old.name})
}

// maintain keeps the bindings up to date until ctx ends.
func (x *internalExchange) maintain(ctx context.Context) error {
	check := time.NewTimer(firstBindingCheck)
	defer check.Stop()
	for {
		var err error
		select {
		case <-ctx.Done():
			return nil
		case <-x.j.r.bindingsChanged:
			err = x.withoutStalling(ctx, x.syncBindings)
		case <-check.C:
			started := time.Now()
			err = x.withoutStalling(ctx, x.repair)
			check.Reset(max(bindingCheckInterval, 100*time.Since(started))) // many bindings must not load the upstream
		}
		if err != nil {
			return err
		}
	}
}

// withoutStalling runs f, which must be repeatable. While the mailbox is full, the link reads no replies from the
// consumer's connection, so f then gets a connection of its own.
func (x *internalExchange) withoutStalling(ctx context.Context, f func(context.Context) error) error {
	consumer, j := x.up, x.j
	if full, _ := consumer.usage(); !full {
		attempt, cancel := context.WithTimeout(ctx, stallTimeout)
		defer cancel()
		if err := f(attempt); !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
	up, err := j.r.connectTo(ctx, j.target, consumer.uri)
	if err != nil {
		return err
	}
	defer func() { _, x.up = up.close(), consumer }()
	x.up = up
	return f(ctx)
}

// repair sends all bindings again. If another link with the same names has switched suffixes, it adopts that link's
// exchange; switching back would make the two delete each other's exchange forever.
func (x *internalExchange) repair(ctx context.Context) error {
	exists, err := x.exists(ctx)
	if err != nil {
		return err
	}
	if !exists {
		other := map[string]string{"A": "B", "B": "A"}[x.suffix]
		*x = *x.j.newInternalExchange(x.up, other)
		if err := x.up.run(ctx, &wire.ExchangeDeclare{Exchange: x.name, Passive: true}); err != nil {
			return err
		}
	}
	return x.updateBindings(ctx, true)
}

func (x *internalExchange) syncBindings(ctx context.Context) error {
	return x.updateBindings(ctx, false)
}

// updateBindings adds the missing bindings, or all of them if repeat is true, and then removes the stale ones. Local
// bindings that differ only in their destination share one binding on the upstream.
func (x *internalExchange) updateBindings(ctx context.Context, repeat bool) error {
	wanted := map[string]*wire.ExchangeBind{}
	var changes []wire.Method
	for _, b := range *x.j.r.bindings.Load() {
		args, ok := x.bindingArguments(b)
		id := string(message.AppendTable(message.AppendShortString(nil, b.Key), args))
		if !ok || wanted[id] != nil {
			continue
		}
		wanted[id] = &wire.ExchangeBind{Destination: x.name, Source: x.j.r.def.upstreamName, RoutingKey: b.Key,
			NoWait: true, Arguments: args}
		if repeat || x.bound[id] == nil {
			changes = append(changes, wanted[id])
		}
	}
	for id, m := range x.bound {
		if wanted[id] == nil {
			changes = append(changes, (*wire.ExchangeUnbind)(m))
		}
	}
	for batch := range slices.Chunk(changes, bindingsPerCall) {
		// The reply to this declaration shows that the upstream has accepted the whole batch.
		batch = append(batch, &wire.ExchangeDeclare{Exchange: x.name, Passive: true})
		if _, err := x.up.call(ctx, batch...); err != nil {
			return err
		}
	}
	x.bound = wanted
	return nil
}

// bindingArguments returns the arguments of a local binding on the upstream, or false if it travels no further.
func (x *internalExchange) bindingArguments(b *meta.Binding) (args message.Table, ok bool) {
	j, d := x.j, x.j.r.def
	hops, path := j.maxHops, arrayField(b.Arguments, boundFromArgument)
	if len(path) > 0 {
		last, _ := path[0].(message.Table)
		v, _ := last.Get("hops")
		left, _ := message.Int(v)
		hops = min(left-1, hops)
	}
	if hops <= 0 || exchange.HasVisited(path, x.up.clusterName, x.up.uri.VHost) {
		return nil, false
	}
	entry := message.Table{{Name: "cluster-name", Value: j.cluster}, {Name: "vhost", Value: d.VHost},
		{Name: "exchange", Value: d.VHost + ":" + d.Name + " " + x.suffix}, {Name: "hops", Value: int16(hops)}}
	args = slices.DeleteFunc(slices.Clone(b.Arguments),
		func(f message.Field) bool { return f.Name == boundFromArgument })
	args = append(args, message.Field{Name: boundFromArgument, Value: append(message.Array{entry}, path...)})
	// Brokers ignore the order of arguments when they compare bindings.
	slices.SortStableFunc(args, func(a, b message.Field) int { return cmp.Compare(a.Name, b.Name) })
	return args, true
}
