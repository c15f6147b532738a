package login_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/leveretmq/leveret/server"
)

// kafkaClient sends single requests to one node, in the virtual host v. Unlike a producer or a consumer, it
// sends no Metadata first, whose refusal would hide a missing check.
type kafkaClient struct {
	*kgo.Client
	ctx context.Context
}

func (a account) openKafka(t *testing.T, s *server.Server) kafkaClient {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(s.KafkaAddr()),
		kgo.SASL(plain.Auth{User: "v:" + a.name, Pass: a.password}.AsMechanism()))
	if err != nil {
		t.Fatal(err)
	}
	return kafkaClient{c, t.Context()}
}

// errOmitted stands for a response that leaves out what the user may not see.
var errOmitted = errors.New("omitted from the response")

// kafkaCall sends a request, and returns the error whose code is in the response. It repeats the request while
// a new stream has no leader.
func kafkaCall[Resp kmsg.Response](c kafkaClient, r kmsg.Request, code func(Resp) int16) error {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		resp, err := c.SeedBrokers()[0].Request(c.ctx, r)
		if err != nil {
			return err
		}
		if err = kerr.ErrorForCode(code(resp.(Resp))); !kerr.IsRetriable(err) || time.Now().After(deadline) {
			return err
		}
	}
}

// kafkaList sends a request whose response must satisfy shows.
func kafkaList[Resp kmsg.Response](c kafkaClient, r kmsg.Request, shows func(Resp) bool) error {
	resp, err := c.SeedBrokers()[0].Request(c.ctx, r)
	if err == nil && !shows(resp.(Resp)) {
		return errOmitted
	}
	return err
}

// fetch returns the record batches of the topic s.
func (c kafkaClient) fetch(id [16]byte) (batches []byte, err error) {
	r := kmsg.NewPtrFetchRequest()
	r.MaxWaitMillis = 60_000 // if the backend takes longer, the response has neither records nor an error
	r.Topics = []kmsg.FetchRequestTopic{{Topic: "s", TopicID: id,
		Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}}}}
	err = kafkaCall(c, r, func(r *kmsg.FetchResponse) int16 {
		batches = r.Topics[0].Partitions[0].RecordBatches
		return r.Topics[0].Partitions[0].ErrorCode
	})
	return batches, err
}

func (c kafkaClient) metadata(topic string, create bool) error {
	return kafkaCall(c, &kmsg.MetadataRequest{AllowAutoTopicCreation: create,
		Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}},
		func(r *kmsg.MetadataResponse) int16 { return r.Topics[0].ErrorCode })
}

func (c kafkaClient) commit(group string) error {
	return kafkaCall(c, &kmsg.OffsetCommitRequest{Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "s", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}}}}},
		func(r *kmsg.OffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
}

func (c kafkaClient) deleteTopic(topic string) error {
	return kafkaCall(c, &kmsg.DeleteTopicsRequest{TopicNames: []string{topic},
		Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: &topic}}},
		func(r *kmsg.DeleteTopicsResponse) int16 { return r.Topics[0].ErrorCode })
}

// kafkaOperation is a row of the permission matrix for Kafka. It may depend on the success of the rows before it.
type kafkaOperation struct {
	name, needs string
	changes     bool
	run         func(c kafkaClient) error
}

// kafkaDataOperations use the topic s. batch is a record batch.
func kafkaDataOperations(id [16]byte, batch []byte) []kafkaOperation {
	return []kafkaOperation{
		{"Metadata", "write:s", reads, func(c kafkaClient) error { return c.metadata("s", false) }},
		{"Metadata of all topics", "read:s", reads, func(c kafkaClient) error {
			return kafkaList(c, &kmsg.MetadataRequest{},
				func(r *kmsg.MetadataResponse) bool { return len(r.Topics) > 0 })
		}},
		{"DescribeConfigs", "configure:s", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "s"}}},
				func(r *kmsg.DescribeConfigsResponse) int16 { return r.Resources[0].ErrorCode })
		}},
		{"AlterConfigs", "configure:s", changes, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "s"}}},
				func(r *kmsg.AlterConfigsResponse) int16 { return r.Resources[0].ErrorCode })
		}},
		{"IncrementalAlterConfigs", "configure:s", changes, func(c kafkaClient) error {
			r := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "s",
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "flush.ms", Value: new("1")}}}}}
			return kafkaCall(c, r,
				func(r *kmsg.IncrementalAlterConfigsResponse) int16 { return r.Resources[0].ErrorCode })
		}},
		{"DescribeProducers", "read:s", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.DescribeProducersRequest{Topics: []kmsg.DescribeProducersRequestTopic{
				{Topic: "s", Partitions: []int32{0}}}},
				func(r *kmsg.DescribeProducersResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		}},
		{"Produce", "write:s", changes, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.ProduceRequest{Acks: -1, Topics: []kmsg.ProduceRequestTopic{
				{Topic: "s", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}},
				func(r *kmsg.ProduceResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		}},
		{"Fetch", "read:s", reads, func(c kafkaClient) error { return second(c.fetch(id)) }},
		{"ListOffsets", "read:s", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.ListOffsetsRequest{ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{
				{Topic: "s", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}}}},
				func(r *kmsg.ListOffsetsResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		}},
		{"DeleteRecords", "configure:s", changes, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{
				{Topic: "s", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}}}}},
				func(r *kmsg.DeleteRecordsResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		}},
	}
}

// kafkaGroupOperations use the group g.
func kafkaGroupOperations() []kafkaOperation {
	// The requests of a member name none, so UNKNOWN_MEMBER_ID shows that they have reached the group.
	reached := func(code int16) int16 {
		if code == kerr.UnknownMemberID.Code {
			return 0
		}
		return code
	}
	return []kafkaOperation{
		{"FindCoordinator", "read:g", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{"g"}},
				func(r *kmsg.FindCoordinatorResponse) int16 { return r.Coordinators[0].ErrorCode })
		}},
		{"OffsetCommit", "read:g read:s", changes, func(c kafkaClient) error { return c.commit("g") }},
		{"OffsetFetch", "read:g read:s", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: "g",
				Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "s", Partitions: []int32{0}}}}}},
				func(r *kmsg.OffsetFetchResponse) int16 { return r.Groups[0].Topics[0].Partitions[0].ErrorCode })
		}},
		{"OffsetFetch of all topics", "read:g read:s", reads, func(c kafkaClient) error {
			return kafkaList(c, &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Group: "g"}}},
				func(r *kmsg.OffsetFetchResponse) bool { return len(r.Groups[0].Topics) > 0 })
		}},
		{"ListGroups", "read:g", reads, func(c kafkaClient) error {
			return kafkaList(c, &kmsg.ListGroupsRequest{},
				func(r *kmsg.ListGroupsResponse) bool { return len(r.Groups) > 0 })
		}},
		{"DescribeGroups", "read:g", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.DescribeGroupsRequest{Groups: []string{"g"}},
				func(r *kmsg.DescribeGroupsResponse) int16 { return r.Groups[0].ErrorCode })
		}},
		{"JoinGroup", "read:g", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.JoinGroupRequest{Group: "g", MemberID: "none", SessionTimeoutMillis: 10_000,
				ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}},
				func(r *kmsg.JoinGroupResponse) int16 { return reached(r.ErrorCode) })
		}},
		{"SyncGroup", "read:g", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.SyncGroupRequest{Group: "g", MemberID: "none"},
				func(r *kmsg.SyncGroupResponse) int16 { return reached(r.ErrorCode) })
		}},
		{"Heartbeat", "read:g", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.HeartbeatRequest{Group: "g", MemberID: "none"},
				func(r *kmsg.HeartbeatResponse) int16 { return reached(r.ErrorCode) })
		}},
		{"LeaveGroup", "read:g", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.LeaveGroupRequest{Group: "g",
				Members: []kmsg.LeaveGroupRequestMember{{MemberID: "none"}}},
				func(r *kmsg.LeaveGroupResponse) int16 { return r.ErrorCode })
		}},
		{"DeleteGroups", "read:g", changes, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.DeleteGroupsRequest{Groups: []string{"g"}},
				func(r *kmsg.DeleteGroupsResponse) int16 { return r.Groups[0].ErrorCode })
		}},
	}
}

// kafkaTransactionOperations commit an offset of the group g with the transactional ID tx.
func kafkaTransactionOperations() []kafkaOperation {
	var id int64 // its epoch is 0, unless a refused InitProducerID has had an effect
	return []kafkaOperation{
		{"InitProducerID", "write:tx", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.InitProducerIDRequest{TransactionalID: new("tx"), ProducerID: -1,
				TransactionTimeoutMillis: 600_000}, func(r *kmsg.InitProducerIDResponse) int16 {
				id = r.ProducerID
				return r.ErrorCode
			})
		}},
		{"AddPartitionsToTxn", "write:tx write:s", changes, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.AddPartitionsToTxnRequest{TransactionalID: "tx", ProducerID: id,
				Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "s", Partitions: []int32{0}}}},
				func(r *kmsg.AddPartitionsToTxnResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		}},
		{"AddOffsetsToTxn", "write:tx read:g", reads, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.AddOffsetsToTxnRequest{TransactionalID: "tx", ProducerID: id, Group: "g"},
				func(r *kmsg.AddOffsetsToTxnResponse) int16 { return r.ErrorCode })
		}},
		{"TxnOffsetCommit", "write:tx read:g read:s", changes, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.TxnOffsetCommitRequest{TransactionalID: "tx", ProducerID: id, Group: "g",
				Generation: -1, Topics: []kmsg.TxnOffsetCommitRequestTopic{
					{Topic: "s", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 1}}}}},
				func(r *kmsg.TxnOffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		}},
		{"EndTxn", "write:tx", changes, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.EndTxnRequest{TransactionalID: "tx", ProducerID: id, Commit: true},
				func(r *kmsg.EndTxnResponse) int16 { return r.ErrorCode })
		}},
	}
}

// kafkaGroupRoutes are the HTTP API's changes to a group. They create the group h, and delete it.
func kafkaGroupRoutes() []operation {
	const path, user = "leveret/kafka/groups/v/h", "tag:management vhost "
	return []operation{
		overHTTP("POST "+path+"/reset", `{"to": "latest", "topic": "s"}`, "", changes, user+"read:h read:s"),
		overHTTP("GET "+path, "", "committed_offset", reads, user),
		overHTTP("DELETE "+path, "", "", changes, user+"read:h"),
	}
}

func kafkaTopicOperations() []kafkaOperation {
	const x = "configure:x read:x configure:x-0 write:x-0"
	return []kafkaOperation{
		{"CreateTopics", x, changes, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{
				{Topic: "x", NumPartitions: 1, ReplicationFactor: 1}}},
				func(r *kmsg.CreateTopicsResponse) int16 { return r.Topics[0].ErrorCode })
		}},
		{"CreatePartitions", "configure:x read:x configure:x-0 configure:x-1 write:x-1", changes, func(c kafkaClient) error {
			return kafkaCall(c, &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{
				{Topic: "x", Count: 2}}},
				func(r *kmsg.CreatePartitionsResponse) int16 { return r.Topics[0].ErrorCode })
		}},
		{"DeleteTopics", x + " configure:x-1 write:x-1", changes, func(c kafkaClient) error { return c.deleteTopic("x") }},
		{"Metadata that creates a topic", x, changes, func(c kafkaClient) error { return c.metadata("x", true) }},
		{"DeleteTopics of a stream", "configure:s", changes, func(c kafkaClient) error { return c.deleteTopic("s") }},
	}
}

// kafkaState describes the topology, groups and transactions of v, and the bounds of s. admin is connected to its
// leader.
func (m *matrix) kafkaState(admin kafkaClient) string {
	state := administrator.must(m.t, m.host, "GET", "queues/v?columns=name,arguments.x-kafka-config", "") +
		administrator.must(m.t, m.host, "GET", "leveret/kafka/transactions/v?columns=state", "") +
		administrator.must(m.t, m.host, "GET", "exchanges/v?columns=name", "") +
		administrator.must(m.t, m.host, "GET", "leveret/kafka/groups/v?columns=name", "")
	bounds := &kmsg.ListOffsetsRequest{Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: "s", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -2}, {Timestamp: -1}}}}}
	resp, err := admin.SeedBrokers()[0].Request(admin.ctx, bounds)
	if err != nil {
		m.t.Fatal(err)
	}
	return fmt.Sprint(state, resp.(*kmsg.ListOffsetsResponse).Topics)
}

// kafkaAlternatives are the permissions that an operation accepts instead of the one in its row.
var kafkaAlternatives = map[string]grants{
	"Metadata": {"read:s", "configure:s"}, "Metadata of all topics": {"write:s", "configure:s"},
	"DescribeConfigs": {"read:s", "write:s"}, "ListOffsets": {"write:s"},
}

// otherRights returns the permissions on the resources of needs that needs does not have. They must not
// replace a missing one.
func otherRights(needs grants) (others grants) {
	for _, one := range needs {
		_, name, _ := strings.Cut(one, ":")
		for _, right := range []string{"configure:", "write:", "read:"} {
			if name != "" && !slices.Contains(needs, right+name) {
				others = append(others, right+name)
			}
		}
	}
	return others
}

// checkKafka runs an operation without each permission that it needs, and then with exactly those.
func (m *matrix) checkKafka(op kafkaOperation, node *server.Server, admin kafkaClient) {
	try := func(g grants) (changed bool, err error) {
		before, c := m.kafkaState(admin), m.user(g).openKafka(m.t, node)
		defer c.Close()
		err = op.run(c)
		return m.kafkaState(admin) != before, err
	}
	needs := grants(strings.Fields("vhost " + op.needs))
	for i, lacking := range needs {
		g, want := slices.Delete(slices.Clone(needs), i, i+1), error(kerr.TopicAuthorizationFailed)
		switch lacking {
		case "vhost":
			want = kerr.SaslAuthenticationFailed
		case "write:tx":
			want = kerr.TransactionalIDAuthorizationFailed
		case "read:g":
			want = kerr.GroupAuthorizationFailed
		}
		g = append(g, otherRights(slices.Concat(needs, kafkaAlternatives[op.name]))...)
		if changed, err := try(g); changed || !errors.Is(err, want) && (i == 0 || err != errOmitted) {
			m.t.Errorf("%s without %s: %v, want %v; changed=%t", op.name, lacking, err, want, changed)
		}
	}
	if changed, err := try(needs); err != nil || changed != op.changes {
		m.t.Errorf("%s with %q: %v; changed=%t", op.name, needs, err, changed)
	}
	for _, instead := range kafkaAlternatives[op.name] {
		if _, err := try(grants{"vhost", instead}); err != nil {
			m.t.Errorf("%s with %s: %v", op.name, instead, err)
		}
	}
}

// kafkaLeader returns the node that leads the stream that a GET of the HTTP API describes.
func (m *matrix) kafkaLeader(path string) *server.Server {
	if strings.Contains(administrator.must(m.t, m.host, "GET", path+"?columns=node", ""), `"n1@`) {
		return m.entry
	}
	return m.host
}

func TestKafkaPermissionMatrix(t *testing.T) {
	for _, kind := range matrixKinds() {
		t.Run(kind.name, func(t *testing.T) {
			t.Parallel()
			m := newMatrix(t, kind)
			_ = m.createStream().Close() // the stream remains
			leader := m.kafkaLeader("queues/v/s")
			admin := administrator.openKafka(t, leader)
			defer admin.Close()
			topics, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), admin)
			if err != nil {
				t.Fatal(err)
			}
			id := topics.Topics[0].TopicID
			batch, err := admin.fetch(id)
			if err != nil {
				t.Fatal(err)
			}
			for _, op := range kafkaDataOperations(id, batch) {
				m.checkKafka(op, leader, admin)
			}
			administrator.must(t, m.host, "POST", "leveret/kafka/groups/v/other/reset", `{"to": "latest", "topic": "s"}`)
			coordinator := m.kafkaLeader("leveret/kafka/groups/v/other")
			for _, op := range slices.Concat(kafkaGroupOperations(), kafkaTransactionOperations()) {
				m.checkKafka(op, coordinator, admin)
			}
			for _, op := range kafkaGroupRoutes() {
				for i := range len(op.needs) + 1 { // the last run has all permissions
					g, before := slices.Delete(slices.Clone(op.needs), i, min(i+1, len(op.needs))), m.kafkaState(admin)
					allowed, want := op.run(&actor{t, m, m.user(g)}), i == len(op.needs)
					if changed := m.kafkaState(admin) != before; allowed != want || changed != (want && op.changes) {
						t.Errorf("%s with %q: allowed=%t changed=%t", op.name, g, allowed, changed)
					}
				}
			}
			for _, op := range kafkaTopicOperations() {
				m.checkKafka(op, m.entry, admin)
			}
		})
	}
}
