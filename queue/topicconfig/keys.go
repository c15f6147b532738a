// Package topicconfig knows the configuration keys of Kafka topics. It validates them, translates them to the
// arguments of a partition's stream, and derives the rules that no such argument expresses.
//
// Each partition has its configuration in the queue argument [Argument], so the configuration is replicated,
// exported and rolled back with the arguments that follow from it.
package topicconfig

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/internal/units"
)

// The keys that have an effect.
const (
	CleanupPolicy      = "cleanup.policy"
	RetentionMs        = "retention.ms"
	RetentionBytes     = "retention.bytes"
	SegmentMs          = "segment.ms"
	SegmentBytes       = "segment.bytes"
	MaxBatchBytes      = "max.message.bytes"
	MinInSync          = "min.insync.replicas"
	MinCompactionLag   = "min.compaction.lag.ms"
	MaxCompactionLag   = "max.compaction.lag.ms"
	TombstoneRetention = "delete.retention.ms"
	DirtyRatio         = "min.cleanable.dirty.ratio"

	timestampType       = "message.timestamp.type"
	TimestampBefore     = "message.timestamp.before.max.ms"
	TimestampAfter      = "message.timestamp.after.max.ms"
	timestampDifference = "message.timestamp.difference.max.ms"
)

// Type is the type of a value, as DescribeConfigs numbers it.
type Type int8

// The types.
const (
	Boolean Type = 1
	String  Type = 2
	Int     Type = 3
	Long    Type = 5
	Double  Type = 6
	List    Type = 7
)

// Key is a configuration key.
type Key struct {
	Name    string
	Default string // empty for a number that depends on the node or the topic
	syntax
	tuning bool // it tunes Kafka's implementation, and is only stored
}

type syntax struct {
	Type     Type
	expected string
	accepts  func(value string) bool
}

const never = "9223372036854775807"

// Keys lists the topic keys of Kafka 3.9, sorted by name. It is read-only.
var Keys = []Key{
	{CleanupPolicy, "delete", matching(List, "delete, compact or both", `((delete|compact)(\s{0,9},\s{0,9}(delete|compact)){0,9})?`), false},
	{"compression.gzip.level", "-1", matching(Int, "-1, or 1 to 9", `-1|[1-9]`), true},
	{"compression.lz4.level", "9", integer(Int, 1, 17), true},
	{"compression.type", "producer", oneOf("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"), true},
	{"compression.zstd.level", "3", integer(Int, -131072, 22), true},
	{TombstoneRetention, "86400000", longFrom(0), false},
	{"file.delete.delay.ms", "0", longFrom(0), true},
	{"flush.messages", "1", longFrom(1), true},
	{"flush.ms", "0", longFrom(0), true},
	{"follower.replication.throttled.replicas", "", replicaList, true},
	{"index.interval.bytes", "4096", intFrom(0), true},
	{"leader.replication.throttled.replicas", "", replicaList, true},
	{"local.retention.bytes", "-2", longFrom(-2), true},
	{"local.retention.ms", "-2", longFrom(-2), true},
	{MaxCompactionLag, never, longFrom(1), false},
	{MaxBatchBytes, "", intFrom(0), false},
	{"message.downconversion.enable", "false", boolean, true},
	{"message.format.version", "3.0-IV1", matching(String, "a Kafka version such as 3.0", `\d+(\.\d+)+(-IV\d+)?`), true},
	{TimestampAfter, never, longFrom(0), false},
	{TimestampBefore, never, longFrom(0), false},
	{timestampDifference, never, longFrom(0), false},
	{timestampType, "CreateTime", oneOf("CreateTime", "LogAppendTime"), false},
	{DirtyRatio, "0.5", syntax{Double, "a number from 0 to 1", isRatio}, false},
	{MinCompactionLag, "0", longFrom(0), false},
	{MinInSync, "", intFrom(1), false},
	{"preallocate", "false", boolean, true},
	{"remote.log.copy.disable", "false", boolean, true},
	{"remote.log.delete.on.disable", "false", boolean, true},
	{"remote.storage.enable", "false", boolean, true},
	{RetentionBytes, "-1", longFrom(math.MinInt64), false},
	{RetentionMs, "-1", longFrom(-1), false},
	{SegmentBytes, "", intFrom(14), false},
	{"segment.index.bytes", "10485760", intFrom(4), true},
	{"segment.jitter.ms", "0", longFrom(0), true},
	{SegmentMs, never, longFrom(1), false},
	{"unclean.leader.election.enable", "false", matching(Boolean, "false, because every leader must have all acknowledged records", `(?i)false`), false},
}

var (
	boolean     = matching(Boolean, "true or false", `(?i)true|false`)
	replicaList = matching(List, "* or a list of PARTITION:BROKER", `\*|(\d+:\d+)?(\s*,\s*(\d+:\d+)?)*`)
)

// matching compiles its pattern at the first use, so that the start of the program does not pay for it.
func matching(t Type, expected, pattern string) syntax {
	compiled := sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile("^(?:" + pattern + ")$") })
	return syntax{t, expected, func(value string) bool { return compiled().MatchString(value) }}
}

func oneOf(choices ...string) syntax {
	return matching(String, "one of "+strings.Join(choices, ", "), strings.Join(choices, "|"))
}

func intFrom(least int64) syntax  { return integer(Int, least, math.MaxInt32) }
func longFrom(least int64) syntax { return integer(Long, least, math.MaxInt64) }

func integer(t Type, least, most int64) syntax {
	return syntax{t, fmt.Sprintf("an integer from %d to %d", least, most), func(value string) bool {
		n, err := strconv.ParseInt(value, 10, 64)
		return err == nil && n >= least && n <= most
	}}
}

func isRatio(value string) bool {
	r, err := strconv.ParseFloat(value, 64)
	return err == nil && r >= 0 && r <= 1
}

// find returns a key, or nil if Kafka does not have it.
func find(name string) *Key {
	if i := slices.IndexFunc(Keys, func(k Key) bool { return k.Name == name }); i >= 0 {
		return &Keys[i]
	}
	return nil
}

// Normalize converts a duration or a size such as 7d, which a person wrote, to the number that Kafka's clients expect.
// It returns every other value unchanged.
func Normalize(key, value string) (string, error) {
	u, text := units.Milliseconds, strings.TrimSpace(value)
	switch {
	case strings.HasSuffix(key, ".bytes"):
		u = units.Bytes
	case !strings.HasSuffix(key, ".ms"):
		return value, nil
	}
	if err := u.Explain(text); err != nil && find(key) != nil {
		return "", invalid("%s %v", key, err)
	}
	return fmt.Sprint(u.Normalize(text)), nil
}

// ErrInvalid is wrapped by every error of this package.
var ErrInvalid = errors.New("invalid topic configuration")

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, args...))
}
