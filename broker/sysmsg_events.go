package broker

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// eventExchange receives a message for each change to the node's connections, queues, users and so
// on, as with RabbitMQ's event exchange plugin. The routing key names the event, e.g.
// "queue.created", and the headers have the details.
const eventExchange = "amq.rabbitmq.event"

// internalUser is the user name recorded for changes that the node makes itself.
const internalUser = "rmq-internal"

// events publishes the events of the node.
type events struct {
	systemPublisher
	vhost     atomic.Pointer[string] // nil while events are disabled
	consumers sync.Map               // consumers for which consumer.created was published
	actor     string                 // the user who makes the current topology change; guarded by Broker.mu
	audit     auditLines             // of the current topology change; guarded by Broker.mu
	limiter   auditLimiter
}

// EnableEvents starts publishing events to the event exchange of a virtual host, and creates the
// exchange if necessary. It returns a NotFound *Error if the virtual host does not exist.
func (b *Broker) EnableEvents(vhost string) error {
	if err := b.ensureTopicExchange(vhost, eventExchange); err != nil {
		return err
	}
	b.events.vhost.Store(&vhost)
	return nil
}

// DisableEvents stops publishing events. The exchange and its bindings stay.
func (b *Broker) DisableEvents() { b.events.vhost.Store(nil) }

// ensureTopicExchange creates an internal, durable topic exchange unless an exchange of that name
// exists. It returns once the exchange is stored.
func (b *Broker) ensureTopicExchange(vhost, name string) error {
	return b.updates.administer(context.Background(), func() ([]meta.Change, error) {
		v := b.vhosts[vhost]
		if v == nil {
			return nil, vhostNotFound(vhost)
		}
		if v.exchanges[name] != nil {
			return nil, nil
		}
		return b.newExchange(meta.Exchange{VHost: vhost, Name: name, Kind: "topic", Durable: true, Internal: true}), nil
	})
}

// emit publishes an event, if events are enabled. key and fields are those of
// RabbitMQ's plugin; the time is added here. It may be called with any lock held.
func (e *events) emit(key string, fields ...message.Field) {
	vhost := e.vhost.Load()
	if vhost == nil {
		return
	}
	now := e.opt.Clock.Now()
	fields = append(fields, message.Field{Name: "timestamp_in_ms", Value: now.UnixMilli()})
	e.enqueue(systemMessage{vhost: *vhost, exchange: eventExchange, key: key, props: message.Properties{
		Flags:        message.FlagHeaders | message.FlagDeliveryMode | message.FlagTimestamp,
		DeliveryMode: 2, Timestamp: message.Timestamp(now.Unix()), Headers: fields,
	}})
}

// enabled reports whether events are enabled. Callers check it before they build an event's
// fields.
func (e *events) enabled() bool { return e.vhost.Load() != nil }

// actorKey is the context key of WithActor.
type actorKey struct{}

// WithActor returns a context whose changes are attributed to user in events and in the audit log.
// Without it, they are attributed to the node itself.
func WithActor(ctx context.Context, user string) context.Context {
	return context.WithValue(ctx, actorKey{}, user)
}

// actorFrom returns the user set by WithActor, or internalUser.
func actorFrom(ctx context.Context) string {
	if user, ok := ctx.Value(actorKey{}).(string); ok {
		return user
	}
	return internalUser
}

// consumerCreated publishes the event of a new consumer, and remembers the
// consumer for consumerDeleted.
func (s *Session) consumerCreated(c *queue.Consumer) {
	if !s.b.events.enabled() {
		return
	}
	s.b.events.consumers.Store(c, true)
	o := c.Options()
	s.b.events.emit("consumer.created", stringHeader("consumer_tag", o.Tag),
		boolHeader("exclusive", o.Exclusive), boolHeader("ack_required", !o.NoAck),
		stringHeader("queue", c.Queue().Options().Name),
		message.Field{Name: "prefetch_count", Value: int64(o.Prefetch)}, argumentTerms(o.Arguments),
		stringHeader("vhost", s.vhost.name), stringHeader("user_who_performed_action", s.opt.User.Name()))
}

// consumerDeleted publishes the event of a removed consumer, at most once.
func (s *Session) consumerDeleted(c *queue.Consumer) {
	if !s.b.events.enabled() {
		return
	}
	if _, known := s.b.events.consumers.LoadAndDelete(c); known {
		s.b.events.emit("consumer.deleted", stringHeader("consumer_tag", c.Options().Tag),
			stringHeader("queue", c.Queue().Options().Name),
			stringHeader("vhost", s.vhost.name), stringHeader("user_who_performed_action", s.opt.User.Name()))
	}
}

// connectionEvent publishes the event of a connection that was opened or closed.
func (s *Session) connectionEvent(key string) {
	if s.opt.Close == nil || !s.b.events.enabled() {
		return
	}
	user := s.opt.User.Name()
	fields := []message.Field{stringHeader("name", s.opt.Name), stringHeader("user", user),
		stringHeader("vhost", s.vhost.name), stringHeader("node", s.b.opt.NodeName),
		stringHeader("type", "network"), stringHeader("user_who_performed_action", user)}
	if s.opt.Protocol != "" {
		fields = append(fields, stringHeader("protocol", protocolTerm(s.opt.Protocol)))
	}
	if id := s.opt.ClientID; id != "" {
		// RabbitMQ has the ID only inside an Erlang term, which is hard to parse.
		fields = append(fields, stringHeader("client_id", id), message.Field{Name: "client_properties",
			Value: message.Array{"{client_id,longstr,<<" + strconv.Quote(id) + ">>}"}})
	}
	s.b.events.emit(key, fields...)
}

// protocolTerm formats a protocol such as "MQTT 5-0" or "Web STOMP 1.2" as an Erlang term, like RabbitMQ's plugin.
func protocolTerm(protocol string) string {
	i := strings.LastIndexByte(protocol, ' ')
	name, version := protocol[:max(i, 0)], protocol[i+1:]
	if version == "3-1" {
		version += "-0"
	}
	if strings.Contains(version, ".") {
		return fmt.Sprintf("{'%s',%q}", name, version)
	}
	return fmt.Sprintf("{'%s',{%s}}", name, strings.ReplaceAll(version, "-", ","))
}

// channelEvent publishes the event of a channel that was opened or closed.
func (p *Publisher) channelEvent(key string) {
	if !p.s.b.events.enabled() {
		return
	}
	o := &p.s.opt
	p.s.b.events.emit(key, stringHeader("name", fmt.Sprintf("%s (%d)", o.Name, p.channel)),
		message.Field{Name: "number", Value: int64(p.channel)},
		stringHeader("connection", o.Name), stringHeader("user", o.User.Name()),
		stringHeader("vhost", p.s.vhost.name), stringHeader("user_who_performed_action", o.User.Name()))
}

// login publishes the event of a login that succeeded, or failed with err.
func (e *events) login(user string, err error) {
	switch {
	case !e.enabled():
	case err != nil:
		e.emit("user.authentication.failure", stringHeader("name", user), stringHeader("error", err.Error()))
	default:
		e.emit("user.authentication.success", stringHeader("name", user))
	}
}

// definitionChanged records a changed definition for the audit log, and publishes its events. old
// is nil for a new definition, and now is nil for a deleted one. meta.State calls it with mu held.
func (e *events) definitionChanged(old, now any) {
	e.audit.record(old, now)
	if !e.enabled() {
		return
	}
	by := stringHeader("user_who_performed_action", internalUser)
	if e.actor != "" {
		by.Value = e.actor
	}
	emit := func(key string, fields ...message.Field) { e.emit(key, append(fields, by)...) }
	d := old
	if now != nil {
		d = now
	}
	switch d := d.(type) {
	case *meta.User:
		was, _ := old.(*meta.User)
		userChanged(was, d, now == nil, emit)
	case *meta.VHost:
		was, _ := old.(*meta.VHost)
		vhostChanged(was, d, now == nil, emit)
	case *meta.Queue:
		if !isStateQueue(d) {
			e.queueChanged(d, now == nil, emit)
		}
	default:
		key, fields := e.definitionEvent(d, now == nil)
		emit(key, fields...)
	}
}

// emitFunc publishes one event.
type emitFunc func(key string, fields ...message.Field)

func userChanged(was, d *meta.User, deleted bool, emit emitFunc) {
	name := stringHeader("name", d.Name)
	switch {
	case deleted:
		emit("user.deleted", name)
		return
	case was == nil:
		emit("user.created", name)
		was = &meta.User{PasswordHash: d.PasswordHash}
	}
	switch {
	case was.PasswordHash == d.PasswordHash:
	case d.PasswordHash == "":
		emit("user.password.cleared", name)
	default:
		emit("user.password.changed", name)
	}
	if !slices.Equal(was.Tags, d.Tags) {
		emit("user.tags.set", name, message.Field{Name: "tags", Value: stringArray(d.Tags)})
	}
	limitsChanged("user.limits", was.Limits, d.Limits, emit, stringHeader("name", "limits"),
		stringHeader("username", d.Name))
}

func vhostChanged(was, d *meta.VHost, deleted bool, emit emitFunc) {
	switch {
	case deleted:
		emit("vhost.deleted", stringHeader("name", d.Name))
		return
	case was == nil:
		emit("vhost.created", stringHeader("name", d.Name), stringHeader("description", d.Description),
			message.Field{Name: "tags", Value: stringArray(d.Tags)},
			stringHeader("default_queue_type", d.DefaultQueueType), boolHeader("tracing", d.Tracing))
		was = &meta.VHost{}
	}
	limitsChanged("vhost.limits", was.Limits, d.Limits, emit, stringHeader("name", "limits"),
		stringHeader("vhost", d.Name))
}

func limitsChanged(what string, was, now meta.Limits, emit emitFunc, fields ...message.Field) {
	switch {
	case maps.Equal(was, now):
	case len(now) == 0:
		emit(what+".cleared", fields...)
	default:
		for _, k := range slices.Sorted(maps.Keys(now)) {
			fields = append(fields, message.Field{Name: k, Value: now[k]})
		}
		emit(what+".set", fields...)
	}
}

func (e *events) queueChanged(d *meta.Queue, deleted bool, emit emitFunc) {
	if deleted {
		emit("queue.deleted", stringHeader("name", d.Name), stringHeader("vhost", d.VHost))
		return
	}
	owner := ""
	if v := e.top.vhosts[d.VHost]; v != nil && v.queues[d.Name] != nil && v.queues[d.Name].owner != nil {
		owner = v.queues[d.Name].owner.opt.Name
	}
	emit("queue.created", stringHeader("name", d.Name), stringHeader("vhost", d.VHost),
		boolHeader("durable", d.Durable), boolHeader("auto_delete", d.AutoDelete),
		boolHeader("exclusive", d.Exclusive), stringHeader("owner_pid", owner), argumentTerms(d.Arguments))
}

// definitionEvent returns the event for a kind of definition that has only two events: one when it
// is created or replaced, and one when it is deleted.
func (e *events) definitionEvent(d any, deleted bool) (key string, fields []message.Field) {
	pick := func(putKey, deleteKey string, names, more []message.Field) (string, []message.Field) {
		if deleted {
			return deleteKey, names
		}
		return putKey, append(names, more...)
	}
	switch d := d.(type) {
	case *meta.Exchange:
		return pick("exchange.created", "exchange.deleted",
			[]message.Field{stringHeader("name", d.Name), stringHeader("vhost", d.VHost)},
			[]message.Field{stringHeader("type", d.Kind), boolHeader("durable", d.Durable),
				boolHeader("auto_delete", d.AutoDelete),
				boolHeader("internal", d.Internal), argumentTerms(d.Arguments), stringHeader("policy", "")})
	case *meta.Binding:
		kind := "queue"
		if d.ToExchange {
			kind = "exchange"
		}
		return pick("binding.created", "binding.deleted",
			[]message.Field{stringHeader("source_name", d.Source), stringHeader("source_kind", "exchange"),
				stringHeader("destination_name", d.Dest), stringHeader("destination_kind", kind),
				stringHeader("routing_key", d.Key), argumentTerms(d.Arguments),
				stringHeader("vhost", d.VHost)}, nil)
	case *meta.Permission:
		return pick("permission.created", "permission.deleted",
			[]message.Field{stringHeader("user", d.User), stringHeader("vhost", d.VHost)},
			[]message.Field{stringHeader("configure", d.Configure), stringHeader("write", d.Write),
				stringHeader("read", d.Read)})
	case *meta.TopicPermission:
		return pick("topic.permission.created", "topic.permission.deleted",
			[]message.Field{stringHeader("user", d.User), stringHeader("vhost", d.VHost)},
			[]message.Field{stringHeader("exchange", d.Exchange), stringHeader("write", d.Write),
				stringHeader("read", d.Read)})
	case *meta.Policy:
		return pick("policy.set", "policy.cleared",
			[]message.Field{stringHeader("name", d.Name), stringHeader("vhost", d.VHost)},
			[]message.Field{stringHeader("pattern", d.Pattern), stringHeader("apply-to", d.ApplyTo),
				{Name: "priority", Value: int64(d.Priority)},
				{Name: "definition", Value: fieldValueOf(d.Definition)}})
	case *meta.Parameter:
		return pick("parameter.set", "parameter.cleared",
			[]message.Field{stringHeader("component", d.Component), stringHeader("name", d.Name),
				stringHeader("vhost", d.VHost)},
			[]message.Field{{Name: "value", Value: fieldValueOf(e.opt.withoutSecrets(*d))}})
	case *meta.GlobalParameter:
		return pick("parameter.set", "parameter.cleared", []message.Field{stringHeader("name", d.Name)},
			[]message.Field{{Name: "value", Value: fieldValueOf(redactPasswords(d.Value))}})
	}
	return "definition.changed", nil // for kinds without events of their own
}

// uriPasswords matches the passwords in URIs, as found in shovel and federation parameters.
var uriPasswords = lazyregexp.New(`(://[^:@/"\s]*):[^"\s]*@`)

// redactPasswords removes the passwords from a parameter value. Users who can read events are not
// necessarily allowed to read parameters.
func redactPasswords(value json.RawMessage) json.RawMessage {
	return uriPasswords().ReplaceAll(value, []byte("$1:...@"))
}

// fieldValueOf converts a JSON value to a field table value. It returns the JSON as a string if a
// table cannot represent the value.
func fieldValueOf(raw json.RawMessage) any {
	if v, ok := decodeJSON(raw); ok {
		if field, err := fieldOfJSON(v); err == nil {
			return field
		}
	}
	return string(raw)
}

func stringArray(list []string) message.Array {
	a := make(message.Array, len(list))
	for i, s := range list {
		a[i] = s
	}
	return a
}

func stringHeader(name, value string) message.Field { return message.Field{Name: name, Value: value} }

func boolHeader(name string, value bool) message.Field {
	return message.Field{Name: name, Value: value}
}

// argumentTerms formats arguments as Erlang terms, like RabbitMQ's plugin.
func argumentTerms(t message.Table) message.Field {
	return message.Field{Name: "arguments", Value: stringArray(message.Terms(t))}
}
