package broker

import (
	"slices"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// destination is where a redrive sends a message: directly to a queue, or through an exchange.
type destination struct {
	queue    *string // if not nil, the message goes directly to this queue
	exchange string
	keys     []string // the routing key, followed by the CC keys
	native   []byte   // the envelope, which can have an MQTT topic
	unknown  bool     // x-death does not name a valid destination
}

// destination determines where a message goes, from the job's options and the message's x-death
// header.
func (r *redrive) destination(p *message.Properties, m *queue.BrowsedMessage) (d destination) {
	from, key := message.SplitRoute(m.Route)
	d.exchange, d.keys, d.native = string(from), []string{string(key)}, m.Native
	if d.queue = r.opt.Queue; d.queue != nil {
		return d
	}
	if r.opt.Exchange != nil {
		d.exchange = *r.opt.Exchange
		if r.opt.RoutingKey != nil {
			d.keys[0] = *r.opt.RoutingKey
		}
		return d
	}
	if m.Parked != nil { // x-death does not have its last death yet
		if !r.opt.ToExchange {
			d.queue = &r.Queue
		}
		return d
	}
	deaths, _ := p.Headers.Get("x-death")
	list, _ := deaths.(message.Array)
	if len(list) == 0 {
		d.unknown = true
		return d
	}
	newest, _ := list[0].(message.Table)
	if x, ok := stringField(newest, "exchange"); ok {
		d.exchange = x
	}
	keys, _ := newest.Get("routing-keys")
	if a, _ := keys.(message.Array); len(a) > 0 {
		d.keys = nil
		for _, k := range a {
			if k, ok := k.(string); ok && len(k) <= maxNameBytes {
				d.keys = append(d.keys, k)
			}
		}
	}
	if d.unknown = len(d.keys) == 0 || len(d.exchange) > maxNameBytes; !r.opt.ToExchange {
		name, ok := stringField(newest, "queue")
		d.queue, d.unknown = &name, d.unknown || !ok
	}
	return d
}

// stringField returns a string field of a table, or false if it is missing or has another type.
func stringField(t message.Table, name string) (string, bool) {
	v, _ := t.Get(name)
	s, ok := v.(string)
	return s, ok
}

// targets returns the target queues of a message. Exchanges neither delay the message nor drop it
// as a duplicate, because it has already passed them once. An error means that the user lacks a
// permission.
func (r *redrive) targets(d *destination, p *message.Properties) ([]*queue.Queue, error) {
	s := r.s
	if d.unknown {
		return nil, nil
	}
	accessErr, topicErr := s.checkMoveAccess(d)
	s.b.mu.RLock()
	defer s.b.mu.RUnlock()
	if s.vhost.deleted {
		return nil, nil
	}
	if d.queue != nil {
		q := s.vhost.queues[*d.queue]
		if q == nil {
			return nil, nil
		}
		if accessErr != nil {
			return nil, accessErr
		}
		return []*queue.Queue{q.Queue}, s.checkOwner(q)
	}
	x := s.vhost.exchanges[d.exchange]
	if x == nil {
		return nil, nil
	}
	if accessErr != nil {
		return nil, accessErr
	}
	if topicErr != nil && x.def.Kind == "topic" {
		return nil, topicErr
	}
	return r.route(x, d, p), nil
}

// checkMoveAccess checks the permissions for a destination, which need not exist. topicErr applies
// only if the destination is a topic exchange. It covers every routing key, as a publish with CC does.
func (s *Session) checkMoveAccess(d *destination) (err, topicErr error) {
	if d.queue != nil {
		return s.checkAccess(Write, "queue", *d.queue), nil
	}
	for _, key := range d.keys {
		if topicErr = s.checkTopicAccessByName(Write, d.exchange, key); topicErr != nil {
			break
		}
	}
	return s.checkAccess(Write, "exchange", d.exchange), topicErr
}

// route returns the queues that an exchange routes the message to. mu must be held for reading.
func (r *redrive) route(x *exchangeRef, d *destination, p *message.Properties) []*queue.Queue {
	m := routingInput{extraKeys: d.keys[1:]}
	m.Key, m.Props = []byte(d.keys[0]), p.Append(nil)
	if h := message.AppendTable(nil, p.Headers); len(p.Headers) > 0 {
		m.Headers = h[4:]
	}
	r.router.skipStateful = true
	r.router.reset(&r.s.b.topology)
	r.router.route(x, m, &queue.Message{Content: queue.Content{Native: d.native}})
	return r.router.queues
}

const (
	redriveCountHeader = queue.RedriveCountHeader
	redriveFromHeader  = queue.RedriveFromHeader
)

// redrivenMessage returns the message to publish. It removes the death and delivery count headers,
// because a consumer or queue that checks them would give up on the message immediately. If it is signed,
// it says who has sent it and when, for the history.
func (r *redrive) redrivenMessage(
	m *queue.BrowsedMessage, p *message.Properties, d *destination, signed bool,
) queue.Message {
	old, _ := p.Headers.Get(redriveCountHeader)
	count, _ := message.Int(old)
	kept := slices.DeleteFunc(p.Headers, func(f message.Field) bool {
		return isDeathHeader(f.Name) || f.Name == "x-delivery-count" || f.Name == redriveCountHeader ||
			f.Name == redriveFromHeader || f.Name == history.RedriveByHeader || f.Name == history.RedriveAtHeader
	})
	p.Headers = append(kept, message.Field{Name: redriveCountHeader, Value: max(count, 0) + 1},
		message.Field{Name: redriveFromHeader, Value: r.Queue})
	if signed {
		p.Headers = append(p.Headers, message.Field{Name: history.RedriveByHeader, Value: r.s.opt.User.Name()},
			message.Field{Name: history.RedriveAtHeader, Value: r.s.b.Now().UnixMilli()})
	}
	p.Flags |= message.FlagHeaders
	c := queue.Content{Route: message.AppendRoute(nil, d.exchange, d.keys[0]), Props: p.Append(nil), Body: m.Body,
		Native: m.Native}
	out := queue.Message{Content: c, Persistent: p.DeliveryMode == 2, Priority: p.Priority, TTL: -1, Republished: true}
	if p.Has(message.FlagExpiration) {
		if ms, err := parseExpiration(p.Expiration); err == nil {
			out.TTL = ms
		}
	}
	return out
}
