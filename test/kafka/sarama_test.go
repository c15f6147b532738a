package kafka

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/IBM/sarama"
)

// saramaClient is the client for sarama, with the library's default protocol version.
type saramaClient struct {
	t *testing.T
	endpoint
	transactional sarama.SyncProducer // set by initTransactions
}

var _ administrator = saramaClient{}

func openSarama(t *testing.T, e endpoint) client { return &saramaClient{t: t, endpoint: e} }

func (s saramaClient) config() *sarama.Config {
	c := sarama.NewConfig()
	c.Net.SASL.Enable, c.Net.SASL.User, c.Net.SASL.Password = true, s.User, s.Password
	c.Net.TLS.Enable, c.Net.TLS.Config = s.tls != nil, s.tls
	c.Producer.Idempotent, c.Producer.RequiredAcks, c.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
	c.Producer.Return.Successes, c.Producer.Partitioner = true, sarama.NewManualPartitioner
	c.Consumer.Offsets.Initial, c.Consumer.IsolationLevel = sarama.OffsetOldest, sarama.ReadCommitted
	return c
}

func (s saramaClient) partitions(topic string) (int, error) {
	c, err := sarama.NewClient([]string{s.Address}, s.config())
	if err != nil {
		return 0, err
	}
	defer c.Close()
	all, err := c.Partitions(topic)
	return len(all), err
}

func (s saramaClient) produce(topic, codec string, records []record) error {
	config := s.config()
	config.Producer.Compression = sarama.CompressionCodec(slices.Index(allCodecs, codec))
	p, err := sarama.NewSyncProducer([]string{s.Address}, config)
	if err != nil {
		return err
	}
	var all []*sarama.ProducerMessage
	for _, r := range records {
		all = append(all, &sarama.ProducerMessage{Topic: topic, Partition: r.Partition,
			Key: sarama.StringEncoder(r.Key), Value: sarama.StringEncoder(r.Value),
			Headers: []sarama.RecordHeader{{Key: []byte("codec"), Value: []byte(r.Header)}}})
	}
	return cmp.Or(p.SendMessages(all), p.Close())
}

// collector is a consumer group handler that calls done when it has a number of records.
type collector struct {
	count int
	done  func()

	mu      sync.Mutex // guards records
	records []record
}

func (*collector) Setup(sarama.ConsumerGroupSession) error { return nil }

func (*collector) Cleanup(session sarama.ConsumerGroupSession) error {
	session.Commit()
	return nil
}

func (c *collector) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		session.MarkMessage(m, "")
		c.mu.Lock()
		c.records = append(c.records,
			record{m.Partition, m.Offset, string(m.Key), string(m.Value), string(m.Headers[0].Value)})
		if len(c.records) == c.count {
			c.done()
		}
		c.mu.Unlock()
	}
	return nil
}

func (s saramaClient) consume(topic, group string, count int) ([]record, error) {
	g, err := sarama.NewConsumerGroup([]string{s.Address}, group, s.config())
	if err != nil {
		return nil, err
	}
	ctx, done := context.WithCancel(limited(s.t))
	defer done()
	c := &collector{count: count, done: done}
	err = cmp.Or(g.Consume(ctx, []string{topic}, c), g.Close())
	return c.records, err
}

func (s saramaClient) offsetAt(topic string, millis int64) (int64, error) {
	c, err := sarama.NewClient([]string{s.Address}, s.config())
	if err != nil {
		return 0, err
	}
	defer c.Close()
	return c.GetOffset(topic, 0, millis)
}

func (s *saramaClient) initTransactions(id string) (err error) {
	config := s.config()
	config.Producer.Transaction.ID = id
	if s.transactional, err = sarama.NewSyncProducer([]string{s.Address}, config); err == nil {
		s.t.Cleanup(func() { s.transactional.Close() })
	}
	return err
}

func (s saramaClient) begin(topic, value string, offset int64) error {
	var all []*sarama.ProducerMessage
	for p := range int32(partitions) {
		all = append(all, &sarama.ProducerMessage{Topic: topic, Partition: p, Value: sarama.StringEncoder(value)})
	}
	offsets := map[string][]*sarama.PartitionOffsetMetadata{topic: {{Offset: offset}}}
	p := s.transactional
	return cmp.Or(p.BeginTxn(), p.SendMessages(all), p.AddOffsetsToTxn(offsets, topic))
}

func (s saramaClient) commit() error { return s.transactional.CommitTxn() }

func (s saramaClient) abort() error { return s.transactional.AbortTxn() }

func (s saramaClient) administer(work func(sarama.ClusterAdmin) error) error {
	a, err := sarama.NewClusterAdmin([]string{s.Address}, s.config())
	if err != nil {
		return err
	}
	return cmp.Or(work(a), a.Close())
}

func (s saramaClient) createTopic(topic string, partitions int, retentionMillis string) error {
	return s.administer(func(a sarama.ClusterAdmin) error {
		return a.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: int32(partitions), ReplicationFactor: 1,
			ConfigEntries: map[string]*string{"retention.ms": &retentionMillis}}, false)
	})
}

func (s saramaClient) growTopic(topic string, partitions int) error {
	return s.administer(func(a sarama.ClusterAdmin) error {
		return a.CreatePartitions(topic, int32(partitions), nil, false)
	})
}

func (s saramaClient) retention(topic string) (millis string, err error) {
	err = s.administer(func(a sarama.ClusterAdmin) error {
		topics, err := a.ListTopics()
		if value := topics[topic].ConfigEntries["retention.ms"]; value != nil {
			millis = *value
		}
		return err
	})
	return millis, err
}

func (s saramaClient) deleteTopic(topic string) error {
	return s.administer(func(a sarama.ClusterAdmin) error { return a.DeleteTopic(topic) })
}

func (s saramaClient) groups() (names []string, err error) {
	err = s.administer(func(a sarama.ClusterAdmin) error {
		groups, err := a.ListConsumerGroups()
		names = slices.Collect(maps.Keys(groups))
		return err
	})
	return names, err
}

func (s saramaClient) deleteGroup(group string) error {
	return s.administer(func(a sarama.ClusterAdmin) error { return a.DeleteConsumerGroup(group) })
}
