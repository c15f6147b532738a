package amqp10proto

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// decode stores the entries of the request's map in fields, whose values are *bool, *string or *message.Table.
func (r *request) decode(what string, fields map[string]any) error {
	if r.body.Type() != amqp10.Map {
		return failure(400, "the body must be a map")
	}
	for e := r.body.Elements(); e.Len() > 0; {
		key, v := string(e.Next().Bytes()), e.Next()
		ok := false
		switch field := fields[key].(type) {
		case *bool:
			*field, ok = v.Bool(), v.Type() == amqp10.Bool
		case *string:
			*field, ok = string(v.Bytes()), v.Type() == amqp10.String && len(v.Bytes()) <= maxShortString
		case *message.Table:
			var err error
			pairs := v.Elements()
			*field, err = convert.Table(v)
			ok = err == nil && (v.Type() == amqp10.Map && 2*len(*field) == pairs.Len() || v.Type() == amqp10.Null)
		}
		if !ok {
			return failure(400, "bad %s %.64q: it is unknown, or its value has the wrong type or is too long", what, key)
		}
	}
	return nil
}

// object builds a map with string keys.
type object struct {
	b            []byte
	start, pairs int
}

func newObject(dst []byte) (o object) {
	o.b, o.start = amqp10.Begin(dst)
	return o
}

// add appends a pair, whose value is a string, a bool, a uint32, a uint64, a []string or a message.Table.
func (o *object) add(key string, value any) {
	o.b = amqp10.AppendString(o.b, key)
	o.pairs++
	switch v := value.(type) {
	case string:
		o.b = amqp10.AppendString(o.b, v)
	case bool:
		o.b = amqp10.AppendWideBool(o.b, v) // rabbitmq-amqp-js-client reads the short encoding as false
	case uint32:
		o.b = amqp10.AppendUint(o.b, v)
	case uint64:
		o.b = amqp10.AppendUlong(o.b, v)
	case []string:
		o.b = wire.AppendArray(o.b, amqp10.String, v)
	case message.Table:
		o.b = convert.AppendMap(o.b, v)
	}
}

func (o *object) end() []byte { return amqp10.EndMap(o.b, o.start, o.pairs) }

// checkNames refuses line breaks, which AMQP 0-9-1 would remove from a name.
func checkNames(names ...string) error {
	for _, name := range names {
		if strings.ContainsAny(name, "\r\n") {
			return failure(400, "Bad name '%s': line feed and carriage return characters not allowed", name)
		}
	}
	return nil
}

func (r *request) checkNotReserved(kind, name string) error {
	if strings.HasPrefix(name, "amq.") {
		return failure(403, "%s '%s' in vhost '%s' starts with reserved prefix 'amq.'", kind, name, r.c.peer.vhost)
	}
	return checkNames(name)
}

func (r *request) getQueue(name string) (response, error) {
	if checkNames(name) != nil {
		return response{}, r.errQueueNotFound(name)
	}
	info, err := r.c.declareQueue(&broker.QueueDeclare{Queue: name, Passive: true})
	if ref, ok := r.c.broker.QueueRefByName(name); ok && hasCode(err, message.ResourceLocked) {
		info, err = broker.QueueInfo{Name: name}, nil // any connection may look at an exclusive queue
		info.Messages, _, info.Consumers = ref.Counts()
	}
	if hasCode(err, message.NotFound) {
		return response{}, r.errQueueNotFound(name)
	}
	if err != nil {
		return response{}, err
	}
	return r.describeQueue(200, info)
}

func (r *request) errQueueNotFound(name string) error {
	return failure(404, "queue '%s' in vhost '%s' not found", name, r.c.peer.vhost)
}

func (r *request) describeQueue(status int, info broker.QueueInfo) (response, error) {
	b := r.c.srv.opt.Broker
	def, kind := meta.Queue{AutoDelete: true}, "rabbit_volatile_queue"
	leader, replicas := b.NodeName(), []string{b.NodeName()}
	if q, ok := b.Views.Queue(r.c.peer.vhost, info.Name); ok {
		def, kind, leader = q.Queue, q.Type(), b.Replicas.AwaitLeader(r.c.srv.Context(), &q.Queue)
		replicas, _ = b.Nodes.MembersOf(&q.Queue)
		def.Arguments = b.Compat.ListedArguments(def.Arguments, kind)
	} else if !strings.HasPrefix(info.Name, replyPrefix) {
		return response{}, r.errQueueNotFound(info.Name)
	}
	o := newObject(nil)
	if leader != "" {
		o.add("leader", leader)
	}
	o.add("message_count", uint64(info.Messages))
	o.add("consumer_count", uint32(info.Consumers))
	o.add("name", info.Name)
	o.add("vhost", r.c.peer.vhost)
	o.add("durable", def.Durable)
	o.add("auto_delete", def.AutoDelete)
	o.add("exclusive", def.Exclusive)
	o.add("type", kind)
	o.add("arguments", def.Arguments)
	o.add("replicas", replicas)
	return response{status, o.end()}, nil
}

func (r *request) putQueue(name string) (response, error) {
	m := &broker.QueueDeclare{Queue: name, Durable: true}
	err := r.decode("queue property", map[string]any{
		"durable": &m.Durable, "exclusive": &m.Exclusive, "auto_delete": &m.AutoDelete, "arguments": &m.Arguments})
	if err == nil && name == "" {
		err = failure(400, "declare queue with empty name not allowed")
	}
	if err == nil {
		err = r.checkNotReserved("queue", name)
	}
	if err != nil {
		return response{}, err
	}
	status := 201
	if _, exists := r.c.broker.QueueRefByName(name); exists {
		status = 200
	}
	info, err := r.c.declareQueue(m)
	if hasCode(err, message.PreconditionFailed) { // 409, except for these two
		if text := describe(err).Description; strings.HasPrefix(text, "invalid property ") {
			err = failure(400, "%s", text)
		} else if strings.HasPrefix(text, "invalid type ") {
			text, _, _ = strings.Cut(text, " in queue '")
			err = failure(400, "%s", text)
		}
	}
	if err != nil {
		return response{}, err
	}
	if ref, ok := r.c.broker.QueueRefByName(name); ok && ref.Leader() == "" {
		// The leader answers a passive declare, so this awaits the election. The queue exists even if it fails.
		_, _ = r.c.declareQueue(&broker.QueueDeclare{Queue: name, Passive: true})
	}
	return r.describeQueue(status, info)
}

func messageCount(n int, err error) (response, error) {
	o := newObject(nil)
	o.add("message_count", uint64(n))
	return response{200, o.end()}, err
}

func (r *request) deleteQueue(name string) (response, error) {
	if err := checkNames(name); err != nil {
		return response{}, err
	}
	return messageCount(waitFor(func(reply func(int, error)) {
		r.c.broker.DeleteQueue(&broker.QueueDelete{Queue: name}, reply)
	}))
}

func (r *request) purgeQueue(name string) (response, error) {
	n, err := waitFor(func(reply func(int, error)) { r.c.broker.PurgeQueue(&broker.QueuePurge{Queue: name}, reply) })
	if hasCode(err, message.NotFound) {
		err = failure(404, "%s", describe(err).Description)
	} else if hasCode(err, message.NotImplemented) {
		err = failure(400, "purge not supported by queue '%s' in vhost '%s'", name, r.c.peer.vhost)
	}
	return messageCount(n, err)
}

func (r *request) putExchange(name string) error {
	m := &broker.ExchangeDeclare{Exchange: name, Type: "direct", Durable: true}
	if err := r.decode("exchange property", map[string]any{"type": &m.Type, "durable": &m.Durable,
		"auto_delete": &m.AutoDelete, "internal": &m.Internal, "arguments": &m.Arguments}); err != nil {
		return err
	}
	if _, exists := r.c.srv.opt.Broker.Views.Exchange(r.c.peer.vhost, name); !exists {
		if err := r.checkNotReserved("exchange", name); err != nil {
			return err
		}
	}
	err := wait(func(reply func(error)) { r.c.broker.DeclareExchange(m, reply) })
	if err != nil && strings.Contains(describe(err).Description, "exchange type") {
		return failure(400, "%s", describe(err).Description)
	}
	return err
}

func (r *request) deleteExchange(name string) error {
	if err := r.checkNotReserved("exchange", name); err != nil {
		return err
	}
	return wait(func(reply func(error)) { r.c.broker.DeleteExchange(&broker.ExchangeDelete{Exchange: name}, reply) })
}

func (r *request) postBinding() error {
	var b meta.Binding
	const noDestination = "\n" // not a valid name
	exchange := noDestination
	if err := r.decode("binding field", map[string]any{"source": &b.Source, "destination_queue": &b.Dest,
		"destination_exchange": &exchange, "binding_key": &b.Key, "arguments": &b.Arguments}); err != nil {
		return err
	}
	if b.ToExchange = b.Dest == ""; b.ToExchange && exchange == noDestination {
		return failure(400, "a binding needs a destination_queue or a destination_exchange")
	} else if b.ToExchange {
		b.Dest = exchange
	}
	if err := checkNames(b.Source, b.Dest); err != nil {
		return err
	}
	return wait(func(reply func(error)) {
		if s := r.c.broker; b.ToExchange {
			s.BindExchange(&broker.ExchangeBind{Source: b.Source, Destination: b.Dest, RoutingKey: b.Key,
				Arguments: b.Arguments}, reply)
		} else {
			s.BindQueue(&broker.QueueBind{Exchange: b.Source, Queue: b.Dest, RoutingKey: b.Key,
				Arguments: b.Arguments}, reply)
		}
	})
}

// findBindings returns the bindings with the source, destination and key of like. They differ in their arguments.
func (r *request) findBindings(like *meta.Binding) []meta.Binding {
	all := r.c.srv.opt.Broker.Views.BindingsTo(meta.Name{VHost: r.c.peer.vhost, Name: like.Dest}, like.ToExchange)
	return slices.DeleteFunc(all, func(b meta.Binding) bool { return b.Source != like.Source || b.Key != like.Key })
}

// argumentsHash identifies the arguments in the location of a binding.
func argumentsHash(args message.Table) string {
	if len(args) == 0 {
		return ""
	}
	sum := sha256.Sum256(message.AppendTable(nil, args))
	return base64.RawURLEncoding.EncodeToString(sum[:9])
}

func (r *request) getBindings() (response, error) {
	q := r.query
	like := meta.Binding{Source: q.Get("src"), Dest: q.Get("dstq"), Key: q.Get("key"), ToExchange: q.Has("dste")}
	if !q.Has("src") || !q.Has("key") || !q.Has("dstq") && !q.Has("dste") {
		return response{}, failure(400, "missing 'src', 'key', or one of 'dste' and 'dstq' in query")
	}
	kind := "queue"
	if like.ToExchange {
		like.Dest, kind = q.Get("dste"), "exchange"
	}
	list, start := amqp10.Begin(nil)
	found := r.findBindings(&like)
	for _, b := range found {
		o := newObject(list)
		o.add("source", b.Source)
		o.add("destination_"+kind, b.Dest)
		o.add("binding_key", b.Key)
		o.add("arguments", b.Arguments)
		o.add("location", fmt.Sprintf("/bindings/src=%s;dst%c=%s;key=%s;args=%s",
			escape(b.Source), kind[0], escape(b.Dest), escape(b.Key), argumentsHash(b.Arguments)))
		list = o.end()
	}
	return response{200, amqp10.EndList(list, start, len(found))}, nil
}

// parseLocation parses src=SOURCE;dstq=QUEUE;key=KEY;args=HASH, which has dste for a destination exchange.
func parseLocation(segment string) (b meta.Binding, hash string, ok bool) {
	parts := strings.Split(segment, ";")
	if len(parts) != 4 {
		return b, "", false
	}
	prefixes := [...]string{"src=", "dstq=", "key=", "args="}
	if b.ToExchange = strings.HasPrefix(parts[1], "dste="); b.ToExchange {
		prefixes[1] = "dste="
	}
	for i, field := range []*string{&b.Source, &b.Dest, &b.Key, &hash} {
		escaped, found := strings.CutPrefix(parts[i], prefixes[i])
		if *field, ok = unescape(escaped); !ok || !found {
			return b, "", false
		}
	}
	return b, hash, b.Source != "" && b.Dest != ""
}

func (r *request) deleteBinding(segment string) error {
	b, hash, ok := parseLocation(segment)
	if !ok {
		return failure(400, "bad binding path segment '%.255s'", segment)
	}
	if err := checkNames(b.Source, b.Dest); err != nil {
		return err
	}
	if hash != "" {
		found := r.findBindings(&b)
		i := slices.IndexFunc(found, func(b meta.Binding) bool { return argumentsHash(b.Arguments) == hash })
		if i < 0 {
			return nil
		}
		b = found[i]
	}
	return wait(func(reply func(error)) {
		if s := r.c.broker; b.ToExchange {
			s.UnbindExchange(&broker.ExchangeUnbind{Source: b.Source, Destination: b.Dest, RoutingKey: b.Key,
				Arguments: b.Arguments}, reply)
		} else {
			s.UnbindQueue(&broker.QueueUnbind{Exchange: b.Source, Queue: b.Dest, RoutingKey: b.Key,
				Arguments: b.Arguments}, reply)
		}
	})
}
