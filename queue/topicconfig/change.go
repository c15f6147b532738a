package topicconfig

import (
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
)

// MaxBytes limits the keys and values of a Config, which each of a topic's partitions stores.
const MaxBytes = 8 << 10

var errTooLarge = invalid("the keys and values of a topic may have at most %d bytes", MaxBytes)

// Operation is what an Edit does, as IncrementalAlterConfigs numbers it.
type Operation int8

// The operations. Append and Subtract change the items of a List.
const (
	Set Operation = iota
	Delete
	Append
	Subtract
)

// Edit changes one key.
type Edit struct {
	Operation  Operation
	Key, Value string
}

// SetOrDelete returns the Edit that sets a key, or that returns it to its default if value is nil.
func SetOrDelete(key string, value *string) Edit {
	if value == nil {
		return Edit{Operation: Delete, Key: key}
	}
	return Edit{Key: key, Value: *value}
}

// Change is a change of a topic's configuration.
type Change struct {
	Edits    []Edit
	Replaces bool // the keys without an Edit return to their defaults
	Creates  bool // the topic is new, and gets the current defaults
}

func (ch Change) edits(key string) bool {
	return slices.ContainsFunc(ch.Edits, func(e Edit) bool { return e.Key == key })
}

// Apply returns the arguments of a partition after the change. topic is the Config of its topic, or nil, and
// serves if the partition has none. An argument that a RabbitMQ client has declared stays unless the change
// concerns it.
func (ch Change) Apply(args message.Table, topic Config, replicas int) (message.Table, error) {
	old := Read(args)
	if old == nil {
		old = topic
	}
	c, err := ch.result(old)
	if err != nil {
		return nil, err
	}
	// Kafka also caps the value at the partition's number of replicas.
	if n := c.Number(MinInSync); n != old.Number(MinInSync) && min(int(n), replicas) > Majority(replicas) {
		return nil, invalid("%s is %d, but a record is acknowledged when %d of the %d replicas have fsynced it; "+
			"lower the value, or use more replicas", MinInSync, n, Majority(replicas), replicas)
	}
	changed := c.translate(args, func(t translation) bool {
		named := ch.Replaces || ch.edits(t.key)
		return named || t.key != CleanupPolicy && (c.has(t.key) || !t.applies(c)) // compaction starts only on request
	})
	// Expiry by timestamp deletes records that the same limit has kept so far.
	setsAge := ch.edits(RetentionMs) && (!ch.Replaces || ageOf(changed) != ageOf(args))
	if c.maxAge(changed) > 0 && ageOf(args) > 0 && !expiresByTimestamp(args) && !setsAge {
		c[ByArrival] = "true"
	}
	if _, marked := entry(args, leadDefault); marked || ch.Creates {
		if c[leadDefault] = "false"; !c.has(TimestampAfter) && !c.has(timestampDifference) {
			c[leadDefault], c[TimestampAfter] = "true", defaultLead
		}
	}
	return append(without(changed, Argument), c.field()), nil
}

// Majority returns how many of a partition's replicas have each acknowledged record.
func Majority(replicas int) int { return replicas/2 + 1 }

func (ch Change) result(old Config) (Config, error) {
	c, size := Config{}, 0
	if !ch.Replaces {
		maps.Copy(c, old)
	}
	if len(ch.Edits) > 2*len(Keys) { // deleting an unknown key is no error, so nothing else ends the loop early
		return nil, invalid("the request names %d keys, and a topic has %d", len(ch.Edits), len(Keys))
	}
	for i, e := range ch.Edits {
		if (Change{Edits: ch.Edits[:i]}).edits(e.Key) {
			return nil, invalid("the key %.60q is listed more than once", e.Key)
		}
		if err := c.edit(e); err != nil {
			return nil, err
		}
	}
	for key, value := range c {
		size += len(key) + len(value)
	}
	switch least, most := c.Number(MinCompactionLag), c.Number(MaxCompactionLag); {
	case size > MaxBytes:
		return nil, errTooLarge
	case least > most:
		return nil, invalid("%s (%d) exceeds %s (%d)", MinCompactionLag, least, MaxCompactionLag, most)
	}
	return c, nil
}

func (c Config) edit(e Edit) error {
	k, value := find(e.Key), strings.TrimSpace(e.Value)
	switch {
	case e.Operation == Delete:
		delete(c, e.Key)
		return nil
	case k == nil:
		return invalid("unknown key %.60q; expected a topic key of Kafka 3.9, such as %s", e.Key, RetentionMs)
	case len(e.Value) > MaxBytes:
		return errTooLarge
	case e.Operation != Set && k.Type != List:
		return invalid("%s is not a list, so it can only be set or deleted", k.Name)
	case e.Operation != Set:
		list := items(c.value(k.Name))
		for _, item := range items(value) {
			if e.Operation == Subtract {
				list = slices.DeleteFunc(list, func(other string) bool { return other == item })
			} else if !slices.Contains(list, item) {
				list = append(list, item)
			}
		}
		value = strings.Join(list, ",")
	}
	if !k.accepts(value) {
		return invalid("%s is %.60q; expected %s", k.Name, value, k.expected)
	}
	c[k.Name] = strings.Clone(value) // the Edit's strings may keep a whole request in memory
	return nil
}

func items(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }
