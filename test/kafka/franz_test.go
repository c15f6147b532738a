package kafka

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// franz is the client for franz-go.
type franz struct {
	t *testing.T
	endpoint
}

var _ administrator = franz{}

func openFranz(t *testing.T, e endpoint) client { return franz{t, e} }

func (f franz) admin() *kadm.Client { return kadm.NewClient(f.connect(f.t)) }

func fromFranz(r *kgo.Record) record {
	converted := record{r.Partition, r.Offset, string(r.Key), string(r.Value), ""}
	if len(r.Headers) == 1 && r.Headers[0].Key == "codec" {
		converted.Header = string(r.Headers[0].Value)
	}
	return converted
}

func (f franz) partitions(topic string) (int, error) {
	topics, err := f.admin().ListTopics(limited(f.t), topic)
	return len(topics[topic].Partitions), cmp.Or(err, topics.Error())
}

func (f franz) produce(topic, codec string, records []record) error {
	codecs := []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(),
		kgo.Lz4Compression(), kgo.ZstdCompression()}
	c := f.connect(f.t, kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(codecs[slices.Index(allCodecs, codec)]))
	var all []*kgo.Record
	for _, r := range records {
		all = append(all, &kgo.Record{Topic: topic, Partition: r.Partition, Key: []byte(r.Key), Value: []byte(r.Value),
			Headers: []kgo.RecordHeader{{Key: "codec", Value: []byte(r.Header)}}})
	}
	return c.ProduceSync(limited(f.t), all...).FirstErr()
}

func (f franz) consume(topic, group string, count int) (records []record, err error) {
	ctx := limited(f.t)
	c := f.connect(f.t, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer c.Close()
	for len(records) < count && err == nil {
		fetches := c.PollFetches(ctx)
		fetches.EachRecord(func(r *kgo.Record) { records = append(records, fromFranz(r)) })
		err = fetches.Err()
	}
	return records, cmp.Or(err, c.CommitUncommittedOffsets(ctx))
}

func (f franz) offsetAt(topic string, millis int64) (int64, error) {
	offsets, err := f.admin().ListOffsetsAfterMilli(limited(f.t), millis, topic)
	return offsets[topic][0].Offset, cmp.Or(err, offsets.Error())
}

func (f franz) createTopic(topic string, partitions int, retentionMillis string) error {
	configs := map[string]*string{"retention.ms": &retentionMillis}
	_, err := f.admin().CreateTopic(limited(f.t), int32(partitions), -1, configs, topic)
	return err
}

func (f franz) growTopic(topic string, partitions int) error {
	responses, err := f.admin().UpdatePartitions(limited(f.t), partitions, topic)
	return cmp.Or(err, responses.Error())
}

func (f franz) retention(topic string) (string, error) {
	resources, err := f.admin().DescribeTopicConfigs(limited(f.t), topic)
	for _, resource := range resources {
		for _, c := range resource.Configs {
			if c.Key == "retention.ms" {
				return c.MaybeValue(), err
			}
		}
	}
	return "", cmp.Or(err, fmt.Errorf("the settings are %+v", resources))
}

func (f franz) deleteTopic(topic string) error {
	_, err := f.admin().DeleteTopic(limited(f.t), topic)
	return err
}

func (f franz) groups() ([]string, error) {
	described, err := f.admin().DescribeGroups(limited(f.t))
	return described.Names(), err
}

func (f franz) deleteGroup(group string) error {
	_, err := f.admin().DeleteGroup(limited(f.t), group)
	return err
}
