package link

import (
	"context"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
)

// The default exchange replaces a message's routing key with the name of the queue, but dead-lettering, MQTT and some
// consumers need the original key. With dest-keep-route, this cluster stores the original route with the message. AMQP
// cannot ask another broker for that, so the message goes through an inlet there: a fanout exchange that leads only to
// the queue.

// readKeepRoute reads dest-keep-route. It must follow dest-unroutable.
func (s *shovel) readKeepRoute(p *params) {
	if p.flag(&s.keepRoute, "dest-keep-route"); !s.keepRoute {
		return
	}
	if s.dest.queue == "" || s.source.amqp10 != nil {
		p.problem("'dest-keep-route' needs 'dest-queue', and does not work with AMQP 1.0")
	}
	for _, u := range s.dest.uris {
		if !s.dest.isLocal(u) { // a local URI in the same list uses the inlet too, because items outlive a connection
			s.inlet, s.holdUnroutable = inletName(s.dest.queue), true
		}
	}
}

func inletName(queue string) string {
	name := "shovel to: " + queue
	if len(name) <= maxNameBytes {
		return name
	}
	suffix := " " + digest(queue)[:16]
	return string(message.TrimPartialRune([]byte(name[:maxNameBytes-len(suffix)]))) + suffix
}

// declareInlet declares and binds the inlet. It lives as long as the queue, not the shovel, because clients such as
// Celery publish a retry to the exchange from which the message came.
func (s *shovel) declareInlet(ctx context.Context, e *endpoint) error {
	return e.run(ctx, &wire.ExchangeDeclare{Exchange: s.inlet, Type: "fanout", Durable: true, AutoDelete: true},
		&wire.QueueBind{Queue: s.dest.queue, Exchange: s.inlet})
}

// routeOf returns where the destination publishes an item.
func (s *shovel) routeOf(it *item) (exchange, key []byte) {
	if _, key = message.SplitRoute(it.route); s.inlet != "" && (string(key) != s.dest.queue || hasCCHeader(it.props)) {
		return []byte(s.inlet), key
	}
	return s.dest.routeOf(it.route)
}
