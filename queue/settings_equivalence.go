package queue

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// CheckEquivalent returns RabbitMQ's error 406 if a queue with arguments a is redeclared with the
// inequivalent arguments received. The comparison ignores integer widths and arguments that the
// queue type does not support, and treats a missing x-queue-type as classic. received need not be
// valid, because RabbitMQ compares before it validates.
func (a Arguments) CheckEquivalent(vhost, name string, received message.Table) error {
	keys := a.comparedKeys()
	if a.Topic != nil && a.Type == "stream" && topicconfig.Read(received) == nil {
		// An application must still start after an operator has reconfigured its stream as a Kafka topic.
		keys = slices.DeleteFunc(keys, topicconfig.Controls)
	}
	return a.compare(queueName{vhost, name}, received, keys)
}

// CheckRelaxed is CheckEquivalent for a quorum queue that is redeclared as a classic queue. It
// compares only the arguments that RabbitMQ compares in that case.
func (a Arguments) CheckRelaxed(vhost, name string, received message.Table) error {
	return a.compare(queueName{vhost, name}, received, []string{"x-dead-letter-exchange", "x-dead-letter-routing-key",
		"x-expires", "x-max-length", "x-max-length-bytes", "x-single-active-consumer", "x-message-ttl"})
}

func (a Arguments) compare(qn queueName, received message.Table, keys []string) error {
	for _, key := range keys {
		current, hasCurrent := a.Table.Get(key)
		given, hasGiven := received.Get(key)
		if key == "x-queue-type" && (!hasCurrent || !hasGiven) && (hasCurrent || hasGiven) &&
			(current == "classic" || given == "classic") {
			continue
		}
		if hasCurrent != hasGiven || hasCurrent && !equivalent(current, given) {
			return qn.errInequivalent(key, given, current, hasGiven, hasCurrent)
		}
	}
	return nil
}

// withQueueType returns t with x-queue-type set to kind, unless t already has a type.
func withQueueType(t message.Table, kind string) message.Table {
	if _, ok := t.Get("x-queue-type"); ok {
		return t
	}
	return append(slices.Clone(t), message.Field{Name: "x-queue-type", Value: kind})
}

// quorumCompareOrder is the order in which RabbitMQ compares a quorum queue's arguments. A classic
// queue's arguments are compared in validation order.
var quorumCompareOrder = []string{
	"x-dead-letter-exchange", "x-dead-letter-routing-key", "x-dead-letter-strategy", "x-expires",
	"x-max-length", "x-max-length-bytes", "x-max-in-memory-length", "x-max-in-memory-bytes",
	"x-overflow", "x-single-active-consumer", "x-queue-type", "x-quorum-initial-group-size",
	"x-delivery-limit", "x-message-ttl", "x-queue-leader-locator",
}

// comparedKeys returns the names of the arguments that must be equivalent, in RabbitMQ's order.
func (a Arguments) comparedKeys() (keys []string) {
	if a.Type == "quorum" {
		keys = slices.Clone(quorumCompareOrder)
	}
	for _, known := range declareArguments {
		applies := known.appliesTo(a.Type) || known.argument == "x-delivery-limit" && a.Retry.active() != nil
		if applies && !slices.Contains(keys, known.argument) {
			keys = append(keys, known.argument)
		}
	}
	return keys
}

func (qn queueName) errInequivalent(key string, given, current any, hasGiven, hasCurrent bool) error {
	g, c := "none", "none"
	switch {
	case hasGiven && hasCurrent:
		g, c = fmt.Sprintf("'%s'", message.TermText(given)), fmt.Sprintf("'%s'", message.TermText(current))
	case hasGiven:
		g = fmt.Sprintf("the value '%s' of type '%s'", message.TermText(given), message.TypeName(given))
	case hasCurrent:
		c = fmt.Sprintf("the value '%s' of type '%s'", message.TermText(current), message.TypeName(current))
	}
	return message.Errorf(message.PreconditionFailed,
		"inequivalent arg '%s' for %s: received %s but current is %s", key, qn, g, c)
}

func (qn queueName) errInequivalentFlag(flag string, given bool) error {
	return qn.errInequivalent(flag, given, !given, true, true)
}

// equivalent compares values as RabbitMQ does: integers by value regardless of width, and
// everything else by type and value.
func equivalent(x, y any) bool {
	n, xInt := message.Int(x)
	m, yInt := message.Int(y)
	if xInt || yInt {
		return xInt && yInt && n == m
	}
	return reflect.DeepEqual(x, y)
}
