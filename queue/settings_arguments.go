package queue

import (
	"fmt"
	"strings"

	"github.com/leveretmq/leveret/message"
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
	if err := qn.checkArg(&queueTypeArgument, t); err != nil {
		return Arguments{}, err
	}
	kind := "classic"
	if v, ok := t.Get(queueTypeArgument.key); ok {
		kind = v.(string)
	}
	if err := qn.checkArgs(declareArguments, t, kind); err != nil {
		return Arguments{}, err
	}
	if err := qn.checkWorkArguments(t); err != nil {
		return Arguments{}, err
	}
	a := readArguments(t)
	if err := checkLocator(t); err != nil {
		return Arguments{}, err
	}
	if n := optionalInt(t, segmentArgument); n != nil && *n > maxSegmentBytes {
		return Arguments{}, message.Errorf(message.PreconditionFailed, "Exceeded max value for %s", segmentArgument)
	}
	return a, nil
}

// CheckTimeout returns RabbitMQ 4.3's error if x-consumer-timeout is negative or not an integer.
// Earlier versions do not know the argument, so ParseArguments ignores such values.
func CheckTimeout(vhost, name string, t message.Table) error {
	return queueName{vhost, name}.checkArg(&argument{key: "x-consumer-timeout", valueSpec: durationValue(0)}, t)
}

// checkArg validates argument a if it is present in t.
func (qn queueName) checkArg(a *argument, t message.Table) error {
	v, ok := t.Get(a.key)
	if !ok || a.check == nil {
		return nil
	}
	if why := a.check(v, t); why != "" {
		return qn.errInvalidArg(a.key, why)
	}
	return nil
}

// readArguments extracts the Arguments from a validated table.
func readArguments(t message.Table) Arguments {
	a := Arguments{Settings: readSettings(t), Type: "classic", Table: t}
	if v, ok := t.Get("x-queue-type"); ok {
		a.Type = v.(string)
	}
	if n := optionalInt(t, "x-max-priority"); n != nil {
		a.MaxPriority = uint8(*n)
	}
	single, _ := t.Get("x-single-active-consumer")
	a.SingleActive = single == true
	return a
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
func (qn queueName) checkArgs(known []argument, t message.Table, kind string) error {
	for i := range known {
		if known[i].appliesTo(kind) {
			if err := qn.checkArg(&known[i], t); err != nil {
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
		for i := range known {
			if known[i].key == f.Name && !known[i].appliesTo(kind) {
				return qn.errUnsupportedArg(f.Name, kind)
			}
		}
	}
	return nil
}

// checkLocator validates x-queue-master-locator. RabbitMQ resolves the locator only when it places
// the queue, so an invalid value is an internal error that closes the connection.
func checkLocator(t message.Table) error {
	v, ok := t.Get("x-queue-master-locator")
	if !ok {
		return nil
	}
	switch v {
	case "min-masters", "client-local", "random":
		return nil
	}
	return message.Errorf(message.InternalError, "x-queue-master-locator must be min-masters, client-local or random")
}

// parse validates the arguments of basic.consume for the given queue type and applies x-priority.
func (o *ConsumerOptions) parse(qn queueName, kind string) error {
	if err := qn.checkArgs(consumeArguments, o.Arguments, kind); err != nil {
		return err
	}
	if n := optionalInt(o.Arguments, "x-priority"); n != nil {
		o.Priority = int32(min(max(*n, minPriority), maxPriority))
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
	for i := range declareArguments {
		a := &declareArguments[i]
		v := ArgumentInfo{Name: a.key, Kind: a.kind, Min: a.min, Max: a.max, Choices: a.choices,
			Description: a.description}
		for _, name := range queueTypeArgument.choices {
			if a.appliesTo(name) {
				v.Types = append(v.Types, name)
			}
		}
		if k := FindPolicyKey(strings.TrimPrefix(a.key, "x-")); k != nil && k.merge != nil {
			v.Policy = k.Name
		}
		all = append(all, v)
	}
	return all
}
