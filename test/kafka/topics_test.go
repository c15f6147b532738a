package kafka

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// startEmbeddedCluster starts three nodes in this process, and returns a client with franz-go's default
// timeouts once every node lists all of them.
func startEmbeddedCluster(t *testing.T) *kgo.Client {
	t.Helper()
	nodes := nodetest.StartAll(t, nodetest.Cluster(t, 3, server.Options{
		Kafka: server.Kafka{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}}, AllowAnonymous: new(true)}})...)
	var c *kgo.Client
	for _, n := range nodes {
		var err error
		c, err = kgo.NewClient(kgo.SeedBrokers(n.KafkaAddr()), kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.MetadataMinAge(50*time.Millisecond))
		must(t, "create a client", err)
		t.Cleanup(c.Close)
		eventually(t, "a node lists all brokers", func() error {
			brokers, err := kadm.NewClient(c).ListBrokers(t.Context())
			if err == nil && len(brokers) != len(nodes) {
				err = fmt.Errorf("the brokers are %v", brokers)
			}
			return err
		})
	}
	return c
}

// awaitLeaders waits until a topic has the given numbers of partitions and replicas, and every node
// leads some of them.
func awaitLeaders(t *testing.T, admin *kadm.Client, topic string, partitions, replicas int) {
	t.Helper()
	eventually(t, "the partitions of "+topic+" have leaders", func() error {
		topics, err := admin.ListTopics(t.Context(), topic)
		leaders := map[int32]bool{}
		for _, p := range topics[topic].Partitions {
			if leaders[p.Leader] = true; p.Err != nil || len(p.ISR) != replicas {
				return fmt.Errorf("partition %+v", p)
			}
		}
		if n := len(topics[topic].Partitions); err == nil && (n != partitions || len(leaders) != 3) {
			err = fmt.Errorf("%d partitions with the leaders %v", n, leaders)
		}
		return err
	})
}

func TestTopicAdministrationInCluster(t *testing.T) {
	c := startEmbeddedCluster(t)
	admin, ctx := kadm.NewClient(c), t.Context()
	if _, err := admin.CreateTopic(ctx, 1, 4, nil, "orders"); !errors.Is(err, kerr.InvalidReplicationFactor) {
		t.Errorf("four replicas on three nodes: %v", err)
	}
	_, err := admin.CreateTopic(ctx, 3, 1, nil, "scratch")
	must(t, "create an unreplicated topic", err)
	awaitLeaders(t, admin, "scratch", 3, 1)
	_, err = admin.CreateTopic(ctx, 3, -1, nil, "orders")
	must(t, "create a topic", err)
	grown, err := admin.UpdatePartitions(ctx, 6, "orders")
	must(t, "add partitions", errors.Join(err, grown.Error()))
	awaitLeaders(t, admin, "orders", 6, 3)

	offsets := kadm.Offsets{}
	for partition, offset := range []int64{0, 2, 5, -1, 6, 3} {
		offsets.AddOffset("orders", int32(partition), offset, -1)
		var records []*kgo.Record
		for range 5 {
			records = append(records, &kgo.Record{Topic: "orders", Partition: int32(partition)})
		}
		must(t, "produce", c.ProduceSync(ctx, records...).FirstErr())
	}
	deleted, err := admin.DeleteRecords(ctx, offsets)
	must(t, "delete records", err)
	starts, err := admin.ListStartOffsets(ctx, "orders")
	must(t, "list offsets", err)
	for partition, want := range []int64{0, 2, 5, 5, 0, 3} {
		got, start := deleted["orders"][int32(partition)], starts["orders"][int32(partition)]
		if beyond := partition == 4; start.Offset != want || beyond != errors.Is(got.Err, kerr.OffsetOutOfRange) ||
			!beyond && got.LowWatermark != want {
			t.Errorf("partition %d: the response is %+v and the start %+v, want %d", partition, got, start, want)
		}
	}
	configs, err := admin.DescribeBrokerConfigs(ctx, 0, 1, 2)
	must(t, "describe the brokers", err)
	for _, broker := range configs {
		if broker.Err != nil || len(broker.Configs) == 0 {
			t.Errorf("broker configuration: %+v", broker)
		}
	}
	removed, err := admin.DeleteTopics(ctx, "orders", "scratch")
	must(t, "delete the topics", errors.Join(err, removed.Error()))
}

// TestLargestTopicInCluster relies on the client's default timeouts. After one of them, the client
// would send the request again and get TOPIC_ALREADY_EXISTS.
//
//tier:full
func TestLargestTopicInCluster(t *testing.T) {
	admin, started := kadm.NewClient(startEmbeddedCluster(t)), time.Now()
	config := map[string]*string{"leader.replication.throttled.replicas": new(strings.Repeat("0:1,", 2000) + "0:1")}
	_, err := admin.CreateTopic(t.Context(), 1000, 3, config, "wide")
	must(t, "create the topic", err)
	t.Log("created after", time.Since(started))
	awaitLeaders(t, admin, "wide", 1000, 3)
	t.Log("all partitions have leaders after", time.Since(started))
	_, err = admin.DeleteTopic(t.Context(), "wide")
	must(t, "delete the topic", err)
	t.Log("deleted after", time.Since(started))
}

func TestSaramaListsAndValidatesTopics(t *testing.T) {
	s := servertest.Start(t, servertest.Options{Kafka: "127.0.0.1:0"})
	admin, err := sarama.NewClusterAdmin([]string{s.KafkaAddr()}, sarama.NewConfig())
	must(t, "connect", err)
	defer admin.Close()
	detail := &sarama.TopicDetail{NumPartitions: 2, ReplicationFactor: 1,
		ConfigEntries: map[string]*string{"cleanup.policy": new("compact,delete")}}
	must(t, "validate", admin.CreateTopic("state", detail, true))
	must(t, "create", admin.CreateTopic("state", detail, false))
	if err := admin.CreateTopic("state", detail, false); !errors.Is(err, sarama.ErrTopicAlreadyExists) {
		t.Errorf("create again: %v", err)
	}
	if err := admin.CreatePartitions("state", 1, nil, false); err == nil || !strings.Contains(err.Error(), "already has 2") {
		t.Errorf("remove a partition: %v", err)
	}
	must(t, "delete no records", admin.DeleteRecords("state", map[int32]int64{0: 0, 1: -1}))
	topics, err := admin.ListTopics()
	must(t, "list", err)
	if got := topics["state"]; got.NumPartitions != 2 || len(got.ConfigEntries) != 1 ||
		*got.ConfigEntries["cleanup.policy"] != "compact,delete" {
		t.Errorf("the topic is %+v", got)
	}
	results, err := admin.DescribeConfigs([]*sarama.ConfigResource{{Type: sarama.BrokerResource, Name: "0",
		ConfigNames: []string{"auto.create.topics.enable"}}}, sarama.DescribeConfigsOptions{})
	if err != nil || len(results) != 1 || len(results[0].Configs) != 1 || results[0].Configs[0].Value != "true" {
		t.Errorf("the broker's configuration is %+v, %v", results, err)
	}
}
