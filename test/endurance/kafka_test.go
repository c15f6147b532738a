package endurance

import (
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/test/harness/kafkaload"
)

func (v *visit) kafka(options ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(options, kgo.SeedBrokers(v.address("9092")), kgo.Dialer(kafkaload.DialSlowly),
		kgo.WithContext(v.context()), kgo.ClientID(v.id), kgo.DisableClientMetrics(), kgo.ProducerLinger(0),
		kgo.MetadataMinAge(100*time.Millisecond), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	v.check(err)
	v.Cleanup(c.Close)
	return c
}

func (v *visit) createTopic(c *kgo.Client, name string, partitions int32, settings ...string) {
	config := map[string]*string{}
	for _, s := range settings {
		key, value, _ := strings.Cut(s, "=")
		config[key] = &value
	}
	_, err := kadm.NewClient(c).CreateTopic(v.context(), partitions, -1, config, name)
	v.check(err)
}

func topic(partitions int32, settings ...string) func(*visit) {
	return func(v *visit) { v.createTopic(v.kafka(), shared, partitions, settings...) }
}

// write sends the client's messages to each partition.
func (v *visit) write(c *kgo.Client, topic string, partitions int32, key func(message int) string, value []byte) {
	var records []*kgo.Record
	for p := range partitions {
		for i := range v.messages {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Key: []byte(key(i)), Value: value})
		}
	}
	ctx, answers := v.context(), make(chan error, len(records))
	for _, r := range records { // ProduceSync would retry a batch that was sent without an end
		c.Produce(ctx, r, func(_ *kgo.Record, err error) { answers <- err })
	}
	v.check(c.Flush(ctx))
	for range records {
		v.check(<-answers)
	}
}

const manyPartitions = 24

func produce(v *visit)           { v.write(v.kafka(), shared, 1, v.key, []byte(v.body())) }
func produceEverywhere(v *visit) { v.write(v.kafka(), shared, manyPartitions, v.key, []byte(v.body())) }

// checkpoint is a subtask of Flink, which has a new transactional ID for each checkpoint. Some transactions are
// aborted, and some time out.
func checkpoint(v *visit) {
	c := v.kafka(kgo.TransactionalID(v.id), kgo.TransactionTimeout(3*time.Second))
	v.check(c.BeginTransaction())
	v.write(c, shared, manyPartitions, v.key, []byte(v.body()))
	if v.number%20 != 0 {
		v.check(c.EndTransaction(v.context(), v.number%10 != 0))
	}
}

// joinNewGroup is a console consumer, or a service that uses its host name as the group ID.
func joinNewGroup(v *visit) {
	c := v.kafka(kgo.ConsumerGroup(v.id), kgo.ConsumeTopics(shared), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd().Relative(-1)))
	v.write(c, shared, 1, v.key, []byte(v.body()))
	fetches := c.PollRecords(v.context(), 1)
	v.check(fetches.Err())
	v.check(c.CommitRecords(v.context(), fetches.Records()...))
	produce(v) // an offset expires only when retention has removed its record
}

// updateKeys repeats the same keys. The first large messages, which fill a segment, stay current.
func updateKeys(v *visit) {
	key := func(message int) string { return fmt.Sprint(message) }
	if (v.number-2)*v.messages*v.size < 8<<20 && v.size > 100_000 {
		key = v.key
	}
	v.write(v.kafka(), shared, 1, key, []byte(v.body()))
}

// outdated counts the records that a later one has superseded.
func outdated(v *visit) (count int) {
	c := v.kafka(kgo.ConsumeTopics(shared))
	ends, err := kadm.NewClient(c).ListEndOffsets(v.context(), shared)
	v.check(err)
	seen := map[string]bool{}
	for next := int64(0); next < ends[shared][0].Offset; {
		fetches := c.PollFetches(v.context())
		v.check(fetches.Err())
		for _, r := range fetches.Records() {
			if seen[string(r.Key)] {
				count++
			}
			seen[string(r.Key)], next = true, r.Offset+1
		}
	}
	return count
}

func createAndDeleteKeys(v *visit) {
	c := v.kafka()
	v.write(c, shared, 1, v.key, []byte(v.body()))
	v.write(c, shared, 1, v.key, nil)
}

// temporaryTopic deletes a topic that has a committed offset.
func temporaryTopic(v *visit) {
	c := v.kafka()
	v.createTopic(c, v.id, 2)
	v.write(c, v.id, 2, v.key, []byte(v.body()))
	admin, offsets := kadm.NewClient(c), kadm.Offsets{}
	offsets.AddOffset(v.id, 0, 1, -1)
	v.check(admin.CommitAllOffsets(v.context(), shared, offsets))
	_, err := admin.DeleteTopic(v.context(), v.id)
	v.check(err)
}
