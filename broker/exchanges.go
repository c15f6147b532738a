package broker

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// exchangeRef is an exchange's entry in the topology. Publishers cache a pointer to it, and check
// deleted before they use it.
type exchangeRef struct {
	def         *meta.Exchange
	vhost       *vhost
	applied     *appliedPolicies // nil if no policy applies
	counts      publishCounts
	alternate   string // name of the alternate exchange, or empty
	routes      atomic.Pointer[routes]
	deleted     atomic.Bool
	behaviors   atomic.Pointer[[]statefulExchange] // nil for a plain exchange; see stateful
	unknownType bool                               // the type is not supported, so clients cannot publish to it
	deferral    uint64                             // identifies the deferred auto-delete; guarded by Broker.mu
}

// routes is an immutable snapshot of an exchange's bindings. Every change stores a new one, so a
// cached route is valid as long as the exchange has the same pointer.
type routes struct {
	exchange.Router
	partitions atomic.Pointer[[]*meta.Binding] // caches topology.partitionBindings
}

// addExchange creates the exchange that def describes, and adds it to its virtual host. mu must be
// held.
func (b *Broker) addExchange(def *meta.Exchange) {
	r, err := exchange.New(def.Kind, b.routerOptions(def))
	if err != nil {
		r = nullRouter{}
	}
	x := &exchangeRef{def: def, vhost: b.vhosts[def.VHost], unknownType: err != nil}
	x.applyPolicies()
	if old := b.exchangesByID[def.ID]; old != nil { // its deletion was rolled back
		x.setStateful(old.stateful())
	} else if all, err := b.newStateful(def); err != nil {
		b.opt.Logger.Error("cannot create the exchange's backing queue; it will route without delaying or deduplicating messages",
			"vhost", def.VHost, "exchange", def.Name, "err", err)
	} else {
		x.setStateful(all)
	}
	x.routes.Store(&routes{Router: r})
	b.delayByPolicy(x)
	x.vhost.exchanges[def.Name] = x
	x.vhost.exchangeNames.add(def.Name)
	b.exchangesByID[def.ID] = x
	b.parking.RouteAdded(queue.RouteOf(def.VHost, def.Name, ""))
}

// nullRouter is the router of an exchange with an unknown type, which only an import can create. It
// routes no messages.
type nullRouter struct{}

// Bind ignores the binding.
func (n nullRouter) Bind(exchange.Binding) exchange.Router { return n }

// Unbind ignores the binding.
func (n nullRouter) Unbind(exchange.Binding) exchange.Router { return n }

// Route finds no destination.
func (nullRouter) Route(_ exchange.Message, out []exchange.Dest) []exchange.Dest { return out }

// KeyOnly returns true, because the result is the same for every message.
func (nullRouter) KeyOnly() bool { return true }

// PerKey returns false, because further routing keys would not match either.
func (nullRouter) PerKey() bool { return false }

func (v *vhost) exchange(name string) (*exchangeRef, error) {
	if x := v.exchanges[name]; x != nil {
		return x, nil
	}
	return nil, message.Errorf(message.NotFound, "no exchange '%s' in vhost '%s'", name, v.name)
}

// checkNotDefault refuses an operation on the default exchange.
func checkNotDefault(name string) error {
	if name == "" {
		return message.Errorf(message.AccessRefused, "operation not permitted on the default exchange")
	}
	return nil
}

// DeclareExchange handles exchange.declare.
func (s *Session) DeclareExchange(m *ExchangeDeclare, reply func(error)) {
	m.Exchange = stripLineBreaks(m.Exchange)
	// Patterns may be slow, so check the permissions before taking mu.
	accessErr, alternateErr := s.checkAccess(Configure, "exchange", m.Exchange), s.checkAlternateAccess(m)
	if m.Passive {
		accessErr = s.checkPassiveAccess("exchange", m.Exchange)
	}
	if accessErr == nil && !m.Passive {
		s.b.prematch(s.vhost.name, policyTarget{m.Exchange, "exchanges"})
	}
	s.updateTopology(reply, func() ([]meta.Change, error) {
		if err := checkNotDefault(m.Exchange); err != nil {
			return nil, err
		}
		if m.Passive {
			_, err := s.vhost.exchange(m.Exchange)
			return nil, cmp.Or(accessErr, err)
		}
		if accessErr != nil {
			return nil, accessErr
		}
		return s.declareExchange(m, alternateErr)
	})
}

// declareExchange creates an exchange, or checks that the existing one is equivalent. mu must be
// held.
func (s *Session) declareExchange(m *ExchangeDeclare, alternateErr error) ([]meta.Change, error) {
	if err := s.checkExchangeType(m.Type); err != nil {
		return nil, err
	}
	if x := s.vhost.exchanges[m.Exchange]; x != nil {
		err := x.checkEquivalent(m)
		if err == nil {
			x.deferral++ // ends a deferred auto-delete, because the client is about to bind
		}
		return nil, err
	}
	if strings.HasPrefix(m.Exchange, "amq.") {
		return nil, message.Errorf(message.AccessRefused, "exchange name '%s' contains reserved prefix 'amq.*'",
			m.Exchange)
	}
	if alternateErr != nil {
		return nil, alternateErr
	}
	if err := exchange.CheckDeclare(m.Type, m.Arguments); err != nil {
		return nil, err
	}
	if err := s.b.Limits.checkNewExchange(m.Type); err != nil {
		return nil, err
	}
	if err := s.b.checkHidesNoStream(s.vhost, m.Exchange, m.Arguments); err != nil {
		return nil, err
	}
	if err := s.checkExchangeLimit(m.Exchange); err != nil {
		return nil, err
	}
	return s.b.newExchange(meta.Exchange{VHost: s.vhost.name, Name: m.Exchange, Kind: m.Type, Durable: m.Durable,
		AutoDelete: m.AutoDelete, Internal: m.Internal, Arguments: m.Arguments}), nil
}

// newExchange creates an exchange that does not exist yet. It assigns the id, and records the user
// who makes the current change. mu must be held.
func (b *Broker) newExchange(def meta.Exchange) []meta.Change {
	id, cs := b.meta.NextID()
	def.ID, def.User = id, b.events.actor
	b.addExchange(&def)
	cs = append(cs, b.meta.PutExchange(&def)...)
	cs = append(cs, b.Links.restoreBindings(&def)...)
	return append(cs, b.StateQueues.createFor(b.exchangesByID[id])...)
}

// checkExchangeType refuses an unknown exchange type. RabbitMQ checks the type even if the exchange
// exists.
func (s *Session) checkExchangeType(kind string) error {
	switch {
	case exchange.IsKnownType(kind), kind == exchange.FederationUpstream && s.b.Links.allowsFederationExchanges():
		return nil
	// On this error, a federation link falls back to a fanout exchange.
	case s.b.Compat.unknownTypeClosesConnection, kind == exchange.FederationUpstream:
		return message.Errorf(message.CommandInvalid, "unknown exchange type '%s'", kind)
	}
	return message.Errorf(message.PreconditionFailed, "unknown exchange type '%s'", kind)
}

// checkAlternateAccess checks the permissions that RabbitMQ requires for alternate-exchange: read
// on the new exchange and write on the alternate exchange.
func (s *Session) checkAlternateAccess(m *ExchangeDeclare) error {
	a, ok := m.Arguments.Get("alternate-exchange")
	if !ok {
		return nil
	}
	name, ok := a.(string)
	if !ok {
		return message.Errorf(message.PreconditionFailed,
			"invalid type '%s' for arg 'alternate-exchange' in exchange '%s' in vhost '%s'",
			message.TypeName(a), m.Exchange, s.vhost.name)
	}
	if err := s.checkAccess(Read, "exchange", m.Exchange); err != nil {
		return err
	}
	return s.checkAccess(Write, "exchange", name)
}

// checkEquivalent refuses a declare that differs from the existing exchange. The error names the
// first difference, in RabbitMQ's order.
func (x *exchangeRef) checkEquivalent(m *ExchangeDeclare) error {
	d := x.def
	differs := func(arg string, received, current any) error {
		return message.Errorf(message.PreconditionFailed,
			"inequivalent arg '%s' for exchange '%s' in vhost '%s': received %v but current is %v",
			arg, d.Name, d.VHost, received, current)
	}
	quote := func(v any) string { return "'" + message.TermText(v) + "'" }
	describe := func(v any) string { return fmt.Sprintf("the value %s of type '%s'", quote(v), message.TypeName(v)) }
	switch {
	case m.Type != d.Kind:
		return differs("type", quote(erlangAtom(m.Type)), quote(erlangAtom(d.Kind)))
	case m.Durable != d.Durable:
		return differs("durable", quote(m.Durable), quote(d.Durable))
	case m.AutoDelete != d.AutoDelete:
		return differs("auto_delete", quote(m.AutoDelete), quote(d.AutoDelete))
	case m.Internal != d.Internal:
		return differs("internal", quote(m.Internal), quote(d.Internal))
	}
	got, gotSet := m.Arguments.Get("alternate-exchange")
	have, haveSet := d.Arguments.Get("alternate-exchange")
	switch {
	case gotSet && haveSet && !reflect.DeepEqual(got, have):
		return differs("alternate-exchange", quote(got), quote(have))
	case gotSet && !haveSet:
		return differs("alternate-exchange", describe(got), "none")
	case haveSet && !gotSet:
		return differs("alternate-exchange", "none", describe(have))
	}
	return nil
}

// erlangAtom formats an exchange type as in RabbitMQ's errors. It is an Erlang atom, which needs
// quotes if it contains a dash.
func erlangAtom(kind string) string {
	if strings.Contains(kind, "-") {
		return "'" + kind + "'"
	}
	return kind
}

// DeleteExchange handles exchange.delete. As in RabbitMQ, it succeeds if the exchange does not
// exist.
func (s *Session) DeleteExchange(m *ExchangeDelete, reply func(error)) {
	m.Exchange = stripLineBreaks(m.Exchange)
	accessErr := s.checkAccess(Configure, "exchange", m.Exchange)
	s.b.mu.RLock()
	x := s.vhost.exchanges[m.Exchange]
	counts := m.IfUnused && accessErr == nil && x != nil && x.stateQueue(delayedState) != nil &&
		!s.b.meta.HasBindings(x.name())
	delays := accessErr == nil && x != nil && (x.delayed() != nil || x.stateQueue(delayedState) != nil)
	s.b.mu.RUnlock()
	drop := func(reply func(error)) {
		if !counts {
			s.deleteExchange(m, accessErr, replicatedCount{}, reply)
			return
		}
		s.b.scheduler.spawn(func() { s.deleteExchange(m, nil, s.b.countReplicated(x), reply) })
	}
	if delays && !m.IfUnused {
		s.deleteExchangeAudited(x, reply, drop)
	} else {
		drop(reply)
	}
}

func (s *Session) deleteExchange(m *ExchangeDelete, accessErr error, count replicatedCount, reply func(error)) {
	s.updateTopology(reply, func() ([]meta.Change, error) {
		if err := checkNotDefault(m.Exchange); err != nil {
			return nil, err
		}
		if accessErr != nil {
			return nil, accessErr
		}
		if strings.HasPrefix(m.Exchange, "amq.") && s.vhost.exchanges[m.Exchange] != nil {
			return nil, message.Errorf(message.AccessRefused,
				"deletion of system exchange '%s' in vhost '%s' not allowed", m.Exchange, s.vhost.name)
		}
		x := s.vhost.exchanges[m.Exchange]
		if x == nil {
			return nil, nil
		}
		if m.IfUnused {
			if err := s.b.checkUnused(x, count); err != nil {
				return nil, err
			}
		}
		return s.b.dropExchange(x), nil
	})
}

func (x *exchangeRef) name() meta.Name { return meta.Name{VHost: x.def.VHost, Name: x.def.Name} }

// dropExchange deletes x, and then every auto-delete exchange that loses its last binding as a
// result. mu must be held.
func (b *Broker) dropExchange(x *exchangeRef) []meta.Change {
	b.Links.rememberBindings(x.def)
	removed, cs := b.removeExchange(x)
	cs = append(cs, b.StateQueues.deleteFor(x)...)
	return append(cs, b.removeRoutes(removed, exchange.Dest{ID: x.def.ID, Exchange: true})...)
}

// removeExchange removes an exchange from the topology. It returns the bindings that were deleted
// with it, whose routes the caller must remove. mu must be held.
func (b *Broker) removeExchange(x *exchangeRef) (removed []*meta.Binding, cs []meta.Change) {
	x.deleted.Store(true)
	delete(x.vhost.exchanges, x.def.Name)
	x.vhost.exchangeNames.remove(x.def.Name)
	b.dropStateful(x)
	return b.meta.DeleteExchange(x.name())
}

// routerOptions returns the options for the router of an exchange.
func (b *Broker) routerOptions(x *meta.Exchange) exchange.Options {
	o := exchange.Options{Arguments: x.Arguments, Rand: b.random.next,
		StrictNumberTypes: b.Compat.rules != queue.Rules310}
	if b.opt.Cluster != nil {
		o.Local = b.hostsQueue
	}
	return o
}
