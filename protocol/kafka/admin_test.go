package kafka

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// topicToCreate describes a topic with configuration entries of the form key=value.
func topicToCreate(name string, partitions int32, config ...string) kmsg.CreateTopicsRequestTopic {
	t := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: -1}
	for _, entry := range config {
		key, value, _ := strings.Cut(entry, "=")
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: &value})
	}
	return t
}

// outcome joins the name of an error code and its message.
func outcome(code int16, text *string) string {
	if text == nil {
		return codeNames[code]
	}
	return codeNames[code] + ": " + *text
}

func requestTopics(c *testClient, validateOnly bool, topics ...kmsg.CreateTopicsRequestTopic) (outcomes string) {
	c.t.Helper()
	r := &kmsg.CreateTopicsRequest{Version: 4, Topics: topics, ValidateOnly: validateOnly}
	for _, t := range call[*kmsg.CreateTopicsResponse](c, r).Topics {
		outcomes += outcome(t.ErrorCode, t.ErrorMessage) + ";"
	}
	return outcomes
}

func requestPartitions(c *testClient, validateOnly bool, topic string, count int32) string {
	c.t.Helper()
	t := call[*kmsg.CreatePartitionsResponse](c, &kmsg.CreatePartitionsRequest{Version: 1, ValidateOnly: validateOnly,
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: count}}}).Topics[0]
	return outcome(t.ErrorCode, t.ErrorMessage)
}

func requestDeletion(c *testClient, topic string) string {
	c.t.Helper()
	r := &kmsg.DeleteTopicsRequest{Version: 3, TopicNames: []string{topic}}
	return codeNames[call[*kmsg.DeleteTopicsResponse](c, r).Topics[0].ErrorCode]
}

// requestConfig lists keys with their values. A star marks a value that is not a default.
func requestConfig(c *testClient, kind kmsg.ConfigResourceType, name string, keys ...string) string {
	c.t.Helper()
	resource := kmsg.DescribeConfigsRequestResource{ResourceType: kind, ResourceName: name, ConfigNames: keys}
	resp := call[*kmsg.DescribeConfigsResponse](c, &kmsg.DescribeConfigsRequest{Version: 3,
		Resources: []kmsg.DescribeConfigsRequestResource{resource, resource}})
	testkit.Equal(c.t, "responses for a repeated resource", len(resp.Resources), 1)
	text := codeNames[resp.Resources[0].ErrorCode]
	for _, e := range resp.Resources[0].Configs {
		if text += " " + e.Name + "=" + *e.Value; e.Source != kmsg.ConfigSourceDefaultConfig {
			text += "*"
		}
	}
	return text
}

func (f *fixture) declareQueueOfType(name, kind string) {
	f.t.Helper()
	done := make(chan error, 1)
	f.admin.DeclareQueue(&broker.QueueDeclare{Queue: name, Durable: true,
		Arguments: message.Table{{Name: "x-queue-type", Value: kind}}}, func(_ broker.QueueInfo, err error) { done <- err })
	testkit.Check(f.t, <-done)
}

func (f *fixture) queueTotal() int {
	return len(f.broker.Views.QueueRefs(func(string) bool { return true }))
}

func expectPrefix(t *testing.T, what, got, want string) {
	t.Helper()
	if !strings.HasPrefix(got, want) {
		t.Errorf("%s: got %q, want the prefix %q", what, got, want)
	}
}

func TestRefusedTopicsChangeNothing(t *testing.T) {
	f := startFixture(t, Options{})
	f.addTopic("orders", 2)
	f.declareQueueOfType("single", "stream")
	f.declareQueueOfType("jobs-1", "classic")
	f.setUser("reader", "", "", ".*")
	replicated, assigned, manyKeys := topicToCreate("t", 1), topicToCreate("t", -1), topicToCreate("t", 1)
	replicated.ReplicationFactor = 3
	assigned.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{0}}}
	for n := range 100 {
		manyKeys.Configs = append(manyKeys.Configs, topicToCreate("", 1, strconv.Itoa(n)+"=").Configs...)
	}
	c, before := f.connect(), f.queueTotal()
	for n, test := range []struct {
		topic kmsg.CreateTopicsRequestTopic
		want  string
	}{
		{topicToCreate("orders", 5), "TOPIC_ALREADY_EXISTS"},
		{topicToCreate("single", 1), "TOPIC_ALREADY_EXISTS"},
		{topicToCreate("jobs", 2), "INVALID_TOPIC_EXCEPTION: topic 'jobs' needs a name that is in use: there is a queue named 'jobs-1'"},
		{topicToCreate("", 1), "INVALID_TOPIC"}, {topicToCreate("..", 1), "INVALID_TOPIC"},
		{topicToCreate("a b", 1), "INVALID_TOPIC"}, {topicToCreate("amq.x", 1), "INVALID_TOPIC"},
		{topicToCreate(strings.Repeat("x", 250), 1), "INVALID_TOPIC"},
		{topicToCreate("t", 0), "INVALID_PARTITIONS"}, {topicToCreate("t", -2), "INVALID_PARTITIONS"},
		{topicToCreate("t", 1001), "INVALID_PARTITIONS"}, {topicToCreate("t", 1<<31-1), "INVALID_PARTITIONS"},
		{replicated, "INVALID_REPLICATION_FACTOR"}, {assigned, "INVALID_REPLICA_ASSIGNMENT"},
		{topicToCreate("t", 1, "retention.ms=1d"), "INVALID_CONFIG"}, {topicToCreate("t", 1, "retention.ms=-2"), "INVALID_CONFIG"},
		{topicToCreate("t", 1, "segment.bytes=0"), "INVALID_CONFIG"}, {topicToCreate("t", 1, "cleanup.policy=x"), "INVALID_CONFIG"},
		{topicToCreate("t", 1, "flush.ms=1", "flush.ms=2"), "INVALID_CONFIG"}, {topicToCreate("t", 1, "a=\xff"), "INVALID_CONFIG"},
		{topicToCreate("t", 1, "flush.ms="+strings.Repeat("0", topicconfig.MaxBytes)), "INVALID_CONFIG"}, {manyKeys, "INVALID_CONFIG"},
	} {
		for _, validateOnly := range []bool{true, false} {
			expectPrefix(t, fmt.Sprint("case ", n), requestTopics(c, validateOnly, test.topic), test.want)
		}
	}
	testkit.Equal(t, "a repeated name", requestTopics(c, false, topicToCreate("t", 1), topicToCreate("t", 2)),
		"INVALID_REQUEST: the request names the topic more than once;")
	var large []kmsg.CreateTopicsRequestTopic
	for n := range 11 {
		large = append(large, topicToCreate("t"+strconv.Itoa(n), 1000))
	}
	testkit.Equal(t, "refusals of 11,000 partitions", strings.Count(requestTopics(c, false, large...), "POLICY_VIOLATION"), 11)
	testkit.Equal(t, "validation", requestTopics(c, true, topicToCreate(strings.Repeat("x", 249), 1000)), "NONE;")
	testkit.Equal(t, "validation of more partitions", requestPartitions(c, true, "orders", 3), "NONE")

	reader := f.connectAs("reader")
	const refused = "TOPIC_AUTHORIZATION_FAILED"
	expectPrefix(t, "create", requestTopics(reader, false, topicToCreate("t", 1)), refused)
	expectPrefix(t, "extend", requestPartitions(reader, false, "orders", 3), refused)
	testkit.Equal(t, "delete", requestDeletion(reader, "orders")+requestDeletion(reader, "single"), refused+refused)
	trimmed := call[*kmsg.DeleteRecordsResponse](reader, &kmsg.DeleteRecordsRequest{
		Topics: []kmsg.DeleteRecordsRequestTopic{
			{Topic: "orders", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: -1}}}}})
	testkit.Equal(t, "delete records", codeNames[trimmed.Topics[0].Partitions[0].ErrorCode], refused)
	testkit.Equal(t, "queues", f.queueTotal(), before)
}

func TestTopicIsNeverAPartitionOfAnother(t *testing.T) {
	f := startFixture(t, Options{Settings: Settings{AutoCreateTopics: true, DefaultPartitions: 3}})
	c := f.connect()
	testkit.Equal(t, "create", requestTopics(c, false, topicToCreate("orders", 2)), "NONE;")
	testkit.Equal(t, "delete a partition", requestDeletion(c, "orders-1"), "UNKNOWN_TOPIC_OR_PARTITION")
	asked := &kmsg.MetadataRequest{Version: 8, AllowAutoTopicCreation: true,
		Topics: []kmsg.MetadataRequestTopic{{Topic: new("orders-1")}, {Topic: new("a b")}}}
	testkit.Equal(t, "automatic creation", topicSummary(call[*kmsg.MetadataResponse](c, asked)),
		"orders-1 3 NONE;a b 0 INVALID_TOPIC_EXCEPTION;")
	testkit.Equal(t, "delete", requestDeletion(c, "orders-1"), "NONE")
	testkit.Equal(t, "topics", topicSummary(metadataOf(c)), "orders 2 NONE;")
	f.declareQueueOfType("single", "stream")
	testkit.Equal(t, "delete the rest", requestDeletion(c, "single")+requestDeletion(c, "orders"), "NONENONE")
	testkit.Equal(t, "queues", f.queueTotal(), 0)
}

func TestCreatePartitions(t *testing.T) {
	f := startFixture(t, Options{})
	c := f.connect()
	testkit.Equal(t, "create", requestTopics(c, false, topicToCreate("orders", 2, "retention.bytes=1000")), "NONE;")
	f.declareQueueOfType("single", "stream")
	f.declareQueueOfType("orders-20", "classic")
	testkit.Check(t, f.admin.CreateSuperStream("regions", []string{"regions-eu"}, []string{"eu"}, nil))
	for _, test := range []struct {
		topic string
		count int32
		want  string
	}{
		{"orders", 2, "INVALID_PARTITIONS"}, {"orders", -1, "INVALID_PARTITIONS"}, {"orders", 1001, "INVALID_PARTITIONS"},
		{"orders", 21, "INVALID_TOPIC"}, {"single", 2, "INVALID_PARTITIONS"}, {"regions", 2, "INVALID_PARTITIONS"},
		{"missing", 2, "UNKNOWN_TOPIC"},
	} {
		expectPrefix(t, fmt.Sprint(test.topic, " ", test.count),
			requestPartitions(c, false, test.topic, test.count), test.want)
	}
	var requests sync.WaitGroup
	for total := 3; total <= 12; total++ {
		requests.Go(func() { // all but the largest may come too late
			if err := f.admin.GrowTopic("orders", total, false); err != nil &&
				(total == 12 || codeOf(topologyError("orders", err)) != codeInvalidPartitions) {
				t.Error(err)
			}
		})
	}
	requests.Wait()
	view, _ := f.broker.Views.SuperStream("/", "orders")
	testkit.Equal(t, "partitions", len(view.Partitions), 12)
	for n, p := range view.Partitions {
		testkit.Equal(t, "partition", p, broker.Partition{Stream: "orders-" + strconv.Itoa(n), BindingKey: strconv.Itoa(n)})
		q, _ := f.broker.Views.Queue("/", p.Stream)
		limit, _ := q.Arguments.Get("x-max-length-bytes")
		testkit.Equal(t, "retention of "+p.Stream, limit, any(int64(1000)))
	}
}

func TestTopicConfiguration(t *testing.T) {
	f := startFixture(t, Options{Settings: Settings{DefaultPartitions: 2}})
	c := f.connect()
	for n, test := range []struct{ config, outcome, arguments string }{
		{"retention.ms=-1 retention.bytes=-1 compression.type=producer", "NONE;", "[]"},
		{"retention.ms=1500 retention.bytes=9 segment.bytes=4096", "NONE;",
			"[{x-max-age 2s} {x-max-length-bytes 9} {x-stream-max-segment-size-bytes 4096}]"},
		{"retention.ms=0", "NONE;", "[{x-max-age 1s}]"},
		{"retention.ms=9223372036854775807", "NONE;", "[{x-max-age 6307200000s}]"},
		{"cleanup.policy=compact retention.ms=1000 retention.bytes=9", "NONE;", "[{x-stream-compaction true}]"},
		{"cleanup.policy=compact,delete retention.ms=1000 segment.ms=5000", "NONE;",
			"[{x-max-age 1s} {x-stream-max-segment-age 5s} {x-stream-compaction true}]"},
		{"min.compaction.lag.ms=1 max.compaction.lag.ms=9223372036854775807 delete.retention.ms=0 min.cleanable.dirty.ratio=0.01", "NONE;",
			"[{x-stream-compaction-min-lag 1} {x-stream-compaction-max-lag 315360000000} {x-stream-tombstone-retention 0} {x-stream-compaction-dirty-percent 1}]"},
		{"min.insync.replicas=2 compression.type=zstd", `NONE: these configuration keys are stored but have no effect: compression.type;`, "[]"},
	} {
		name, entries := "t"+strconv.Itoa(n), strings.Fields(test.config)
		expectPrefix(t, test.config, requestTopics(c, false, topicToCreate(name, -1, entries...)), test.outcome)
		q, exists := f.broker.Views.Queue("/", name+"-1")
		testkit.Equal(t, "the second partition exists", exists, true)
		derived := q.Arguments[1 : len(q.Arguments)-2] // without type, keys and locator
		testkit.Equal(t, test.config, fmt.Sprint([]message.Field(derived)), test.arguments)
		for _, entry := range entries {
			key, _, _ := strings.Cut(entry, "=")
			testkit.Equal(t, "echo", requestConfig(c, kmsg.ConfigResourceTypeTopic, name, key), "NONE "+entry+"*")
		}
	}
	describe := func(topic string) string {
		return requestConfig(c, kmsg.ConfigResourceTypeTopic, topic, "cleanup.policy", "retention.bytes", "retention.ms")
	}
	f.declareQueueOfType("single", "stream")
	testkit.Equal(t, "defaults", describe("single"), "NONE cleanup.policy=delete retention.bytes=-1 retention.ms=-1")
	testkit.Equal(t, "missing", describe("missing"), "UNKNOWN_TOPIC_OR_PARTITION")
	_, err := f.broker.Policies.Put(t.Context(), meta.Policy{PolicyName: meta.PolicyName{VHost: "/", Name: "p"},
		Pattern: "^t[13]", ApplyTo: "queues",
		Definition: []byte(`{"max-age":"1h","max-length-bytes":5}`)})
	testkit.Check(t, err)
	testkit.Equal(t, "a longer policy", describe("t1"), "NONE cleanup.policy=delete retention.bytes=9* retention.ms=1500*")
	testkit.Equal(t, "a shorter policy", describe("t3"),
		"NONE cleanup.policy=delete retention.bytes=5 retention.ms=9223372036854775807*")

	testkit.Equal(t, "broker", requestConfig(c, kmsg.ConfigResourceTypeBroker, "0", "num.partitions"), "NONE num.partitions=2*")
	testkit.Equal(t, "all brokers", requestConfig(c, kmsg.ConfigResourceTypeBroker, ""), "NONE")
	testkit.Equal(t, "another broker", requestConfig(c, kmsg.ConfigResourceTypeBroker, "7"), "INVALID_REQUEST")
	testkit.Equal(t, "logger", requestConfig(c, kmsg.ConfigResourceTypeBrokerLogger, "0"), "INVALID_REQUEST")
	f.setUser("stranger", "", "", "")
	testkit.Equal(t, "forbidden", requestConfig(f.connectAs("stranger"), kmsg.ConfigResourceTypeTopic, "t1"), "TOPIC_AUTHORIZATION_FAILED")
}

func TestTopicKeepsAtLeastRetentionBytes(t *testing.T) {
	f := startFixture(t, Options{})
	c := f.connect()
	requestTopics(c, false, topicToCreate("t", 1, "retention.bytes=4000", "segment.bytes=4000"))
	var kept []int
	for range 9 {
		call[*kmsg.ProduceResponse](c, produceRequest("t", 0, batchOf(strings.Repeat("x", 1000))))
		q, _ := f.broker.Views.Queue("/", "t-0")
		kept = append(kept, q.Ready)
	}
	testkit.Equal(t, "records", fmt.Sprint(kept), "[1 2 3 4 5 6 7 4 5]")
}

func TestTopicLimitsTheSizeOfBatches(t *testing.T) {
	c := startFixture(t, Options{}).connect()
	expectPrefix(t, "invalid", requestTopics(c, false, topicToCreate("t", 1, "max.message.bytes=-1")), "INVALID_CONFIG")
	limit := "max.message.bytes=" + strconv.Itoa(len(batchOf("four")))
	testkit.Equal(t, "create", requestTopics(c, false, topicToCreate("t", 1, limit)), "NONE;")
	produce := func(value string) string {
		return produceResult(call[*kmsg.ProduceResponse](c, produceRequest("t", 0, batchOf(value))))
	}
	testkit.Equal(t, "at the limit", produce("four"), "0")
	testkit.Equal(t, "above the limit", produce("fifth"), "MESSAGE_TOO_LARGE")
}
