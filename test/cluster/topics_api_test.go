package cluster

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const ordersTopic = ":15672/api/leveret/streams/%2F/orders"

// pageThroughOrders returns the bodies of all pages, and checks their order.
func (n *node) pageThroughOrders(query string) (bodies []string) {
	n.t.Helper()
	var previous []int64
	for before, more := "", true; more; more = before != "" {
		var page struct {
			Next  string
			Items []struct {
				StoredAt          int64 `json:"stored_at"`
				Partition, Offset int64
				Payload           string
			}
		}
		if err := json.Unmarshal(n.get(ordersTopic+"/messages?before="+before+"&"+query), &page); err != nil {
			n.t.Fatal(err)
		}
		for _, m := range page.Items {
			at := []int64{m.StoredAt, m.Partition, m.Offset}
			if previous != nil && slices.Compare(at, previous) >= 0 {
				n.t.Fatalf("%s: the message at %v follows that at %v", query, at, previous)
			}
			previous, bodies = at, append(bodies, m.Payload)
		}
		before = page.Next
	}
	return bodies
}

// TestTopicEndpointsInCluster checks the totals, groups and messages of a topic on every node, and without one.
func TestTopicEndpointsInCluster(t *testing.T) { testcluster.Run(t, testTopicEndpointsInCluster) }

func testTopicEndpointsInCluster(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	nodes, seeds := startKafkaCluster(t)
	nodes[0].put("stream/super-streams/%2F/orders", `{"partitions":6,"arguments":{"initial-cluster-size":1}}`)
	for _, n := range nodes {
		n.awaitPartitions("orders", 1)
	}
	producer := newKafkaClient(t, seeds, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for round := range 4 { // the messages of a round may all have the same time
		var records []*kgo.Record
		for i := range 30 {
			records = append(records, &kgo.Record{Topic: "orders", Partition: int32(i % 6),
				Key: []byte(strconv.Itoa(i)), Value: []byte(strconv.Itoa(round))})
		}
		check(producer.ProduceSync(t.Context(), records...).FirstErr())
		time.Sleep(2 * time.Millisecond)
	}
	_, err := nodes[0].Request("POST", ":15672/api/leveret/kafka/groups/%2F/billing/reset",
		`{"to":"offset","offset":5,"topic":"orders"}`)
	check(err)
	reader, err := streams.Dial(t.Context(), nodes[0].streamAddress())
	check(err)
	for i := range 6 {
		check(reader.StoreOffset(fmt.Sprint("orders-", i), "audit", 9))
	}
	for _, n := range nodes {
		for _, want := range []string{`"messages":120,`, `"group_count":2,"lag":90`,
			`"partition_count":6,"lag":60`, `"sample":60`, `"sample":90`} {
			n.awaitResponse(ordersTopic, want)
		}
		n.awaitResponse(":15672/api/leveret/streams?columns=name,lag", `[{"name":"orders","lag":90}]`)
		n.awaitResponse(":15672/api/leveret/kafka/groups/%2F/billing/lag", `"sample":90`)
		for query, want := range map[string]int{"limit=7": 120, "limit=500": 120, "limit=3&partition=4": 20,
			"limit=4&text=1": 30, "until=0": 0} {
			if got := n.pageThroughOrders(query); len(got) != want {
				t.Errorf("%s: %d messages, want %d", query, len(got), want)
			}
		}
		if got := n.pageThroughOrders("limit=1&header.x-kafka-key=7"); fmt.Sprint(got) != "[3 2 1 0]" {
			t.Errorf("the messages of one key are %v", got)
		}
	}

	nodes[2].Kill()
	nodes[1].awaitResponse(ordersTopic,
		`"availability":"down","partition_count":6,"partitions_missing":0,"partitions_unknown":2,`)
	nodes[1].awaitResponse(ordersTopic, `"messages":80,`)
	nodes[1].awaitResponse(ordersTopic, `"member_count":null,"partition_count":4,"lag":null,"samples":[]`)
	if got := nodes[1].pageThroughOrders("limit=50"); len(got) != 80 {
		t.Errorf("%d messages without a node, want 80", len(got))
	}
}
