package broker

import (
	"strings"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// addRoute adds a binding to the routes of its source exchange. mu must be held.
func (b *Broker) addRoute(bd *meta.Binding) {
	v := b.vhosts[bd.VHost]
	x := v.exchanges[bd.Source]
	d, ok := v.dest(bd)
	if x == nil || !ok {
		return
	}
	x.routes.Store(&routes{Router: x.routes.Load().Bind(exchange.Binding{Dest: d, Key: bd.Key, Args: bd.Arguments})})
	b.parking.RouteAdded(queue.RouteOf(bd.VHost, bd.Source, ""))
	for _, s := range x.stateful() {
		s.onBind(b, d)
	}
}

// dest returns the queue or exchange that a binding leads to, or false if it does not exist.
func (v *vhost) dest(bd *meta.Binding) (exchange.Dest, bool) {
	if bd.ToExchange {
		if x := v.exchanges[bd.Dest]; x != nil {
			return exchange.Dest{ID: x.def.ID, Exchange: true}, true
		}
		return exchange.Dest{}, false
	}
	if q := v.queues[bd.Dest]; q != nil {
		return exchange.Dest{ID: q.def.ID}, true
	}
	return exchange.Dest{}, false
}

// removeRoutes removes deleted bindings from the routes of their source exchanges, and calls
// autoDeleteExchange for each auto-delete exchange that loses its last binding. d is the destination to use for a
// binding whose queue or exchange is already deleted. mu must be held.
func (b *Broker) removeRoutes(removed []*meta.Binding, d exchange.Dest) (cs []meta.Change) {
	for _, bd := range removed {
		x := b.removeRoute(bd, d)
		if x != nil && x.def.AutoDelete && !b.meta.HasBindings(x.name()) {
			cs = append(cs, b.autoDeleteExchange(x)...)
		}
	}
	return cs
}

// removeRoute removes the route of one binding. It returns the source exchange, or nil if the
// exchange is also deleted.
func (b *Broker) removeRoute(bd *meta.Binding, d exchange.Dest) *exchangeRef {
	v := b.vhosts[bd.VHost]
	x := v.exchanges[bd.Source]
	if x == nil {
		return nil
	}
	if dest, ok := v.dest(bd); ok {
		d = dest
	}
	x.routes.Store(&routes{Router: x.routes.Load().Unbind(exchange.Binding{Dest: d, Key: bd.Key, Args: bd.Arguments})})
	return x
}

// BindQueue handles queue.bind.
func (s *Session) BindQueue(m *QueueBind, reply func(error)) {
	s.changeBinding(s.newBinding(m.Exchange, m.Queue, m.RoutingKey, m.Arguments), s.bind, reply)
}

// BindSubscription is BindQueue for a client that has asked for a topic, and cannot remove the binding. A new binding
// names the user; see CheckSubscriptions.
func (s *Session) BindSubscription(m *QueueBind, reply func(error)) {
	bd := s.newBinding(m.Exchange, m.Queue, m.RoutingKey, m.Arguments)
	if !s.b.Version.MixedCluster() {
		bd.Subscriber = s.opt.User.Name()
	}
	s.changeBinding(bd, s.bind, reply)
}

// BindExchange handles exchange.bind.
func (s *Session) BindExchange(m *ExchangeBind, reply func(error)) {
	bd := s.newBinding(m.Source, m.Destination, m.RoutingKey, m.Arguments)
	bd.ToExchange = true
	s.changeBinding(bd, s.bind, reply)
}

// UnbindQueue handles queue.unbind. As in RabbitMQ, it succeeds if the binding does not exist.
func (s *Session) UnbindQueue(m *QueueUnbind, reply func(error)) {
	s.changeBinding(s.newBinding(m.Exchange, m.Queue, m.RoutingKey, m.Arguments), s.unbind, reply)
}

// UnbindExchange handles exchange.unbind.
func (s *Session) UnbindExchange(m *ExchangeUnbind, reply func(error)) {
	bd := s.newBinding(m.Source, m.Destination, m.RoutingKey, m.Arguments)
	bd.ToExchange = true
	s.changeBinding(bd, s.unbind, reply)
}

// changeBinding checks the permissions, and then calls change with mu held. topicErr is the result
// of the topic permission check; it applies only if the source is a topic exchange.
func (s *Session) changeBinding(
	bd *meta.Binding, change func(bd *meta.Binding, topicErr error) ([]meta.Change, error), reply func(error),
) {
	if err := s.checkBindAccess(bd); err != nil {
		reply(err)
		return
	}
	topicErr := s.checkTopicAccessByName(Read, bd.Source, bd.Key)
	var replay replayRequest
	s.updateTopology(func(err error) {
		if err != nil {
			reply(err)
			return
		}
		replay.await(s, func() { reply(nil) }) // all nodes use the binding now, so the history leaves no gap
	}, func() ([]meta.Change, error) {
		r := s.vhost.replayFor(bd)
		absent := r.state != nil && !s.b.meta.HasBinding(bd)
		cs, err := change(bd, topicErr)
		if absent && s.b.meta.HasBinding(bd) {
			replay = r
		}
		return cs, err
	})
}

// newBinding returns the definition of a binding to a queue in the session's virtual host.
func (s *Session) newBinding(source, dest, key string, args message.Table) *meta.Binding {
	return &meta.Binding{VHost: s.vhost.name, Source: stripLineBreaks(source),
		Dest: stripLineBreaks(dest), Key: key, Arguments: args}
}

// stripLineBreaks removes line breaks from the name of a queue or exchange, so that a script that
// sends a line of a file as a name gets the intended queue. RabbitMQ does this when the name is
// declared, bound or deleted, but not when it is used.
func stripLineBreaks(name string) string {
	if strings.ContainsAny(name, "\r\n") {
		return strings.NewReplacer("\r", "", "\n", "").Replace(name)
	}
	return name
}

// checkBindAccess checks the names of both ends of a binding, and the permissions that RabbitMQ
// requires: write on the destination and read on the source.
func (s *Session) checkBindAccess(bd *meta.Binding) error {
	kind := "queue"
	if bd.ToExchange {
		kind = "exchange"
		if err := checkNotDefault(bd.Dest); err != nil {
			return err
		}
	}
	if err := checkNotDefault(bd.Source); err != nil {
		return err
	}
	if !bd.ToExchange && s.b.Compat.repliesRouted && strings.HasPrefix(bd.Dest, replyPrefix) {
		return message.Errorf(message.AccessRefused, "cannot bind or unbind to a volatile (direct reply-to) queue")
	}
	if err := s.checkAccess(Write, kind, bd.Dest); err != nil {
		return err
	}
	return s.checkAccess(Read, "exchange", bd.Source)
}

// bind creates a binding unless it exists. mu must be held.
func (s *Session) bind(bd *meta.Binding, topicErr error) ([]meta.Change, error) {
	x, err := s.vhost.exchange(bd.Source)
	if err != nil {
		return nil, err
	}
	if bd.ToExchange {
		_, err = s.vhost.exchange(bd.Dest)
	} else {
		_, err = s.findQueue(bd.Dest)
	}
	if err != nil {
		return nil, err
	}
	if topicErr != nil && x.def.Kind == "topic" {
		return nil, topicErr
	}
	b := exchange.Binding{Dest: exchange.Dest{Exchange: bd.ToExchange}, Key: bd.Key, Args: bd.Arguments}
	if err := exchange.CheckBinding(x.def.Kind, x.def.Arguments, b); err != nil {
		return nil, err
	}
	cs, added := s.b.meta.PutBinding(bd)
	if added {
		s.b.addRoute(bd)
	}
	return cs, nil
}

// unbind removes a binding if it exists. mu must be held.
func (s *Session) unbind(bd *meta.Binding, topicErr error) ([]meta.Change, error) {
	x := s.vhost.exchanges[bd.Source]
	if x == nil {
		s.vhost.forgetLinkBinding(bd)
		return nil, nil
	}
	if topicErr != nil && x.def.Kind == "topic" {
		return nil, topicErr
	}
	if !s.b.meta.HasBinding(bd) {
		return nil, nil
	}
	if !bd.ToExchange {
		if _, err := s.findQueue(bd.Dest); err != nil {
			return nil, err
		}
	}
	cs, _ := s.b.meta.DeleteBinding(bd)
	return append(cs, s.b.removeRoutes([]*meta.Binding{bd}, exchange.Dest{})...), nil
}
