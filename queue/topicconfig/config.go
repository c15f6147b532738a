package topicconfig

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// Argument holds a Config as a table of strings.
const Argument = "x-kafka-config"

// ByArrival is an entry of Argument, but no key. It says that retention.ms stands for an age limit that the stream
// had before, which still counts from the arrival.
const ByArrival = "leveret.retention.by.arrival"

// leadDefault is another such entry. It says that TimestampAfter defaults to defaultLead, as in Kafka 4. Its value is
// "true" while that default applies. The key then holds the default, so that a node of data format 8 enforces it too.
const (
	leadDefault = "leveret.timestamp.after.default"
	defaultLead = "3600000"
)

// entry returns an entry of Argument in args.
func entry(args message.Table, name string) (value any, ok bool) {
	v, _ := args.Get(Argument)
	table, _ := v.(message.Table)
	return table.Get(name)
}

// Config holds the keys that were set for a topic. Its values are valid.
type Config map[string]string

// Read returns the Config in the arguments of a stream or an exchange, or nil if they have none. It skips
// invalid entries, which any client can declare.
func Read(args message.Table) Config {
	c := read(args, true)
	if applies, _ := entry(args, leadDefault); applies == "true" && c[TimestampAfter] == defaultLead {
		delete(c, TimestampAfter)
	}
	return c
}

// read can skip the tuning keys. Their values can be long, and a topic has up to a thousand copies to check.
func read(args message.Table, withTuning bool) Config {
	v, _ := args.Get(Argument)
	table, ok := v.(message.Table)
	if !ok {
		return nil
	}
	c := Config{}
	for _, f := range table {
		text, ok := f.Value.(string)
		if k := find(f.Name); ok && k != nil && (withTuning || !k.tuning) && k.accepts(strings.TrimSpace(text)) {
			c[k.Name] = strings.TrimSpace(text)
		}
	}
	return c
}

func (c Config) field() message.Field {
	table := message.Table{}
	for _, key := range slices.Sorted(maps.Keys(c)) {
		table = append(table, message.Field{Name: key, Value: c[key]})
	}
	return message.Field{Name: Argument, Value: table}
}

func (c Config) has(key string) bool {
	_, ok := c[key]
	return ok
}

// value returns the value of a known key, or its default.
func (c Config) value(key string) string {
	if c.has(key) {
		return c[key]
	}
	return find(key).Default
}

// Number returns the value of an integer key or its default, or -1 if it has neither.
func (c Config) Number(key string) int64 {
	if n, err := strconv.ParseInt(c.value(key), 10, 64); err == nil {
		return n
	}
	return -1
}

// Compacts reports whether cleanup.policy includes compact.
func (c Config) Compacts() bool { return strings.Contains(c[CleanupPolicy], "compact") }

func (c Config) deletes() bool { return strings.Contains(c.value(CleanupPolicy), "delete") }

// Ignored returns the keys whose values have no effect.
func (c Config) Ignored() (names []string) {
	for _, k := range Keys {
		if k.tuning && c.value(k.Name) != k.Default {
			names = append(names, k.Name)
		}
	}
	return names
}

// Rules is the part of a Config that no other queue argument expresses. It is immutable.
type Rules struct {
	MaxAge time.Duration // 0 unless retention.ms applies
	// PolicyAge is the max-age of the stream's policies, or 0. Package queue sets it in a copy.
	PolicyAge time.Duration

	ExpiresByTimestamp bool  // for MaxAge; see stream.Retention.TimeSpans
	SizeIsMinimum      bool  // retention.bytes applies; see stream.Retention.IsMinimum
	AllowsDeletion     bool  // by DeleteRecords
	NeedsKeys          bool  // the topic is compacted
	UsesAppendTime     bool  // the broker's clock replaces the timestamps of records
	MaxBatchBytes      int64 // negative if there is no limit
	// A timestamp may be MaxLag milliseconds before the broker's clock, and MaxLead after it. math.MaxInt64 means
	// that there is no limit.
	MaxLag, MaxLead int64
}

// RulesOf returns the Rules in the arguments of a stream, or nil if it has no Config.
func RulesOf(args message.Table) *Rules {
	c := read(args, false)
	if c == nil {
		return nil
	}
	bound := func(key string) int64 {
		if n := c.Number(key); n != math.MaxInt64 {
			return n
		}
		return c.Number(timestampDifference)
	}
	return &Rules{
		MaxAge:             c.maxAge(args),
		ExpiresByTimestamp: expiresByTimestamp(args),
		SizeIsMinimum:      c.deletes() && c.Number(RetentionBytes) >= 0,
		AllowsDeletion:     c.deletes(),
		NeedsKeys:          c.Compacts() && isCompacted(args),
		UsesAppendTime:     c[timestampType] == "LogAppendTime",
		MaxBatchBytes:      c.Number(MaxBatchBytes),
		MaxLag:             bound(TimestampBefore),
		MaxLead:            bound(TimestampAfter),
	}
}

// maxAge returns the age limit in args if it stands for retention.ms, and otherwise 0.
func (c Config) maxAge(args message.Table) time.Duration {
	if !c.deletes() || c.Number(RetentionMs) < 0 {
		return 0
	}
	return ageOf(args)
}

func expiresByTimestamp(args message.Table) bool {
	_, marked := entry(args, ByArrival)
	return !marked && read(args, false).maxAge(args) > 0
}
