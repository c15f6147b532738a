package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// oldTopic returns the definitions of a topic with one partition, which is last.
func oldTopic(config, partition message.Table) []meta.Change {
	s := meta.New()
	x := s.PutExchange(&meta.Exchange{ID: 1, VHost: "/", Name: "t", Kind: "direct", Durable: true,
		Arguments: table("x-super-stream", true, topicconfig.Argument, config)})
	q := s.PutQueue(&meta.Queue{ID: 2, VHost: "/", Name: "t-0", Durable: true,
		Arguments: append(table("x-queue-type", "stream"), partition...)})
	bd, _ := s.PutBinding(&meta.Binding{VHost: "/", Source: "t", Dest: "t-0", Key: "0"})
	return slices.Concat(x, bd, q)
}

func TestTopics(t *testing.T) {
	const age, segmentAge, size, policy = "x-max-age", "x-" + segmentAgeKey, "x-max-length-bytes", "cleanup.policy"
	const own, arrival = topicconfig.Argument, " {" + topicconfig.ByArrival + " true}"
	compact := table(policy, "compact", "retention.ms", "5000", "retention.bytes", "9")
	for name, c := range map[string]struct {
		exchange, partition message.Table
		want, removed       string // removed is "-" if the topic needs no migration
	}{
		"empty": {table(), nil, "[{x-kafka-config []}]", ""},
		"limits": {table("max.message.bytes", "7", "retention.bytes", "9", "retention.ms", "4500"),
			table(age, "5s", size, int64(9), segmentAge, "5s"), "[{x-max-age 5s} {x-max-length-bytes 9} " +
				"{x-kafka-config [{max.message.bytes 7} {retention.bytes 9} {retention.ms 4500}" + arrival + "]}]", ""},
		"segment.ms": {table("segment.ms", "5000", "retention.ms", "5000"), table(age, "5s", segmentAge, "5s"),
			"[{x-max-age 5s} {x-stream-max-segment-age 5s} " +
				"{x-kafka-config [{segment.ms 5000} {retention.ms 5000}" + arrival + "]}]", ""},
		"compact": {compact, nil, "[{x-kafka-config []}]", "cleanup.policy,retention.ms,retention.bytes"},
		"compact and delete": {table(policy, "compact,delete", "retention.ms", "5000"), table(age, "5s"),
			"[{x-max-age 5s} {x-kafka-config [{retention.ms 5000}" + arrival + "]}]", policy},
		"never enforced": {table("message.timestamp.type", "LogAppendTime", "unknown", "1", "segment.bytes", "1",
			"flush.ms", "1"), nil, "[{x-kafka-config [{flush.ms 1}]}]", "message.timestamp.type,unknown,segment.bytes"},
		"declared again": {table("retention.ms", "5000"), table(age, "1h"), "[{x-max-age 1h} {x-kafka-config []}]",
			"retention.ms"},
		"changed, but not compacted": {compact, table(own, append(table("message.timestamp.type", "CreateTime"), compact...)),
			"[{x-kafka-config [{message.timestamp.type CreateTime}]}]", "cleanup.policy,retention.ms,retention.bytes"},
		"compacted": {compact, table("x-stream-compaction", true, own, table(policy, "compact")),
			"[{x-stream-compaction true} {x-kafka-config [{cleanup.policy compact}]}]", "-"},
		"emptied": {compact, table(own, message.Table{}), "[{x-kafka-config []}]", "-"},
	} {
		t.Run(name, func(t *testing.T) {
			state, log := migrated(t, oldTopic(append(message.Table{}, c.exchange...), c.partition))
			args := state.Queues[meta.Name{VHost: "/", Name: "t-0"}].Arguments[1:]
			_, removed, isLogged := strings.Cut(log, "removed=")
			if removed = strings.Trim(removed, "\"\n"); !isLogged {
				removed = "-"
			}
			if got := fields(args); got != c.want || removed != c.removed {
				t.Fatalf("got %s without %q, want %s without %q", got, removed, c.want, c.removed)
			}
			change := topicconfig.Change{Edits: []topicconfig.Edit{{Key: "flush.messages", Value: "2"}}}
			changed, err := change.Apply(args, nil, 1)
			for _, limit := range []string{age, size, "x-stream-compaction"} {
				before, _ := c.partition.Get(limit)
				if after, _ := changed.Get(limit); err != nil || after != before {
					t.Errorf("a change of another key makes %s %v instead of %v; error: %v", limit, after, before, err)
				}
			}
			if topicconfig.RulesOf(args).ExpiresByTimestamp || topicconfig.RulesOf(changed).ExpiresByTimestamp {
				t.Error("records expire by their timestamps")
			}
		})
	}
}

func fields(t message.Table) string {
	var all []string
	for _, f := range t {
		if nested, ok := f.Value.(message.Table); ok {
			f.Value = fields(nested)
		}
		all = append(all, fmt.Sprintf("{%s %v}", f.Name, f.Value))
	}
	return fmt.Sprint(all)
}

// A node of the previous release writes a partition in its old form whenever it changes the replicas.
func TestPartitionInALogEntryOfItsOwn(t *testing.T) {
	old := oldTopic(table("max.message.bytes", "7"), nil)
	state, pending := loadChanges(t, old)
	entry, err := Decode(old[len(old)-1:])
	if err != nil {
		t.Fatal(err)
	}
	pending.Migrate(state, entry)
	q := state.Find(entry, &meta.Queue{VHost: "/", Name: "t-0"}).(*meta.Queue)
	if rules := topicconfig.RulesOf(q.Arguments); rules == nil || rules.MaxBatchBytes != 7 {
		t.Errorf("the partition has %v", q.Arguments)
	}
}
