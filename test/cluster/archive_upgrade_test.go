package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/kafkaload"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestArchivedTopicSurvivesUpgrade lets a release archive a topic, and commit a group's offset that only the archive
// still has. The current version must continue the topic, the group, the archive and the export at the same offsets.
func TestArchivedTopicSurvivesUpgrade(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	t.Run(harness.Release3, func(t *testing.T) { upgradeArchivedTopic(t, harness.Release3, upgradeWithFullStop) })
	t.Run(harness.LatestRelease, func(t *testing.T) {
		upgradeArchivedTopic(t, harness.LatestRelease, func(nodes []*node) {
			for _, n := range nodes {
				n.UseBinary("")
				n.Restart()
			}
		})
	})
}

func upgradeArchivedTopic(t *testing.T, commit string, upgrade func([]*node)) {
	t.Parallel()
	const batch, committed, half, total = 100, 42, 600, 1200
	store := testcluster.StartObjectStore(t)
	nodes := prepareCluster(t, 3, kafkaConfig+store.Config("cold"))
	seeds := listenForKafka(nodes...)
	useRelease(t, commit, nodes...)
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	nodes[0].put("policies/%2F/p", `{"pattern":"^old-","apply-to":"queues","definition":{"archive":"cold",
		"export":"cold","local-max-length-bytes":1000,"stream-max-segment-age":"2s"}}`)
	topic := kafkaload.NewLoad(t, kafkaload.Options{Topic: "old", Partitions: 1}, seeds...)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	producer := newKafkaClient(t, seeds, kgo.MetadataMinAge(time.Second))
	archive := func(from, to int) {
		for _, end := range []int{to - batch, to} { // two segments, because the newest stays on the disk
			var records []*kgo.Record
			for ; from < end; from++ {
				records = append(records, &kgo.Record{Topic: "old", Value: fmt.Append(nil, "m", from)})
			}
			if err := producer.ProduceSync(ctx, records...).FirstErr(); err != nil {
				t.Fatal(err)
			}
			nodes[0].awaitArchive("old-0", "the uploads and local retention", func(s archiveStatus) bool {
				return s.Archived == end && s.Exported == end && (end < to || s.LocalFirst >= to-batch)
			})
		}
	}
	archive(0, half)
	topic.Administer("commit an offset", func(ctx context.Context, admin *kadm.Client) error {
		var offsets kadm.Offsets
		offsets.AddOffset("old", 0, committed, -1)
		return admin.CommitAllOffsets(ctx, "readers", offsets)
	})
	upgrade(nodes)
	archive(half, total)

	member := newKafkaClient(t, seeds, kgo.ConsumeTopics("old"), kgo.ConsumerGroup("readers"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for next := int64(committed); next < total; {
		fetches := member.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("at offset %d: %v", next, err)
		}
		for _, r := range fetches.Records() {
			if r.Offset != next || string(r.Value) != fmt.Sprint("m", next) {
				t.Fatalf("the group read %s at offset %d, want offset %d", r.Value, r.Offset, next)
			}
			next++
		}
	}
	nodes[1].readFromFirstOffset("old-0").readTo(total)
	expectExportedOnce(t, store, total)
}
