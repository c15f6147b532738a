package queue

import "time"

// IgnoredKey describes a policy key or queue argument of RabbitMQ that Leveret accepts, but that has
// no effect.
type IgnoredKey struct {
	Policy   string // the policy key, or ""
	Argument string // the argument of queue.declare, or ""
	// Unneeded is true if the key only tunes RabbitMQ's internals, or if Leveret always behaves as
	// well as the key could ask for. Otherwise the key belongs to a feature that Leveret lacks.
	Unneeded bool
	// Protection is true if some values ask for a protection; see Arguments.MissingProtections.
	Protection bool
	Reason     string
}

const (
	reasonAlwaysLazy = "every queue keeps its backlog on disk"
	reasonMirrorSync = "mirrors always synchronize in the background, without blocking the queue"
	reasonPromotion  = "a mirror never becomes the leader before it has all confirmed messages"
)

// IgnoredKeys returns all policy keys and queue arguments that have no effect.
func IgnoredKeys() []IgnoredKey {
	return []IgnoredKey{
		{Policy: disconnectedTimeoutKey, Argument: "x-" + disconnectedTimeoutKey, Protection: true,
			Reason: "the messages of a consumer on an unreachable node are always requeued after 10 s"},
		{Policy: "ha-promote-on-failure", Unneeded: true, Reason: reasonPromotion},
		{Policy: "ha-promote-on-shutdown", Unneeded: true, Reason: reasonPromotion},
		{Policy: "ha-sync-batch-size", Unneeded: true, Reason: reasonMirrorSync},
		{Policy: "ha-sync-mode", Unneeded: true, Reason: reasonMirrorSync},
		{Policy: "max-in-memory-bytes", Argument: "x-max-in-memory-bytes", Unneeded: true, Reason: reasonAlwaysLazy},
		{Policy: "max-in-memory-length", Argument: "x-max-in-memory-length", Unneeded: true, Reason: reasonAlwaysLazy},
		{Policy: "queue-mode", Argument: "x-queue-mode", Unneeded: true, Reason: reasonAlwaysLazy},
		{Policy: "queue-version", Argument: "x-queue-version", Unneeded: true, Reason: "Leveret has one storage format"},
		{Policy: "stream-filter-size-bytes", Argument: "x-stream-filter-size-bytes", Unneeded: true,
			Reason: "stream filters compare values exactly and need no Bloom filter"},
	}
}

const (
	disconnectedTimeoutKey = "consumer-disconnected-timeout"

	// disconnectedTimeout is how long a node may be unreachable before its consumers lose their
	// messages. Package cluster/transport enforces it.
	disconnectedTimeout = 10 * time.Second
)

// MissingProtection is a protection that a queue's arguments or policy ask for, but that the queue
// does not have.
type MissingProtection struct {
	Key     string // the policy key; the argument has the prefix "x-"
	Problem string
	Fix     string
}

// MissingProtections returns the protections that a queue with arguments a and the given policy
// definition lacks. clustered is true if the cluster has more than one node; otherwise RabbitMQ
// could not lose a node either.
func (a *Arguments) MissingProtections(policy map[string]any, clustered bool) (all []MissingProtection) {
	// The policy takes precedence, because an operator cannot change the arguments of a queue.
	requested := func(key string) int64 {
		if n, ok := policy[key].(int64); ok {
			return n
		}
		return intOrZero(a.Table, "x-"+key)
	}
	if a.Type != "quorum" {
		return all
	}
	if clustered && requested(disconnectedTimeoutKey) > disconnectedTimeout.Milliseconds() {
		all = append(all, MissingProtection{disconnectedTimeoutKey,
			"the messages of a consumer on an unreachable node are redelivered after 10 s, which is earlier than requested",
			"make the consumers idempotent, and set consumer-disconnected-timeout to 10000 in a policy"})
	}
	return all
}
