package queue

import (
	"math"
	"time"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue/topicconfig"
	"github.com/leveretmq/leveret/stream"
)

// Settings holds the queue arguments that policies can also set, and that can therefore change
// while the queue is in use. A queue starts with the settings from its arguments, and Configure
// replaces them.
type Settings struct {
	TTL                  time.Duration // message-ttl if HasTTL is set; 0 is a valid TTL
	HasTTL               bool
	ExpireAnywhere       bool          // expire-anywhere
	KeepDeadLetters      bool          // KeepDeadLettersKey is true
	DropDeadLetters      bool          // KeepDeadLettersKey is false
	Expires              time.Duration // expires; 0 means never
	DeadLetterExchange   *string       // "" is the default exchange
	DeadLetterRoutingKey *string
	DeadLetterStrategy   string // dead-letter-strategy; "" parks what no target accepts
	MaxLength            *int64 // max-length, in ready messages; nil means no limit
	MaxLengthBytes       *int64 // max-length-bytes, in body bytes; nil means no limit
	Overflow             string // overflow; "" means drop-head
	DeliveryLimit        *int64 // delivery-limit; nil means the default, negative no limit
	Retry                DelayedRetry
	Dedup                Deduplication
	ConsumerTimeout      *time.Duration   // consumer-timeout; 0 means none, nil the node's default
	TimeoutAction        string           // consumer-timeout-action; "return" requeues, "" ends the consumer
	MaxAge               time.Duration    // max-age of a stream; 0 means no limit
	SegmentBytes         *int64           // stream-max-segment-size-bytes; nil means 500 MB
	SegmentAge           time.Duration    // stream-max-segment-age; 0 means no limit, or one hour with an archive
	Archive              *ArchiveSettings // nil if all are unset; immutable
	Work                 *WorkSettings    // nil if all are unset; immutable

	Compaction *stream.CompactionPolicy // nil if compaction is off; immutable
	Topic      *topicconfig.Rules       // nil unless the stream has a Kafka configuration
}

// KeepDeadLettersKey is the policy key that selects at-least-once or at-most-once dead-lettering for any queue type.
// RabbitMQ's dead-letter-strategy cannot serve, because a classic queue ignores every policy that has it.
const KeepDeadLettersKey = "dead-letter-at-least-once"

const segmentAgeArgument = "x-stream-max-segment-age"

// deadLetterRoute returns the settings that decide where dead letters go, in a comparable form.
func (s *Settings) deadLetterRoute() (route [2]any) {
	for i, name := range [...]*string{s.DeadLetterExchange, s.DeadLetterRoutingKey} {
		if name != nil {
			route[i] = *name
		}
	}
	return route
}

// readSettings extracts the settings from a validated argument table.
func readSettings(t message.Table) (s Settings) {
	if v, ok := t.Get("x-message-ttl"); ok {
		n, _ := message.Int(v)
		s.TTL, s.HasTTL = time.Duration(n)*time.Millisecond, true
	}
	if v, ok := t.Get("x-expires"); ok {
		n, _ := message.Int(v)
		s.Expires = time.Duration(n) * time.Millisecond
	}
	s.MaxLength, s.MaxLengthBytes = optionalInt(t, "x-max-length"), optionalInt(t, "x-max-length-bytes")
	if v, ok := t.Get("x-overflow"); ok {
		s.Overflow = v.(string)
	}
	if v, ok := t.Get("x-dead-letter-strategy"); ok {
		s.DeadLetterStrategy = v.(string)
	}
	s.DeliveryLimit = optionalInt(t, "x-delivery-limit")
	s.Retry, s.Dedup = readRetry(t), readDedup(t)
	s.SegmentBytes = optionalInt(t, segmentArgument)
	s.MaxAge, s.SegmentAge = ageOrZero(t, "x-max-age"), ageOrZero(t, segmentAgeArgument)
	s.Topic = topicconfig.RulesOf(t)
	anywhere, _ := t.Get("x-expire-anywhere")
	s.ExpireAnywhere = anywhere == true
	keep, _ := t.Get("x-" + KeepDeadLettersKey)
	s.KeepDeadLetters, s.DropDeadLetters = keep == true, keep == false
	if ms := consumerTimeoutArg(t); ms != nil {
		d := time.Duration(*ms) * time.Millisecond
		s.ConsumerTimeout = &d
	}
	if v, ok := t.Get("x-consumer-timeout-action"); ok {
		s.TimeoutAction = v.(string)
	}
	s.DeadLetterExchange = optionalString(t, "x-dead-letter-exchange")
	s.DeadLetterRoutingKey = optionalString(t, "x-dead-letter-routing-key")
	s.Work, s.Compaction = mergeWork(workArguments(t), nil), readCompaction(t, nil)
	return s
}

func readDedup(t message.Table) (d Deduplication) {
	on, _ := t.Get("x-message-deduplication")
	d.Enabled = on == true
	if v, ok := t.Get(dedupHeader); ok {
		text, _ := v.(string)
		d.Header = dedupName(text)
	}
	if n := optionalInt(t, "x-cache-size"); n != nil {
		d.Size = *n
	}
	if ms := optionalInt(t, "x-cache-ttl"); ms != nil {
		d.TTL = time.Duration(*ms) * time.Millisecond
	}
	return d
}

// readRetry extracts the delayed-retry settings from a validated argument table.
func readRetry(t message.Table) (r DelayedRetry) {
	if v, ok := t.Get("x-delayed-retry-type"); ok {
		r.Type = v.(string)
	}
	r.Min = time.Duration(intOrZero(t, "x-delayed-retry-min")) * time.Millisecond
	r.Max = time.Duration(intOrZero(t, "x-delayed-retry-max")) * time.Millisecond
	r.Multiplier, r.Jitter = intOrZero(t, "x-delayed-retry-multiplier"), intOrZero(t, "x-delayed-retry-jitter")
	return r
}

// enablesRetry reports whether the arguments turn on delayed retry. They need not be validated.
func enablesRetry(t message.Table) bool {
	n := optionalInt(t, "x-delayed-retry-min")
	kind, _ := t.Get("x-delayed-retry-type")
	return n != nil && *n > 0 && kind != "disabled"
}

func optionalString(t message.Table, key string) *string {
	if v, ok := t.Get(key); ok {
		s := v.(string)
		return &s
	}
	return nil
}

func optionalInt(t message.Table, key string) *int64 {
	v, _ := t.Get(key)
	n, ok := message.Int(v)
	if !ok {
		return nil
	}
	value := n // a separate variable, so that only tables that have the key cause an allocation
	return &value
}

// intOrZero returns an integer argument, or 0 if it is absent.
func intOrZero(t message.Table, key string) int64 {
	v, _ := t.Get(key)
	n, _ := message.Int(v)
	return n
}

// ageOrZero returns an argument in the format of x-max-age, or 0 if it is absent.
func ageOrZero(t message.Table, key string) time.Duration {
	v, _ := t.Get(key)
	text, _ := v.(string)
	d, _ := units.ParseAge(text)
	return d
}

// consumerTimeoutArg returns x-consumer-timeout in milliseconds, or nil if it is absent. Invalid
// values are ignored, because older RabbitMQ versions do not know the argument and so accept any
// value.
func consumerTimeoutArg(t message.Table) *int64 {
	if ms := optionalInt(t, "x-consumer-timeout"); ms != nil && *ms >= 0 && *ms <= maxTTL {
		return ms
	}
	return nil
}

// limit returns the configured length limit, or nil if there is none.
func (s *Settings) limit() *Limit {
	if s.MaxLength == nil && s.MaxLengthBytes == nil {
		return nil
	}
	l := &Limit{Length: math.MaxInt64, Bytes: math.MaxInt64}
	if s.MaxLength != nil {
		l.Length = *s.MaxLength
	}
	if s.MaxLengthBytes != nil {
		l.Bytes = *s.MaxLengthBytes
	}
	switch s.Overflow {
	case "reject-publish":
		l.Overflow = RejectPublish
	case "reject-publish-dlx":
		l.Overflow = RejectPublishDLX
	}
	return l
}

func (s *Settings) segmentBytes() int64 {
	if s.SegmentBytes == nil || *s.SegmentBytes == 0 {
		return defaultSegmentBytes
	}
	return *s.SegmentBytes
}
