package session

import (
	"strings"
	"sync"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/mqtt/topic"
	"github.com/leveretmq/leveret/protocol/mqtt/wire"
)

// The arguments of a subscription's binding.
const (
	optionsArg    = "x-mqtt-subscription-opts" // as in RabbitMQ
	bindingKeyArg = "x-binding-key"            // unused here; RabbitMQ needs it if it imports the binding
	// filterArg holds a filter that the binding key does not give back. For example, a.b and a/b are
	// different subscriptions with one key.
	filterArg = "x-mqtt-topic-filter"
)

// maxSubscriptionID is the highest subscription identifier, which is a variable byte integer.
const maxSubscriptionID = wire.MaxRemaining

// Adapt sets the options that a client before MQTT 5.0 cannot choose. A bridge must not get its own messages back, and
// needs the retain flag to pass it on.
func (s *Session) Adapt(w *wire.Subscription) {
	if s.opt.Version == wire.V31 || s.opt.Version == wire.V311 {
		*w = wire.Subscription{Filter: w.Filter, QoS: w.QoS, RetainAsPublished: s.opt.Bridge,
			NoLocal: s.opt.Bridge && !strings.HasPrefix(w.Filter, "$share/")}
	}
}

// describe completes a subscription, and checks that a binding can represent it.
func (s *Session) describe(w wire.Subscription) (Subscription, error) {
	group, inner, shared, err := topic.SplitShared(w.Filter)
	if err != nil {
		return Subscription{}, wire.Errorf(wire.TopicFilterInvalid, "%v", err)
	}
	if !shared {
		inner = w.Filter
	}
	sub := Subscription{Subscription: w, Key: s.opt.Mapping.BindingKey(inner), Shared: shared}
	sub.Ambiguous = strings.ContainsAny(inner, ".*") && s.opt.Mapping.Filter(sub.Key) != inner
	if len(s.bindingKey(sub)) > topic.MaxBytes {
		return sub, wire.Errorf(wire.TopicFilterInvalid, "the binding key of the topic filter is longer than %d bytes",
			topic.MaxBytes)
	}
	if shared {
		sub.Queue = sharedQueueName(group, w.Filter)
	} else {
		sub.Queue = s.queueName(slotOf(w.QoS))
	}
	return sub, nil
}

// bindingKey returns the key with which a subscription is bound to the session's queue.
func (s *Session) bindingKey(sub Subscription) string {
	if sub.Shared {
		return s.opt.Mapping.BindingKey(sub.Filter)
	}
	return sub.Key
}

// arguments returns the arguments of a subscription's binding with the given key.
func (s *Session) arguments(sub Subscription, key string) (args message.Table) {
	if s.opt.Version == wire.V5 || sub.Subscription != (wire.Subscription{Filter: sub.Filter, QoS: min(sub.QoS, 1)}) {
		args = message.Table{{Name: bindingKeyArg, Value: key}, {Name: optionsArg, Value: optionsOf(sub.Subscription)}}
	}
	if s.opt.Mapping.Filter(key) != sub.Filter {
		args = append(args, message.Field{Name: filterArg, Value: sub.Filter})
	}
	return args
}

// sharedOptions holds the options of subscriptions without an identifier, by wire.Subscription without its filter. It
// has at most 36 entries. The arguments of a binding never change, so all subscribers can share them.
var sharedOptions sync.Map

// optionsOf returns the message.Table for optionsArg.
func optionsOf(w wire.Subscription) any {
	w.Filter = ""
	if options, ok := sharedOptions.Load(w); ok {
		return options
	}
	options := message.Table{{Name: "id", Value: w.ID}, {Name: "no-local", Value: w.NoLocal}, {Name: "qos", Value: w.QoS},
		{Name: "retain-as-published", Value: w.RetainAsPublished}, {Name: "retain-handling", Value: w.RetainHandling}}
	if w.ID != 0 {
		return options
	}
	shared, _ := sharedOptions.LoadOrStore(w, options[1:])
	return shared
}

// filterOf returns the topic filter of a binding. It ignores a filter argument that does not yield the
// binding's key, because permissions are checked against the key.
func (s *Session) filterOf(bd *meta.Binding) string {
	v, _ := bd.Arguments.Get(filterArg)
	if filter, ok := v.(string); ok && s.opt.Mapping.BindingKey(filter) == bd.Key {
		return filter
	}
	return s.opt.Mapping.Filter(bd.Key)
}

// subscriptionOf returns the subscription that a binding of one of the session's queues represents.
// Anyone with permissions can create such a binding, so invalid options are replaced by their defaults,
// and a key that is not a topic filter yields false.
func (s *Session) subscriptionOf(bd *meta.Binding, slot int) (Subscription, bool) {
	v, _ := bd.Arguments.Get(optionsArg)
	options, _ := v.(message.Table)
	number := func(name string, limit int64) int64 {
		v, _ := options.Get(name)
		if n, _ := message.Int(v); 0 <= n && n <= limit {
			return n
		}
		return 0
	}
	flag := func(name string) bool {
		v, _ := options.Get(name)
		return v == true
	}
	w := wire.Subscription{Filter: s.filterOf(bd), QoS: byte(slot), NoLocal: flag("no-local"),
		RetainAsPublished: flag("retain-as-published"), RetainHandling: byte(number("retain-handling", 2)),
		ID: uint32(number("id", maxSubscriptionID))}
	if slot == 1 && number("qos", 2) == 2 {
		w.QoS = 2
	}
	sub, err := s.describe(w)
	if !sub.Shared {
		sub.Key = bd.Key // differs if the mapping has changed since the subscription was made
	}
	return sub, err == nil && topic.CheckFilter(w.Filter) == nil
}
