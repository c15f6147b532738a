package topicconfig

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// changeOf parses words such as key=value, key+=item, key-=item, key (which deletes it) and "replace".
func changeOf(text string) (ch Change) {
	for word := range strings.FieldsSeq(text) {
		key, value, hasValue := strings.Cut(word, "=")
		e := Edit{map[byte]Operation{'+': Append, '-': Subtract}[key[len(key)-1]], strings.TrimRight(key, "+-"), value}
		if !hasValue {
			e.Operation = Delete
		}
		ch.Edits, ch.Replaces = append(ch.Edits, e), ch.Replaces || word == "replace"
	}
	return ch
}

func TestDefaultsAreValid(t *testing.T) {
	if len(Keys) != 36 || !slices.IsSortedFunc(Keys, func(x, y Key) int { return strings.Compare(x.Name, y.Name) }) {
		t.Errorf("%d keys, want Kafka's 36 in order", len(Keys))
	}
	for _, k := range Keys {
		if !k.accepts(k.Default) && (k.Default != "" || k.Type != Int) {
			t.Errorf("%s refuses its default", k.Name)
		}
	}
}

func TestInvalidChanges(t *testing.T) {
	for _, text := range []string{"retention.hours=1", "compression.type=rar", "retention.ms+=1", "cleanup.policy+=x",
		"segment.bytes=13", "segment.bytes=2147483648", "min.cleanable.dirty.ratio=NaN", "min.insync.replicas=3",
		"unclean.leader.election.enable=true", "min.compaction.lag.ms=2 max.compaction.lag.ms=1", "flush.ms=1 flush.ms"} {
		if _, err := changeOf(text).Apply(nil, nil, 3); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestChangesOfExistingStreams(t *testing.T) {
	const compacted, weekly = "[{x-stream-compaction true}]", "retention.ms=604800000; "
	for changes, want := range map[string]string{
		"flush.ms=1":             "[{x-max-age 1h}]",
		"retention.ms":           "[]",
		"cleanup.policy=compact": compacted,
		"cleanup.policy=compact; replace cleanup.policy=compact flush.ms=2": compacted,
		"cleanup.policy=compact; cleanup.policy":                            "[]",
		weekly + "flush.ms=1":                                               "[{x-max-age 604800s}]",
		weekly + "replace cleanup.policy=compact":                           compacted,
		weekly + "cleanup.policy+=compact; cleanup.policy-=delete":          compacted,
		weekly + "cleanup.policy=compact; cleanup.policy=delete":            "[{x-max-age 604800s}]",
	} {
		args := message.Table{{Name: "x-max-age", Value: "1h"}}
		for text := range strings.SplitSeq(changes, ";") {
			var err error
			if args, err = changeOf(text).Apply(args, nil, 3); err != nil {
				t.Fatalf("%s: %v", changes, err)
			}
		}
		got, rules := fmt.Sprint([]message.Field(without(args, Argument))), RulesOf(args)
		if got != want || rules.NeedsKeys != (got == compacted) {
			t.Errorf("%s: got %s and %+v, want %s", changes, got, rules, want)
		}
	}
}

func TestExpiryByTimestampStartsOnRequest(t *testing.T) {
	for changes, want := range map[string]bool{
		"flush.ms=1; flush.ms=2":                               false,
		"replace retention.ms=5000; replace retention.ms=5000": false,
		"flush.ms=1; retention.ms=5000; flush.ms=2":            true,
		"replace retention.ms=9000; replace retention.ms=9000": true,
	} {
		for _, topic := range []Config{{RetentionMs: "5000"}, nil} {
			args := message.Table{{Name: ageArgument, Value: "5s"}}
			for text := range strings.SplitSeq(changes, ";") {
				var err error
				if args, err = changeOf(text).Apply(args, topic, 3); err != nil {
					t.Fatal(err)
				}
			}
			if RulesOf(args).ExpiresByTimestamp != want || ageOf(args) == 0 {
				t.Errorf("%v, %s: got %v", topic, changes, args)
			}
		}
	}
}
