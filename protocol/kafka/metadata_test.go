package kafka

import (
	"fmt"
	"net"
	"strconv"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
)

// metadataOf asks for the given topics, or for all if there are none.
func metadataOf(c *testClient, topics ...string) *kmsg.MetadataResponse {
	c.t.Helper()
	r := &kmsg.MetadataRequest{Version: 8}
	for _, name := range topics {
		r.Topics = append(r.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	return call[*kmsg.MetadataResponse](c, r)
}

// topicSummary lists each topic with its partition count and its error.
func topicSummary(resp *kmsg.MetadataResponse) (s string) {
	for _, t := range resp.Topics {
		s += fmt.Sprintf("%s %d %s;", *t.Topic, len(t.Partitions), codeNames[t.ErrorCode])
	}
	return s
}

func TestMetadataDescribesTopicsThatTheUserMayUse(t *testing.T) {
	f := startFixture(t, Options{})
	f.addTopic("orders", 3)
	f.addTopic("secret", 1)
	f.setUser("reader", "", "", "^orders")

	resp := metadataOf(f.connect())
	testkit.Equal(t, "all topics", topicSummary(resp), "orders 3 NONE;secret 1 NONE;")
	testkit.Equal(t, "address", net.JoinHostPort(resp.Brokers[0].Host, strconv.Itoa(int(resp.Brokers[0].Port))), f.addr)
	testkit.Equal(t, "leader", resp.Topics[0].Partitions[2].Leader, resp.Brokers[0].NodeID)

	c := f.connectAs("reader")
	testkit.Equal(t, "permitted topics", topicSummary(metadataOf(c)), "orders 3 NONE;")
	testkit.Equal(t, "named topics", topicSummary(metadataOf(c, "orders-1", "orders-1", "orders2", "secret", "other", "")),
		"orders-1 0 UNKNOWN_TOPIC_OR_PARTITION;orders2 0 UNKNOWN_TOPIC_OR_PARTITION;secret 0 TOPIC_AUTHORIZATION_FAILED;"+
			"other 0 TOPIC_AUTHORIZATION_FAILED; 0 INVALID_TOPIC_EXCEPTION;")
}
