package queue

import (
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/units"
)

// PolicyKey describes a key that a policy may set. The corresponding queue argument has the same
// name with the prefix "x-".
type PolicyKey struct {
	Name string
	// Types is the bit set of the queue types that support the key. RabbitMQ does not apply a
	// policy at all to a queue whose type does not support one of its keys.
	Types int
	// Operator reports whether operator policies may also set the key.
	Operator bool
	Valid    func(v any) bool
	// ErrorText is RabbitMQ's error text for an invalid value. It is printed after the value.
	ErrorText string
	// merge applies the policy's value to settings that were initialized from the queue's
	// arguments. If merge is nil, package broker applies the key, or IgnoredKeys lists it.
	merge func(s *Settings, v any)
}

// PlacementTagKey names the node tag across whose values the replicas of a queue are spread.
const PlacementTagKey = "member-placement-tag"

func isTagName(v any) bool { return is[string](v) && v != "" }

// policyKeys is sorted by name, because FindPolicyKey uses binary search.
var policyKeys = withWorkPolicyKeys([]PolicyKey{
	{"alternate-exchange", AllTypes, false, is[string], "is not a valid alternate exchange name", nil},
	{"archive", Stream, false, isStoreName, "is not a valid archive; " + storeNameHint, mergeArchive},
	{"archive-overflow", Stream, false, isOneOf("drop-head", "reject-publish"),
		"is not a valid archive overflow value; expected drop-head or reject-publish", mergeArchiveOverflow},
	{DedupTTLKey, Classic | Quorum, false, isPositive,
		"is not a valid cache-ttl; expected a positive number of milliseconds", mergeDedupTTL},
	{"consumer-disconnected-timeout", Quorum, false, isNonNegative,
		"is not a valid consumer disconnected timeout", nil},
	{"consumer-timeout", Classic | Quorum, false, isNonNegative, "is not a valid consumer timeout",
		mergeConsumerTimeout},
	{"consumer-timeout-action", Classic | Quorum, false, isOneOf("return"),
		"is not a valid consumer timeout action", mergeTimeoutAction},
	{KeepDeadLettersKey, Classic | Quorum, false, is[bool], "is not a valid dead-letter-at-least-once value",
		mergeKeepDeadLetters},
	{"dead-letter-exchange", Classic | Quorum, false, is[string], "is not a valid dead letter exchange name",
		mergeString(deadLetterExchange)},
	{"dead-letter-routing-key", Classic | Quorum, false, is[string], "is not a valid dead letter routing key",
		mergeString(deadLetterKey)},
	{"dead-letter-strategy", Quorum, false, isOneOf("at-most-once", "at-least-once"),
		"is not a valid dead letter strategy", mergeDeadLetterStrategy},
	{DedupHeaderKey, Classic | Quorum, false, isHeaderName,
		"is not a valid deduplication-header; expected message-id or a header name of 1 to 255 bytes", mergeDedupHeader},
	{"delayed", AllTypes, false, is[bool], "is not a valid delayed value", nil},
	{"delayed-retry-jitter", Classic | Quorum, false, isPercent, "is not a valid delayed retry jitter",
		mergeRetry(retryJitter)},
	{"delayed-retry-max", Classic | Quorum, false, isPositive, "is not a valid delayed retry maximum",
		mergeRetryTime(retryMax)},
	{"delayed-retry-min", Classic | Quorum, false, isPositive, "is not a valid delayed retry minimum",
		mergeRetryTime(retryMin)},
	{"delayed-retry-multiplier", Classic | Quorum, false, isPositive, "is not a valid delayed retry multiplier",
		mergeRetry(retryMultiplier)},
	{"delayed-retry-type", Classic | Quorum, false, isOneOf("disabled", "all", "failed", "returned"),
		"is not a valid delayed retry type", mergeRetryType},
	{"delivery-limit", Quorum, true, is[int64], "is not a valid delivery limit", mergeLimit(deliveryLimit)},
	{"expire-anywhere", Classic | Quorum, false, is[bool], "is not a valid expire anywhere value", mergeExpireAnywhere},
	{"expires", Classic | Quorum, true, isPositive, "is not a valid queue expiry", mergeExpires},
	{"export", Stream, false, isStoreName, "is not a valid export; " + storeNameHint, mergeExport},
	{"federation-upstream", AllTypes, false, is[string], "is not a valid federation upstream name", nil},
	{"federation-upstream-pattern", AllTypes, false, is[string], "is not a valid federation upstream pattern", nil},
	{"federation-upstream-set", AllTypes, false, is[string], "is not a valid federation upstream set name", nil},
	{"ha-mode", Classic, false, isAny, "", nil},
	{"ha-params", Classic, false, isAny, "", nil},
	{"ha-promote-on-failure", Classic, false, isAny, "", nil},
	{"ha-promote-on-shutdown", Classic, false, isAny, "", nil},
	{"ha-sync-batch-size", Classic, false, isAny, "", nil},
	{"ha-sync-mode", Classic, false, isAny, "", nil},
	{"initial-cluster-size", Stream, false, isNonNegative, "is not a valid cluster size", nil},
	{"local-max-age", Stream, false, isAge, "is not a valid local max age", mergeLocalMaxAge},
	{"local-max-length-bytes", Stream, false, isNonNegative, "is not a valid local maximum length in bytes",
		mergeLimit(localBytes)},
	{"max-age", Stream, false, isAge, "is not a valid max age", mergeMaxAge},
	{"max-in-memory-bytes", Classic | Quorum, true, isNonNegative, "is not a valid maximum memory in bytes", nil},
	{"max-in-memory-length", Classic | Quorum, true, isNonNegative, "is not a valid maximum memory in bytes", nil},
	{"max-length", Classic | Quorum, true, isNonNegative, "is not a valid maximum length", mergeLimit(maxLength)},
	{"max-length-bytes", AllTypes, true, isNonNegative, "is not a valid maximum length in bytes",
		mergeLimit(maxLengthBytes)},
	{PlacementTagKey, AllTypes, true, isTagName, "is not a valid member placement tag; expected the name of a node tag", nil},
	{"message-deduplication", Classic | Quorum, false, is[bool], "is not a valid message deduplication value",
		mergeDeduplication},
	{"message-ttl", Classic | Quorum, true, isNonNegative, "is not a valid message TTL", mergeTTL},
	{"overflow", Classic | Quorum, true, isOneOf("drop-head", "reject-publish", "reject-publish-dlx"),
		"is not a valid overflow value", mergeOverflow},
	{"queue-leader-locator", Quorum | Stream, false, isOneOf("client-local", "random", "least-leaders",
		"balanced"), "is not a valid queue leader locator value", nil},
	{"queue-master-locator", Classic, false, isOneOf("min-masters", "client-local", "random"),
		"invalid queue-master-locator value", nil},
	{"queue-mode", Classic, false, isOneOf("default", "lazy"), "is not a valid queue-mode value", nil},
	{"queue-version", AllTypes, true, isVersion, "is not a valid queue-version value", nil},
	{CompactionKey, Stream, false, is[bool], "is not a valid compaction value; expected true or false", mergeCompaction},
	{CompactionDirtyPercentKey, Stream, false, isPercent, "is not a valid dirty percentage; expected 0 to 100", mergeCompaction},
	{CompactionMaxLagKey, Stream, false, isPositive, "is not a valid maximum compaction lag", mergeCompaction},
	{CompactionMinLagKey, Stream, false, isNonNegative, "is not a valid minimum compaction lag", mergeCompaction},
	{"stream-filter-size-bytes", Stream, false, isFilterSize, "is not a valid filter size. Valid range is 16-255", nil},
	{"stream-max-segment-age", Stream, false, isAge, "is not a valid segment age", mergeSegmentAge},
	{"stream-max-segment-size-bytes", Stream, false, isSegmentSize, "is not a valid segment size", mergeSegmentBytes},
	{TombstoneRetentionKey, Stream, false, isNonNegative, "is not a valid tombstone retention", mergeCompaction},
	{"target-group-size", Quorum, true, isPositive, "is not a valid target group size", nil},
})

// ChangesSettings reports whether the key changes the Settings of a queue.
func (k *PolicyKey) ChangesSettings() bool { return k.merge != nil }

// PolicyKeys returns all policy keys. The caller must not modify them.
func PolicyKeys() []PolicyKey { return policyKeys }

// FindPolicyKey returns the policy key with the given name, or nil if it is unknown.
func FindPolicyKey(name string) *PolicyKey {
	i, ok := slices.BinarySearchFunc(policyKeys, name, func(k PolicyKey, name string) int {
		return strings.Compare(k.Name, name)
	})
	if !ok {
		return nil
	}
	return &policyKeys[i]
}

// WithPolicy returns the effective settings of a queue that has arguments a and the given policy
// definition.
func (a *Arguments) WithPolicy(policy map[string]any) Settings {
	s := a.Settings
	for name, v := range policy {
		k := FindPolicyKey(name)
		if k == nil || k.merge == nil || !k.Valid(v) {
			continue
		}
		if _, given := a.Table.Get("x-" + name); given && (is[bool](v) || name == "delayed-retry-jitter") {
			continue // the argument takes precedence, but merge cannot tell false or 0 from unset
		}
		k.merge(&s, v)
	}
	if s.extendArchive(policy); a.Type == "stream" {
		s.Compaction = readCompaction(a.Table, policy)
	}
	if work := workPolicy(policy); work != nil && a.Type != "stream" {
		s.Work = mergeWork(workArguments(a.Table), work)
	}
	return s
}

// LowerLimit returns the stricter of two limits. A negative value means no limit.
func LowerLimit(a, b int64) int64 {
	if a < 0 || b < 0 {
		return max(a, b)
	}
	return min(a, b)
}

// Milliseconds converts n milliseconds to a Duration, capped at ten years.
func Milliseconds(n int64) time.Duration { return time.Duration(min(n, maxTTL)) * time.Millisecond }

func isAny(any) bool { return true }

func is[T any](v any) bool {
	_, ok := v.(T)
	return ok
}

func isNonNegative(v any) bool {
	n, ok := v.(int64)
	return ok && n >= 0
}

func isFilterSize(v any) bool {
	n, ok := v.(int64)
	return ok && n >= 16 && n <= 255
}

func isSegmentSize(v any) bool {
	n, ok := v.(int64)
	return ok && n >= 0 && n <= maxSegmentBytes
}

func isPositive(v any) bool {
	n, ok := v.(int64)
	return ok && n > 0
}

func isVersion(v any) bool { return v == int64(1) || v == int64(2) }

func isOneOf(choices ...string) func(any) bool {
	return func(v any) bool {
		s, ok := v.(string)
		return ok && slices.Contains(choices, s)
	}
}

func isAge(v any) bool {
	s, _ := v.(string)
	_, ok := units.ParseAge(s)
	return ok
}

// mergeString returns a merge function that sets a string unless an argument has set it.
func mergeString(field func(*Settings) **string) func(*Settings, any) {
	return func(s *Settings, v any) {
		if f := field(s); *f == nil {
			text := v.(string)
			*f = &text
		}
	}
}

func deadLetterExchange(s *Settings) **string { return &s.DeadLetterExchange }
func deadLetterKey(s *Settings) **string      { return &s.DeadLetterRoutingKey }

// mergeTTL sets the message TTL to the lower of the argument and the policy value.
func mergeTTL(s *Settings, v any) {
	if d := Milliseconds(v.(int64)); !s.HasTTL || d < s.TTL {
		s.TTL, s.HasTTL = d, true
	}
}

// mergeExpires sets the queue expiry to the lower of the argument and the policy value.
func mergeExpires(s *Settings, v any) {
	if d := Milliseconds(v.(int64)); s.Expires == 0 || d < s.Expires {
		s.Expires = d
	}
}

// mergeLimit returns a merge function that sets a limit to the stricter of the argument and the
// policy value.
func mergeLimit(field func(*Settings) **int64) func(*Settings, any) {
	return func(s *Settings, v any) {
		n := v.(int64)
		if f := field(s); *f != nil {
			n = LowerLimit(n, **f)
		}
		*field(s) = &n
	}
}

func maxLength(s *Settings) **int64      { return &s.MaxLength }
func maxLengthBytes(s *Settings) **int64 { return &s.MaxLengthBytes }

func deliveryLimit(s *Settings) **int64 { return &s.DeliveryLimit }

// mergeConsumerTimeout sets the timeout, unless an argument has set it.
func mergeConsumerTimeout(s *Settings, v any) {
	if s.ConsumerTimeout == nil {
		d := Milliseconds(v.(int64))
		s.ConsumerTimeout = &d
	}
}

// mergeTimeoutAction sets the action, unless an argument has set it.
func mergeTimeoutAction(s *Settings, v any) {
	if s.TimeoutAction == "" {
		s.TimeoutAction = v.(string)
	}
}

// mergeDeadLetterStrategy sets the strategy, unless an argument has set it.
func mergeDeadLetterStrategy(s *Settings, v any) {
	if s.DeadLetterStrategy == "" {
		s.DeadLetterStrategy = v.(string)
	}
}

// mergeOverflow sets the overflow behaviour, unless an argument has set it.
func mergeOverflow(s *Settings, v any) {
	if s.Overflow == "" {
		s.Overflow = v.(string)
	}
}

// mergeMaxAge sets a stream's maximum age to the lower of the argument and the policy value.
func mergeMaxAge(s *Settings, v any) {
	d, ok := units.ParseAge(v.(string))
	if ok && (s.MaxAge == 0 || d < s.MaxAge) {
		s.MaxAge = d
	}
	if ok && s.Topic != nil {
		s.Topic = new(*s.Topic)
		s.Topic.PolicyAge = d
	}
}

// mergeSegmentBytes sets the segment size, unless an argument has set it.
func mergeSegmentBytes(s *Settings, v any) {
	if s.SegmentBytes == nil {
		n := v.(int64)
		s.SegmentBytes = &n
	}
}

// mergeSegmentAge sets the segment age, unless an argument has set it.
func mergeSegmentAge(s *Settings, v any) {
	if s.SegmentAge == 0 {
		s.SegmentAge, _ = units.ParseAge(v.(string))
	}
}

func isPercent(v any) bool {
	n, ok := v.(int64)
	return ok && n >= 0 && n <= 100
}

// The functions below merge keys that RabbitMQ up to 4.3 does not have. A queue argument with the
// same name takes precedence over the policy.

func mergeRetry(field func(*DelayedRetry) *int64) func(*Settings, any) {
	return func(s *Settings, v any) {
		if f := field(&s.Retry); *f == 0 {
			*f = v.(int64)
		}
	}
}

func mergeRetryTime(field func(*DelayedRetry) *time.Duration) func(*Settings, any) {
	return func(s *Settings, v any) {
		if f := field(&s.Retry); *f == 0 {
			*f = Milliseconds(v.(int64))
		}
	}
}

func mergeRetryType(s *Settings, v any) {
	if s.Retry.Type == "" {
		s.Retry.Type = v.(string)
	}
}

func isHeaderName(v any) bool { return nameValue("").check(v, nil) == "" }

func mergeDedupHeader(s *Settings, v any) {
	if name := dedupName(v.(string)); s.Dedup.Header == "" && name != dedupHeader {
		s.Dedup.Header, s.Dedup.scope = name, fingerprint(name)
	}
}

func mergeDedupTTL(s *Settings, v any) {
	if s.Dedup.TTL == 0 {
		s.Dedup.TTL = Milliseconds(v.(int64))
	}
}

func retryMin(r *DelayedRetry) *time.Duration { return &r.Min }
func retryMax(r *DelayedRetry) *time.Duration { return &r.Max }
func retryMultiplier(r *DelayedRetry) *int64  { return &r.Multiplier }
func retryJitter(r *DelayedRetry) *int64      { return &r.Jitter }
func mergeKeepDeadLetters(s *Settings, v any) {
	s.KeepDeadLetters, s.DropDeadLetters = v == true, v == false
}
func mergeExpireAnywhere(s *Settings, v any) { s.ExpireAnywhere = v.(bool) }
func mergeDeduplication(s *Settings, v any)  { s.Dedup.Enabled = v.(bool) }
