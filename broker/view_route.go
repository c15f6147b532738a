package broker

import (
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
)

// RouteTrace describes where a message would currently be routed.
type RouteTrace struct {
	Queues    []string       // sorted
	Exchanges []string       // the exchanges that it would pass through, in order
	Via       []meta.Binding // the bindings to the queues that match the routing key
}

// TraceRoute routes a test message without publishing it. It returns false if the exchange does not
// exist. It follows the CC and BCC headers, but ignores message delays and deduplication.
func (b *Broker) TraceRoute(vhost, source, key string, headers message.Table) (t RouteTrace, ok bool) {
	m := exchange.Message{Key: []byte(key)}
	if len(headers) > 0 {
		m.Headers = message.AppendTable(nil, headers)[4:]
	}
	passed, ok := t.follow(b, meta.Name{VHost: vhost, Name: source}, m)
	if !ok {
		return t, false
	}
	for _, x := range passed { // mu is not held, because there may be very many bindings
		t.Exchanges = append(t.Exchanges, x.def.Name)
		all := []meta.Binding{{VHost: vhost, Dest: key, Key: key}} // the default exchange's implicit binding
		if x.def.Name != "" {
			all = b.Views.BindingsFrom(x.name())
		}
		for _, bd := range all {
			if _, found := slices.BinarySearch(t.Queues, bd.Dest); found && !bd.ToExchange &&
				b.bindingMatches(x.def, &bd, m) {
				t.Via = append(t.Via, bd)
			}
		}
	}
	return t, true
}

// follow sets t.Queues, and returns the exchanges that the message passes through.
func (t *RouteTrace) follow(b *Broker, source meta.Name, m exchange.Message) (passed []*exchangeRef, ok bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	v := b.vhosts[source.VHost]
	if v == nil || v.exchanges[source.Name] == nil {
		return nil, false
	}
	cc, _ := parseCC(m.Headers) // a publish reports an invalid header
	rt := router{skipStateful: true}
	rt.reset(&b.topology)
	rt.route(v.exchanges[source.Name], routingInput{Message: m, extraKeys: cc.keys}, nil)
	for _, q := range rt.queues {
		t.Queues = append(t.Queues, q.Options().Name)
	}
	slices.Sort(t.Queues)
	return rt.visited, true
}

// bindingMatches reports whether an exchange with only this binding would route the message. For
// exchange types that pick one of their bindings, every binding to the chosen queue therefore
// matches.
func (b *Broker) bindingMatches(x *meta.Exchange, bd *meta.Binding, m exchange.Message) bool {
	if x.Name == "" {
		return true
	}
	o := b.routerOptions(x)
	o.Local = nil // the destination below is a placeholder
	r, err := exchange.New(x.Kind, o)
	if err != nil {
		return false
	}
	r = r.Bind(exchange.Binding{Dest: exchange.Dest{ID: 1}, Key: bd.Key, Args: bd.Arguments})
	return len(r.Route(m, nil)) > 0
}
