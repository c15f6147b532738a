package queue

import (
	"fmt"
	"math"
	"slices"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue/filter"
)

// Queue type bits, used to specify which types support an argument or policy key.
const (
	Classic = 1 << iota
	Quorum
	Stream
	AllTypes = Classic | Quorum | Stream
)

// argument describes one x-argument: the queue types that support it, its valid values, and a
// sentence for the management UI. The description is empty if the argument has no effect.
type argument struct {
	key   string
	types int
	valueSpec
	description string
}

// valueSpec describes the valid values of an argument. check returns "" for a valid value, and
// otherwise the reason as the Erlang term that RabbitMQ prints. If check is nil, every value is
// accepted.
type valueSpec struct {
	kind     string // see ArgumentInfo.Kind
	min, max int64
	choices  []string
	check    func(v any, t message.Table) string
}

func (a *argument) appliesTo(queueType string) bool {
	switch queueType {
	case "quorum":
		return a.types&Quorum != 0
	case "stream":
		return a.types&Stream != 0
	}
	return a.types&Classic != 0
}

// queueTypeArgument is validated before all other arguments.
var queueTypeArgument = argument{"x-queue-type", AllTypes, namedChoice("queue type", "classic", "quorum", "stream"),
	"Queue type: classic, quorum (replicated) or stream (an append-only log)."}

// consumeArguments lists the arguments of basic.consume in validation order.
var consumeArguments = []argument{
	{"x-priority", Classic | Quorum, valueSpec{check: checkInt}, ""},
	{"x-cancel-on-ha-failover", Classic, boolValue, ""},
	{offsetArgument, Stream, valueSpec{}, ""},
	{filter.SQLArgument, Stream, valueSpec{}, ""},
	{filter.PropertiesArgument, Stream, valueSpec{}, ""},
	{filter.ApplicationPropertiesArgument, Stream, valueSpec{}, ""},
}

// declareArguments lists the arguments of queue.declare in RabbitMQ's validation order
// (rabbit_amqqueue:declare_args). To add one:
//
//  1. Add a row here, and one to policyKeys. They drive validation, redeclaring and the management UI.
//  2. Add a field to Settings and readSettings, and to deriveConfig if the state machine needs it.
//  3. Add its key to lateKeys in package upgrade, because a stored queue can have the argument with any value.
//  4. Add it to test/combination/features.go, docs/reference/queues.md and CHANGELOG.md.
var declareArguments = withWorkArguments([]argument{
	{"x-expires", Classic | Quorum, durationValue(1), "Deletes the queue after it has been unused for this long."},
	{"x-message-ttl", Classic | Quorum, durationValue(0), "Message TTL: messages expire after this long in the queue."},
	{"x-dead-letter-exchange", Classic | Quorum, valueSpec{kind: "text"},
		"Exchange that receives messages that are rejected, expire or exceed a limit."},
	{"x-dead-letter-routing-key", Classic | Quorum, valueSpec{kind: "text", check: checkDeadLetterKey},
		"Routing key for dead-lettered messages. Default: the original routing key."},
	{"x-dead-letter-strategy", Quorum, oneOf("invalid_dlx_strategy", "at-most-once", "at-least-once"),
		"By default, a dead letter that no queue accepts is parked. With at-most-once, it is dropped. " +
			"With at-least-once, it is parked without limits, and counts as a message of the queue."},
	{"x-max-length", Classic | Quorum, countValue(0), "Maximum number of ready messages."},
	{"x-max-length-bytes", AllTypes, bytesValue,
		"Maximum total size of the ready messages' bodies, or of a stream, in bytes."},
	{"x-max-in-memory-length", Quorum, countValue(0), ""},
	{"x-max-in-memory-bytes", Quorum, bytesValue, ""},
	{"x-max-priority", Classic, intValue("count", 0, 255, "max_value_exceeded"),
		"Highest message priority. Messages with a higher priority are delivered first."},
	{"x-overflow", Classic | Quorum, oneOf("invalid_overflow", "drop-head", "reject-publish",
		"reject-publish-dlx"), "Whether a full queue drops the message at its head (drop-head, the default) or rejects new messages."},
	{"x-queue-mode", Classic, namedChoice("queue mode", "default", "lazy"), ""},
	{"x-queue-version", Classic, valueSpec{kind: "count", min: 1, max: 2, check: checkVersion}, ""},
	{"x-single-active-consumer", Classic | Quorum, boolValue,
		"Delivers to one consumer at a time, and fails over to another when that consumer leaves."},
	queueTypeArgument,
	{"x-quorum-initial-group-size", Quorum, countValue(1), "Number of replicas in a cluster. Default: 3."},
	{"x-max-age", Stream, valueSpec{kind: "age", check: checkAge},
		"Retention period of the stream, such as 7D. The units are Y, M, D, h, m and s."},
	// ParseArguments enforces the maximum segment size.
	{segmentArgument, Stream, valueSpec{kind: "octets", max: maxSegmentBytes, check: bytesValue.check},
		"Size of a stream segment in bytes. Retention removes whole segments. Default: 500 MB."},
	{"x-initial-cluster-size", Stream, countValue(1), "Number of replicas of the stream in a cluster. Default: 3."},
	{"x-queue-leader-locator", Quorum | Stream,
		oneOf("invalid_queue_locator_arg", "client-local", "random", "least-leaders", "balanced"),
		"Selects the cluster node on which the queue starts: the client's node, any node, or the least loaded one."},
	// checkLocator validates the master locator.
	{"x-queue-master-locator", Classic, valueSpec{kind: "choice",
		choices: []string{"min-masters", "client-local", "random"}},
		"Selects the cluster node that hosts the queue: the least loaded one, the client's node, or any node."},
	// RabbitMQ does not validate the delivery limit.
	{"x-delivery-limit", Quorum, valueSpec{kind: "count", max: math.MaxInt64},
		"Maximum number of redeliveries before a message is dead-lettered or dropped."},
	// RabbitMQ 3.10 does not have the arguments below. For invalid values of x-consumer-timeout,
	// see consumerTimeoutArg.
	{"x-consumer-timeout", AllTypes, valueSpec{kind: "duration", max: maxTTL},
		"Maximum time for a consumer to acknowledge a delivery."},
	{"x-expire-anywhere", Classic | Quorum, boolValue,
		"Expires messages anywhere in the queue, not only when they reach the head."},
	{"x-" + KeepDeadLettersKey, Classic | Quorum, boolValue,
		"Parked dead letters have no time or size limit, and count as messages of the queue. With false, they are dropped."},
	{"x-consumer-timeout-action", Classic | Quorum, oneOf("invalid_consumer_timeout_action", "return"),
		"Requeues a delivery that exceeds the consumer timeout instead of closing the channel."},
	{"x-delayed-retry-type", Classic | Quorum,
		oneOf("invalid_delayed_retry_type", "disabled", "all", "failed", "returned"),
		"Which requeued messages are delayed: all (the default), failed (basic.reject) or returned (basic.nack)."},
	{"x-delayed-retry-min", Classic | Quorum, durationValue(1),
		"Delay before the first retry of a requeued message. Enables delayed retry."},
	{"x-delayed-retry-max", Classic | Quorum, durationValue(1), "Maximum delay before a retry."},
	{"x-delayed-retry-multiplier", Classic | Quorum, countValue(1),
		"Factor by which each retry delay grows (exponential backoff). By default, delays grow linearly."},
	{"x-delayed-retry-jitter", Classic | Quorum, intValue("count", 0, 100, "max_value_exceeded"),
		"Maximum percentage by which a retry delay is randomly shortened."},
	{"x-message-deduplication", Classic | Quorum, boolValue,
		"Drops a published message if a message with the same deduplication key is in the queue."},
	{"x-cache-size", Classic | Quorum, countValue(1),
		"Number of deduplication keys to remember, even after their messages have left the queue."},
	{"x-cache-ttl", Classic | Quorum, durationValue(1),
		"How long to remember a deduplication key after its message was published."},
	{dedupHeader, Classic | Quorum, valueSpec{kind: "text", check: checkString},
		"Header that contains the deduplication key, or message-id for that property. Default: x-deduplication-header."},
	{segmentAgeArgument, Stream, valueSpec{kind: "age", check: checkSegmentAge},
		"Age at which a stream segment is closed even if it is not full, such as 1h. By default, only its size counts."},
	{"x-" + CompactionKey, Stream, boolValue, "Compacts the stream: removes each message whose key has a later message."},
	{"x-" + CompactionMinLagKey, Stream, durationValue(0), "Minimum age of a message that compaction removes. Default: 0."},
	{"x-" + CompactionMaxLagKey, Stream, durationValue(1),
		"Age at which a message is compacted even below the dirty percentage. Default: no limit."},
	{"x-" + TombstoneRetentionKey, Stream, durationValue(0),
		"How long a compacted stream keeps a tombstone, which is a message that deletes its key. Default: 1 day."},
	{"x-" + CompactionDirtyPercentKey, Stream, intValue("count", 0, 100, "max_value_exceeded"),
		"Percentage of uncompacted bytes at which compaction starts. Default: 50."},
	{"x-" + PlacementTagKey, AllTypes, valueSpec{kind: "text", check: checkTagName},
		"Node tag, such as az, whose values are the zones across which the replicas are spread."},
})

var (
	boolValue  = valueSpec{kind: "flag", check: checkBool}
	bytesValue = intValue("octets", 0, math.MaxInt64, "")
)

func countValue(minValue int64) valueSpec { return intValue("count", minValue, math.MaxInt64, "") }
func durationValue(minValue int64) valueSpec {
	return intValue("duration", minValue, maxTTL, "value_too_large")
}

// intValue accepts integers from minValue, which must be 0 or 1, to maxValue. tooLarge is the
// reason reported for larger values.
func intValue(kind string, minValue, maxValue int64, tooLarge string) valueSpec {
	return valueSpec{kind: kind, min: minValue, max: maxValue, check: func(v any, _ message.Table) string {
		n, ok := message.Int(v)
		switch {
		case !ok:
			return checkInt(v, nil)
		case n < 0:
			return fmt.Sprintf("{value_negative,%d}", n)
		case n < minValue:
			return "{value_zero,0}"
		case n > maxValue:
			return fmt.Sprintf("{%s,%d}", tooLarge, n)
		}
		return ""
	}}
}

func checkInt(v any, _ message.Table) string {
	if _, ok := message.Int(v); !ok {
		return fmt.Sprintf(`"expected integer, got %s"`, message.TypeName(v))
	}
	return ""
}

func checkBool(v any, _ message.Table) string {
	if _, ok := v.(bool); !ok {
		return unacceptableType(v)
	}
	return ""
}

func unacceptableType(v any) string {
	return fmt.Sprintf("{unacceptable_type,%s}", message.TypeName(v))
}

func checkString(v any, _ message.Table) string {
	if _, ok := v.(string); !ok {
		return unacceptableType(v)
	}
	return ""
}

func checkVersion(v any, _ message.Table) string {
	n, ok := message.Int(v)
	switch {
	case !ok || n < 0:
		return bytesValue.check(v, nil)
	case n != 1 && n != 2:
		return fmt.Sprintf(`"unsupported queue version '%d'"`, n)
	}
	return ""
}

func checkDeadLetterKey(v any, t message.Table) string {
	if _, ok := v.(string); !ok {
		return unacceptableType(v)
	}
	if _, ok := t.Get("x-dead-letter-exchange"); !ok {
		return "routing_key_but_no_dlx_defined"
	}
	return ""
}

func checkAge(v any, _ message.Table) string {
	s, ok := v.(string)
	if !ok {
		return unacceptableType(v)
	}
	if _, ok := units.ParseAge(s); !ok {
		return "invalid_max_age"
	}
	return ""
}

func checkSegmentAge(v any, t message.Table) string {
	if is[string](v) && !isAge(v) {
		return `"expected a positive number followed by Y, M, D, h, m or s, such as 1h"`
	}
	return checkString(v, t)
}

// oneOf accepts the given strings and reports the atom reason for any other string.
func oneOf(reason string, choices ...string) valueSpec {
	return choiceSpec(choices, func(string) string { return reason })
}

// namedChoice accepts the given strings and reports "unsupported <what>" for any other string.
func namedChoice(what string, choices ...string) valueSpec {
	return choiceSpec(choices, func(s string) string { return fmt.Sprintf(`"unsupported %s '%s'"`, what, s) })
}

func choiceSpec(choices []string, refuse func(string) string) valueSpec {
	return valueSpec{kind: "choice", choices: choices, check: func(v any, _ message.Table) string {
		s, ok := v.(string)
		switch {
		case !ok:
			return unacceptableType(v)
		case !slices.Contains(choices, s):
			return refuse(s)
		}
		return ""
	}}
}

func checkTagName(v any, t message.Table) string {
	if v == "" {
		return "empty_member_placement_tag"
	}
	return checkString(v, t)
}
