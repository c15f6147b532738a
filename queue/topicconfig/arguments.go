package topicconfig

import (
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
)

const (
	ageArgument        = "x-max-age"
	compactionArgument = "x-stream-compaction"
	segmentAgeArgument = "x-stream-max-segment-age"

	year = 365 * 24 * time.Hour
	// The longest periods that the arguments can express.
	maxAge = 200 * year
	maxLag = 10 * year

	// MaxDefaultSegmentAge limits the default of segment.ms, which is retention.ms. Retention removes whole
	// segments, so a quiet topic would otherwise keep its records until it has filled one.
	MaxDefaultSegmentAge = 24 * time.Hour
)

// translation derives a queue argument from a key.
type translation struct {
	key, argument string
	applies       func(Config) bool              // whether the cleanup policy lets the key have an effect
	value         func(c Config, key string) any // nil for no argument
}

var translations = []translation{
	{RetentionMs, ageArgument, Config.deletes, asAge},
	{RetentionBytes, "x-max-length-bytes", Config.deletes, asBytes},
	{SegmentMs, segmentAgeArgument, always, asAge},
	{SegmentBytes, "x-stream-max-segment-size-bytes", always, asBytes},
	{CleanupPolicy, compactionArgument, always, asCompaction},
	{MinCompactionLag, "x-stream-compaction-min-lag", always, asLag},
	{MaxCompactionLag, "x-stream-compaction-max-lag", always, asLag},
	{TombstoneRetention, "x-stream-tombstone-retention", always, asLag},
	{DirtyRatio, "x-stream-compaction-dirty-percent", always, asPercent},
}

func always(Config) bool { return true }

// Age rounds a period up to what an argument can express.
func Age(ms int64) time.Duration {
	return time.Duration((min(max(ms, 1), maxAge.Milliseconds())+999)/1000) * time.Second
}

func formatAge(d time.Duration) string { return strconv.FormatInt(int64(d/time.Second), 10) + "s" }

func asAge(c Config, key string) any {
	if ms := c.Number(key); ms >= 0 {
		return formatAge(Age(ms))
	}
	return nil
}

func asBytes(c Config, key string) any {
	if n := c.Number(key); n >= 0 {
		return n
	}
	return nil
}

func asCompaction(c Config, _ string) any {
	if c.Compacts() {
		return true
	}
	return nil
}

func asLag(c Config, key string) any { return min(c.Number(key), maxLag.Milliseconds()) }

func asPercent(c Config, key string) any {
	ratio, _ := strconv.ParseFloat(c[key], 64) // a Config is valid
	return int64(math.Round(100 * ratio))
}

// ageOf returns the age limit in the arguments of a stream, or 0.
func ageOf(args message.Table) time.Duration {
	v, _ := args.Get(ageArgument)
	text, _ := v.(string)
	age, _ := units.ParseAge(text)
	return age
}

func isCompacted(args message.Table) bool {
	v, _ := args.Get(compactionArgument)
	return v == true
}

// Controls reports whether a Change can replace a queue argument.
func Controls(argument string) bool {
	return slices.ContainsFunc(translations, func(t translation) bool { return t.argument == argument })
}

func without(args message.Table, name string) message.Table {
	return slices.DeleteFunc(slices.Clone(args), func(f message.Field) bool { return f.Name == name })
}

// translate returns a copy of args in which the arguments that replaces selects follow from c.
func (c Config) translate(args message.Table, replaces func(translation) bool) message.Table {
	for _, t := range translations {
		if !replaces(t) {
			continue
		}
		if args = without(args, t.argument); c.has(t.key) && t.applies(c) && t.value(c, t.key) != nil {
			args = append(args, message.Field{Name: t.argument, Value: t.value(c, t.key)})
		}
	}
	return args
}
