package cluster

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestStreamStatisticsCoverTheCluster connects clients to a node without a replica, and checks what
// each node reports about them.
func TestStreamStatisticsCoverTheCluster(t *testing.T) {
	testcluster.Run(t, testStreamStatisticsCoverTheCluster)
}

func testStreamStatisticsCoverTheCluster(t *testing.T) {
	nodes := startClusterWith(t, 2, streamConfig)
	leader, other := nodes[0], nodes[1]
	leader.put("queues/%2F/events", `{"durable":true,"arguments":{"x-queue-type":"stream","x-initial-cluster-size":1}}`)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	publisher, err := streams.Dial(t.Context(), other.streamAddress())
	check(err)
	consumer, err := streams.Dial(t.Context(), other.streamAddress())
	check(err)
	check(publisher.DeclarePublisher("events", "shop"))
	check(consumer.Subscribe(7, "events", 0)) // it grants credit for ten chunks, and never reads
	for id := range uint64(15) {
		check(publisher.Publish(id+1, make([]byte, 33<<10))) // too large to share a chunk
		_, err := publisher.Confirm()
		check(err)
	}
	check(publisher.StoreOffset("events", "billing", 4))
	leader.awaitResponse(":15672/api/leveret/queues/%2F/events/explain", `"causes":[]`) // it has a consumer
	client.Take(t, other.readStream("events", 3), 3)

	const queue = ":15672/api/queues/%2F/events?columns="
	for _, n := range nodes {
		n.awaitResponse(":15672/api/stream/consumers/%2F/events", `"subscription_id":7`, `"offset":9,"offset_lag":5`)
		n.awaitResponse(":15672/api/stream/publishers", `"reference":"shop","published":15,"confirmed":15`)
		n.awaitResponse(":15672/api/stream/%2F/events/tracking",
			`{"offsets":{"billing":4},"amqp_offsets":{},"writers":{"shop":15}}`)
		for _, path := range []string{":15672/api/consumers", queue + "consumer_details"} {
			n.awaitResponse(path, `"stream.subid-7"`, `"offset":9,"offset_lag":5`, `"offset":2,"offset_lag":12`)
		}
		n.awaitResponse(queue+"consumers,readers,first_offset,committed_offset,message_stats", `"consumers":2`,
			`"first_offset":0`, `"committed_offset":14`, `"publish":15`, `"deliver_get":13`,
			fmt.Sprintf(`"readers":{%q:1,%q:1}`, leader.name(0), other.name(1)))
		n.awaitResponse(":15672/api/overview?columns=message_stats", `"publish":15`, `"confirm":15`, `"deliver_get":13`)
		n.awaitResponse(":15672/api/leveret/watch?once=true", `"consumers":2`)
	}
	const lag = `rabbitmq_detailed_stream_consumer_max_offset_lag{vhost="/",queue="events"} `
	leader.awaitResponse(":15692/metrics/detailed?family=stream_consumer_metrics", lag+"12\n")
	other.awaitResponse(":15692/metrics/detailed?family=stream_consumer_metrics", lag+"5\n")
	if consumer.Subscribe(8, "nosuch", 0) == nil {
		t.Error("subscribed to a stream that does not exist")
	}
	other.awaitResponse(":15692/metrics", "rabbitmq_stream_consumer_max_offset_lag 5\n", "rabbitmq_consumers 2\n",
		`rabbitmq_global_consumers{protocol="stream"} 1`, `rabbitmq_global_publishers{protocol="stream"} 1`,
		`rabbitmq_global_messages_confirmed_total{protocol="stream"} 15`,
		`rabbitmq_global_messages_delivered_total{protocol="stream",queue_type="rabbit_stream_queue"} 10`,
		`rabbitmq_global_stream_error_stream_does_not_exist_total{protocol="stream"} 1`)

	consumer.Close()
	other.awaitResponse(queue+"consumers,message_stats", `"consumers":1`, `"deliver_get":13`)
}
