package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/kafkaload"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

var kafkaKills = flag.Int("kafka-kills", 0, "kills in TestKafkaSurvivesKills; 0 means 20, or 6 with -short")

// kafkaConfig is streamConfig with the Kafka plugin. Each node also needs listenForKafka.
const kafkaConfig = "enabled_plugins = rabbitmq_stream,leveret_kafka\nstream.listeners.tcp.default = 0.0.0.0:5552\n"

var kafkaOrders = kafkaload.Options{Topic: "orders", Partitions: 3, Rate: 1000}

// appendConfig extends the configuration for the next start.
func (n *node) appendConfig(text string) {
	n.t.Helper()
	old, err := os.ReadFile(n.ConfigFile)
	if err = errors.Join(err, os.WriteFile(n.ConfigFile, append(old, text...), 0o600)); err != nil {
		n.t.Fatal(err)
	}
}

// listenForKafka makes the nodes advertise their addresses in the clients' network, and returns these.
func listenForKafka(nodes ...*node) (seeds []string) {
	for _, n := range nodes {
		n.appendConfig("kafka.listeners.tcp.default = 0.0.0.0:9092\nkafka.allow_anonymous = true\n" +
			"kafka.initial_rebalance_delay = 100\nkafka.advertised_host = " + n.ClientIP() + "\n")
		seeds = append(seeds, n.ClientIP()+":9092")
	}
	return seeds
}

// startKafkaCluster starts three nodes, and returns them with their Kafka addresses.
func startKafkaCluster(t *testing.T, extraConfig ...string) (nodes []*node, seeds []string) {
	t.Helper()
	first := testcluster.Reserve(t, 3)
	for i := range 3 {
		nodes = append(nodes, prepareNode(t, first, i, 3, "secret", fixedLeaders+kafkaConfig+strings.Join(extraConfig, "")))
	}
	seeds = listenForKafka(nodes...)
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	return nodes, seeds
}

func newKafkaClient(t *testing.T, seeds []string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	defaults := []kgo.Opt{kgo.SeedBrokers(seeds...), kgo.Dialer(testkit.DialContext)}
	c, err := kgo.NewClient(append(defaults, options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// partitionLeader returns the broker that leads a partition with three replicas.
func partitionLeader(ctx context.Context, admin *kadm.Client, topic string, partition int32) (kadm.BrokerDetail,
	error) {
	m, err := admin.Metadata(ctx, topic)
	p := m.Topics[topic].Partitions[partition]
	i := slices.IndexFunc(m.Brokers, func(b kadm.BrokerDetail) bool { return b.NodeID == p.Leader })
	if err = cmp.Or(err, p.Err); err != nil || i < 0 || len(p.Replicas) != 3 {
		return kadm.BrokerDetail{}, errors.Join(err, fmt.Errorf("the metadata of the partition is %+v", p))
	}
	return m.Brokers[i], nil
}

// TestKafkaSurvivesKills kills the leader of a partition and the group's coordinator in turn.
func TestKafkaSurvivesKills(t *testing.T) { testcluster.Run(t, testKafkaSurvivesKills) }

func testKafkaSurvivesKills(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	l := kafkaload.NewLoad(t, kafkaOrders, seeds...)
	l.Start()
	l.AwaitProgress()
	kills := 20
	if testing.Short() {
		kills = 6
	}
	var pauses [2][]time.Duration // after the kills of leaders and of coordinators
	for i := range cmp.Or(*kafkaKills, kills) {
		var host string
		l.Administer("find the next victim", func(ctx context.Context, admin *kadm.Client) error {
			if i%2 == 0 {
				leader, err := partitionLeader(ctx, admin, l.Topic, int32(i/2%l.Partitions))
				host = leader.Host
				return err
			}
			coordinator := admin.FindGroupCoordinators(ctx, l.Topic)[l.Topic]
			host = coordinator.Host
			return coordinator.Err
		})
		victim := nodes[slices.IndexFunc(nodes, func(n *node) bool { return n.ClientIP() == host })]
		victim.Kill()
		killed := time.Now()
		l.AwaitProgress()
		pauses[i%2] = append(pauses[i%2], time.Since(killed).Round(100*time.Millisecond))
		victim.Start()
		l.AwaitProgress()
	}
	l.Verify()
	t.Log(l.Summary())
	t.Logf("all partitions had new commits %v after the kill of a leader, and %v after that of the coordinator",
		pauses[0], pauses[1])
}

// TestKafkaCoordinatorFreezes checks that the errors before the failover do not blame the configuration.
func TestKafkaCoordinatorFreezes(t *testing.T) { testcluster.Run(t, testKafkaCoordinatorFreezes) }

func testKafkaCoordinatorFreezes(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	request := &kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"g"}}
	locate := func(through int, check func(*kmsg.FindCoordinatorResponseCoordinator) bool) {
		asked := newKafkaClient(t, seeds[through:through+1]).SeedBrokers()[0]
		eventually(t, "a node names the coordinator", func() bool {
			response, err := request.RequestWith(t.Context(), asked)
			return err == nil && check(&response.Coordinators[0])
		})
	}
	var first int
	for i := range nodes { // afterwards, every node knows the coordinator's address
		locate(i, func(r *kmsg.FindCoordinatorResponseCoordinator) bool {
			first = slices.IndexFunc(nodes, func(n *node) bool { return n.ClientIP() == r.Host })
			return r.ErrorCode == 0
		})
	}
	nodes[first].Freeze()
	defer nodes[first].Thaw()
	locate((first+1)%len(nodes), func(r *kmsg.FindCoordinatorResponseCoordinator) bool {
		if r.ErrorMessage != nil && strings.Contains(*r.ErrorMessage, "plugin") {
			t.Fatalf("the node responded: %s", *r.ErrorMessage)
		}
		return r.ErrorCode == 0 && r.Host != nodes[first].ClientIP()
	})
}

// A client forgets the brokers that Metadata omits, so it could never leave a node that lists only itself.
func TestKafkaMinorityListsTheOtherNodes(t *testing.T) {
	testcluster.Run(t, testKafkaMinorityListsTheOtherNodes)
}

func testKafkaMinorityListsTheOtherNodes(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	asked := newKafkaClient(t, seeds[:1]).SeedBrokers()[0]
	listsAll := func() bool {
		response, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), asked)
		return err == nil && len(response.Brokers) == len(nodes)
	}
	eventually(t, "the node lists all nodes", listsAll)
	time.Sleep(2 * time.Second) // the node saves the addresses twice a second
	for _, n := range nodes[1:] {
		n.Kill()
	}
	time.Sleep(3 * time.Second) // it notices that the other nodes are down
	eventually(t, "the node in the minority lists all nodes", listsAll)
}

// expectBatchOffset sends a batch of two records of a fixed producer to partition 0.
func expectBatchOffset(t *testing.T, l *kafkaload.Load, seeds []string, sequence int32, want int64, wantErr error) {
	t.Helper()
	c := newKafkaClient(t, seeds)
	l.Administer("produce a batch", func(ctx context.Context, admin *kadm.Client) error {
		leader, err := partitionLeader(ctx, admin, l.Topic, 0)
		if err != nil {
			return err
		}
		batch := kafkaload.Batch(4711, sequence, []byte("first"), []byte("second"))
		response, err := kafkaload.ProduceRequest(l.Topic, 0, batch).RequestWith(ctx, c.Broker(int(leader.NodeID)))
		if err != nil {
			return err
		}
		p := response.Topics[0].Partitions[0]
		if err = kerr.ErrorForCode(p.ErrorCode); kerr.IsRetriable(err) {
			return err
		} else if !errors.Is(err, wantErr) || err == nil && p.BaseOffset != want {
			t.Fatalf("sequence %d: offset %d and error %v, want %d and %v", sequence, p.BaseOffset, err, want, wantErr)
		}
		return nil
	})
}

// TestKafkaStateSurvivesRestartAndRestore checks topics, records and group offsets under load. A second topic
// has a producer that repeats its last batch after each step, which must not be stored again.
func TestKafkaStateSurvivesRestartAndRestore(t *testing.T) {
	testcluster.Run(t, testKafkaStateSurvivesRestartAndRestore)
}

func testKafkaStateSurvivesRestartAndRestore(t *testing.T) {
	nodes := prepareCluster(t, 3, kafkaConfig)
	seeds := listenForKafka(nodes...)
	f := newFaultRun(t, nodes)
	f.probes, f.rate = nil, testkit.Size(1000, 100, 100)
	launchCluster(t, nodes)
	f.begin(nil)
	f.beginKafka(seeds)
	idle := kafkaload.NewLoad(t, kafkaload.Options{Topic: "idle", Partitions: 2, MaxBytes: 50_000_000}, seeds...)
	expectBatchOffset(t, idle, seeds, 0, 0, nil)
	stopAll := func(stop func(*node)) func(*faultRun) {
		return func(f *faultRun) {
			for _, n := range nodes {
				stop(n)
			}
			f.startAll(nodes...)
		}
	}
	for i, k := range []fault{
		{name: "restart-all", do: stopAll((*node).Stop)},
		{name: "kill-all", do: stopAll((*node).Kill)},
		{name: "restore-all", do: (*faultRun).restoreAll},
	} {
		f.step(k)
		last := int32(2 * i)
		expectBatchOffset(t, idle, seeds, last+3, 0, kerr.OutOfOrderSequenceNumber)
		expectBatchOffset(t, idle, seeds, last, int64(last), nil)
		next := int64(last + 2)
		if k.name == "restore-all" {
			next = getJSON[streamEnd](nodes[0], "/api/queues/%2F/idle-0").Last + 1
		}
		expectBatchOffset(t, idle, seeds, last+2, next, nil)
	}
	idle.Administer("read the topic's settings", func(ctx context.Context, admin *kadm.Client) error {
		topics, err1 := admin.ListTopics(ctx, idle.Topic)
		configs, err2 := admin.DescribeTopicConfigs(ctx, idle.Topic)
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		isLimit := func(c kadm.Config) bool { return c.Key == "retention.bytes" && c.MaybeValue() == "50000000" }
		if len(topics[idle.Topic].Partitions) != 2 || !slices.ContainsFunc(configs[0].Configs, isLimit) {
			return fmt.Errorf("the topic is %+v with the settings %+v", topics, configs)
		}
		return nil
	})
}

// awaitGroupTerm waits until the Raft term of the group stream, which each failover of the coordinator raises,
// exceeds after. It returns that term, or 0 after a minute.
func awaitGroupTerm(n *node, after int) int {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		var replicas []struct{ Term int }
		body, err := n.Request(http.MethodGet, ":15672/api/queues/quorum/%2F/amq.state.groups.kafka/status", "")
		if err != nil || json.Unmarshal(body, &replicas) != nil {
			continue
		}
		for _, r := range replicas {
			if r.Term > after {
				return r.Term
			}
		}
	}
	return 0
}

// TestKafkaLargeGroup forms a group of 100 members on 1,000 partitions. Then one member leaves. The test
// is not parallel, because it needs all of a small machine: starved nodes hold elections, in any test.
// The benchmark kafka-rebalance-3 does the same with the clients' default timeouts.
func TestKafkaLargeGroup(t *testing.T) { testcluster.RunAlone(t, testKafkaLargeGroup) }

func testKafkaLargeGroup(t *testing.T) {
	const topic = "wide"
	partitions, members := testkit.Size(1000, 100, 50), testkit.Size(100, 20, 10)
	const timeout = 2 * time.Minute // of requests and sessions
	nodes, seeds := startKafkaCluster(t, fmt.Sprintln("handshake_timeout =", timeout.Milliseconds()))
	ctx, cancel := context.WithTimeout(t.Context(), 4*timeout)
	defer cancel()
	patient := []kgo.Opt{kgo.Dialer(testkit.DialContext), kgo.RequestTimeoutOverhead(timeout),
		kgo.RetryTimeout(timeout)}
	c := newKafkaClient(t, seeds, append(patient, kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	admin, began := kadm.NewClient(c), time.Now()
	admin.SetTimeoutMillis(int32(timeout.Milliseconds()))
	if created, err := admin.CreateTopic(ctx, int32(partitions), 3, nil, topic); err != nil {
		t.Fatalf("create the topic: %v: %s", err, created.ErrMessage)
	}
	t.Logf("created after %v", time.Since(began))
	var records []*kgo.Record
	for p := range int32(partitions) {
		records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: []byte("record")})
	}
	if err := c.ProduceSync(ctx, records...).FirstErr(); err != nil {
		t.Fatalf("produce: %v", err)
	}
	t.Logf("filled after %v", time.Since(began))
	g := kafkaload.NewRebalance(seeds, topic, partitions)
	defer g.Close()
	g.Options = append(patient, kgo.SessionTimeout(timeout), kgo.RebalanceTimeout(timeout))
	found := admin.FindGroupCoordinators(ctx, topic) // which creates the group stream
	firstTerm, failedOver := awaitGroupTerm(nodes[0], 0), false
	if firstTerm == 0 {
		t.Fatalf("the group stream has no leader: %+v", found)
	}
	// A failover of the coordinator fails the requests that wait for a rebalance.
	g.Excuse = func(err error) bool {
		if !failedOver && awaitGroupTerm(nodes[0], firstTerm) > 0 {
			failedOver = true
			t.Logf("ignoring the errors of members, because the coordinator has failed over: %v", err)
		}
		return failedOver
	}
	for _, size := range []int{members, members - 1} {
		took, err := g.Resize(ctx, size)
		if err = cmp.Or(err, g.AwaitRecords(ctx)); err != nil {
			t.Fatalf("rebalance to %d members: %v", size, err)
		}
		t.Logf("%d members are balanced after %v", size, took)
	}
}

func TestPausedGroupMemberKeepsAStreamInUse(t *testing.T) {
	testcluster.Run(t, testPausedGroupMemberKeepsAStreamInUse)
}

func testPausedGroupMemberKeepsAStreamInUse(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	for _, name := range []string{"paused", "read", "unused"} {
		nodes[0].put("queues/%2F/"+name, `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
	}
	remove := func(n *node, name string) error {
		_, err := n.Request(http.MethodDelete, ":15672/api/queues/%2F/"+name+"?if-unused=true", "")
		return err
	}
	c := newKafkaClient(t, seeds, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("paused", "read"))
	c.PauseFetchTopics("paused")
	nodes[0].open().Publish("read", amqp.Persistent, "event")
	c.PollFetches(t.Context())
	if err := remove(nodes[1], "unused"); err != nil {
		t.Error(err)
	}
	for i, n := range nodes { // the stream and the coordinator both fail over
		n.Kill()
		for range 8 {
			if remove(nodes[(i+1)%3], "paused") == nil {
				t.Fatalf("the stream was deleted while node %d was down", i)
			}
			<-time.After(time.Second)
		}
		n.Start()
		awaitVoters(t, nodes)
	}
	c.Close()
	eventuallySucceeds(t, func() error { return remove(nodes[1], "paused") })
}

func TestPausedGroupMemberOfAStandaloneNode(t *testing.T) {
	testcluster.Run(t, testPausedGroupMemberOfAStandaloneNode)
}

func testPausedGroupMemberOfAStandaloneNode(t *testing.T) {
	n := prepareContainers(t, 1, "")[0]
	n.Configure(kafkaConfig + "kafka.allow_anonymous = true\nkafka.advertised_host = " + n.ip + "\n")
	n.Start()
	client.Open(t, n.URL()).Declare("paused", true, amqp.Table{"x-queue-type": "stream"})
	c := newKafkaClient(t, []string{n.ip + ":9092"}, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("paused"))
	c.PauseFetchTopics("paused")
	n.awaitLog("has rebalanced")
	_, err := client.Open(t, n.URL()).QueueDelete("paused", true, false, false)
	if client.ReplyCode(err) != amqp.PreconditionFailed {
		t.Errorf("deleting the stream: %v, want 406", err)
	}
	c.Close()
	n.run("delete_queue paused --if-unused")
}
