package queue

import (
	"fmt"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/filter"
)

// Arguments holds the validated x-arguments of a queue.
type Arguments struct {
	Settings
	Type         string        // x-queue-type; "classic" if absent
	MaxPriority  uint8         // x-max-priority; 0 means no priorities
	SingleActive bool          // x-single-active-consumer
	Table        message.Table // as declared; used for listing and equivalence checks
}

// queueName identifies a queue in error messages.
type queueName struct{ vhost, name string }

func (qn queueName) String() string {
	return fmt.Sprintf("queue '%s' in vhost '%s'", qn.name, qn.vhost)
}

// errInvalidArg returns RabbitMQ's error for an invalid argument value. why is an Erlang term.
func (qn queueName) errInvalidArg(key, why string) error {
	return message.Errorf(message.PreconditionFailed, "invalid arg '%s' for %s: %s", key, qn, why)
}

// errUnsupportedArg returns RabbitMQ's error for an argument that the queue type does not support.
func (qn queueName) errUnsupportedArg(key, queueType string) error {
	return message.Errorf(message.PreconditionFailed, "invalid arg '%s' for %s of queue type rabbit_%s_queue",
		key, qn, queueType)
}

// ParseArguments validates the arguments of queue.declare. Errors are of type *message.Error and
// carry RabbitMQ's text. Like RabbitMQ, it checks x-queue-type first, then the other values, and
// finally looks for arguments that belong to another queue type.
func ParseArguments(vhost, name string, t message.Table) (Arguments, error) {
	qn := queueName{vhost, name}
	if v, ok := t.Get("x-dead-letter-exchange"); ok {
		if _, ok := v.(string); !ok {
			return Arguments{}, message.Errorf(message.PreconditionFailed,
				"invalid type '%s' for arg 'x-dead-letter-exchange' in %s", message.TypeName(v), qn)
		}
	}
	if err := qn.checkArg(settingsByName["queue-type"], t); err != nil {
		return Arguments{}, err
	}
	kind := "classic"
	if v, ok := t.Get("x-queue-type"); ok {
		kind = v.(string)
	}
	given := settingsIn(t, make([]*setting, 0, usualArguments))
	if err := qn.checkArgs(given, t, kind); err != nil {
		return Arguments{}, err
	}
	if err := qn.checkCombinations(given, t); err != nil {
		return Arguments{}, err
	}
	if err := checkLocator(t); err != nil {
		return Arguments{}, err
	}
	if intOrZero(t, segmentArgument) > maxSegmentBytes {
		return Arguments{}, message.Errorf(message.PreconditionFailed, "Exceeded max value for %s", segmentArgument)
	}
	return readArguments(t), nil
}

// CheckTimeout returns RabbitMQ 4.3's error if x-consumer-timeout is negative or not an integer.
// Earlier versions do not know the argument, so ParseArguments ignores such values.
func CheckTimeout(vhost, name string, t message.Table) error {
	return queueName{vhost, name}.checkArg(settingsByName["consumer-timeout"], t)
}

// CheckNames is CheckName for the arguments of a declaration. It returns error 406.
func CheckNames(vhost, name string, t message.Table) error {
	for _, f := range t {
		if key, ok := strings.CutPrefix(f.Name, "x-"); ok {
			if err := CheckName(key, f.Value); err != nil {
				return queueName{vhost: vhost, name: name}.errInvalidArg(f.Name, err.Error())
			}
		}
	}
	return nil
}

// checkArg validates the argument of k if it is present in t.
func (qn queueName) checkArg(k *setting, t message.Table) error {
	v, ok := t.Get(k.argument)
	if !ok || k.value.check == nil {
		return nil
	}
	if why := k.value.check(v, t); why != "" {
		return qn.errInvalidArg(k.argument, why)
	}
	return nil
}

// checkCombinations returns error 406 for valid arguments that have no clear meaning together.
func (qn queueName) checkCombinations(given []*setting, t message.Table) error {
	get := func(key string) any {
		v, _ := t.Get("x-" + key)
		return v
	}
	for _, k := range given {
		if k.requires != "" && get(k.name) != false && get(k.requires) == nil {
			return qn.errInvalidArg(k.argument, "requires x-"+k.requires)
		}
	}
	if key, why := groupConflict("x-", get); key != "" {
		return qn.errInvalidArg(key, why)
	}
	return nil
}

// CheckFlags returns error 406 if the queue type does not allow the given flags. As in RabbitMQ,
// only classic queues can be transient, exclusive or auto-delete.
func (a *Arguments) CheckFlags(vhost, name string, durable, exclusive, autoDelete bool) error {
	property := ""
	switch {
	case a.Type == "classic":
		return nil
	case autoDelete:
		property = "auto-delete"
	case exclusive:
		property = "exclusive-owner"
	case !durable:
		property = "non-durable"
	default:
		return nil
	}
	return message.Errorf(message.PreconditionFailed, "invalid property '%s' for %s", property, queueName{vhost, name})
}

// checkArgs validates the arguments that the queue type supports, and then rejects the first
// argument that only other queue types support.
func (qn queueName) checkArgs(known []*setting, t message.Table, kind string) error {
	for _, k := range known {
		if k.appliesTo(kind) && !k.unchecked {
			if err := qn.checkArg(k, t); err != nil {
				return err
			}
		}
	}
	for _, f := range t {
		if f.Name == "x-delivery-limit" && kind == "classic" && enablesRetry(t) { // a Leveret extension
			if why := checkInt(f.Value, t); why != "" {
				return qn.errInvalidArg(f.Name, why)
			}
			continue
		}
		for _, k := range known {
			if k.argument == f.Name && !k.appliesTo(kind) {
				return qn.errUnsupportedArg(f.Name, kind)
			}
		}
	}
	return nil
}

// enablesRetry reports whether the arguments turn on delayed retry. They need not be validated.
func enablesRetry(t message.Table) bool {
	kind, _ := t.Get("x-delayed-retry-type")
	return intOrZero(t, "x-delayed-retry-min") > 0 && kind != "disabled"
}

// intOrZero returns an integer argument, or 0 if it is absent.
func intOrZero(t message.Table, key string) int64 {
	v, _ := t.Get(key)
	n, _ := message.Int(v)
	return n
}

// checkLocator validates x-queue-master-locator. RabbitMQ resolves the locator only when it places
// the queue, so an invalid value is an internal error that closes the connection.
func checkLocator(t message.Table) error {
	if (queueName{}).checkArg(settingsByName["queue-master-locator"], t) == nil {
		return nil
	}
	return message.Errorf(message.InternalError, "x-queue-master-locator must be min-masters, client-local or random")
}

// consumeArguments lists the arguments of basic.consume in validation order. It is read-only.
var consumeArguments = []*setting{
	{argument: "x-priority", types: Classic | Quorum, value: valueSpec{check: checkInt}},
	{argument: "x-cancel-on-ha-failover", types: Classic, value: boolValue},
	{argument: offsetArgument, types: Stream},
	{argument: filter.SQLArgument, types: Stream},
	{argument: filter.PropertiesArgument, types: Stream},
	{argument: filter.ApplicationPropertiesArgument, types: Stream},
}

// parse validates the arguments of basic.consume for the given queue type and applies x-priority.
func (o *ConsumerOptions) parse(qn queueName, kind string) error {
	if err := qn.checkArgs(consumeArguments, o.Arguments, kind); err != nil {
		return err
	}
	v, _ := o.Arguments.Get("x-priority")
	if n, ok := message.Int(v); ok {
		o.Priority = int32(min(max(n, minPriority), maxPriority))
	}
	return nil
}

const (
	minPriority = -1 << 31
	maxPriority = 1<<31 - 1
)

// ArgumentInfo describes an argument of queue.declare for the management API and UI.
type ArgumentInfo struct {
	Name   string
	Policy string   // the equivalent policy key, or ""
	Types  []string // the queue types that support it
	// Kind is the type of its value: "count", "duration" (milliseconds), "octets" (bytes), "age" (a
	// string such as 7D), "text", "flag" or "choice". These strings are part of the HTTP API.
	Kind        string
	Min, Max    int64    // range of a numeric value
	Choices     []string // valid values if Kind is "choice"
	Description string   // empty if the argument has no effect
}

// DeclareArguments describes all arguments that queue.declare validates.
func DeclareArguments() (all []ArgumentInfo) {
	for _, k := range declareArguments {
		v := ArgumentInfo{Name: k.argument, Kind: k.value.kind, Min: k.value.min, Max: k.value.max,
			Choices: k.value.choices, Description: k.help}
		for _, name := range queueTypes {
			if k.appliesTo(name) {
				v.Types = append(v.Types, name)
			}
		}
		if k.only != asArgument && k.set != nil {
			v.Policy = k.name
		}
		all = append(all, v)
	}
	return all
}
