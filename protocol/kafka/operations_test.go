package kafka

import (
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestAuthorizedOperationsAreReportedOnRequest(t *testing.T) {
	f := startFixture(t, Options{})
	f.addTopic("orders", 2)
	f.setUser("reader", "", "^orders-0$", "^orders")
	c := f.connectAs("reader")
	testkit.Equal(t, "not requested", metadataOf(c).Topics[0].AuthorizedOperations, math.MinInt32)

	r := &kmsg.MetadataRequest{Version: 8, IncludeClusterAuthorizedOperations: true,
		IncludeTopicAuthorizedOperations: true}
	resp := call[*kmsg.MetadataResponse](c, r)
	testkit.Equal(t, "cluster", resp.AuthorizedOperations, clusterOperations)
	testkit.Equal(t, "topic of a reader", resp.Topics[0].AuthorizedOperations, 0b101_0000_1000)
	r.Topics = []kmsg.MetadataRequestTopic{{Topic: new("orders")}, {Topic: new("missing")}}
	resp = call[*kmsg.MetadataResponse](f.connect(), r)
	testkit.Equal(t, "topic with all permissions", resp.Topics[0].AuthorizedOperations, 0b101_1111_1000)
	testkit.Equal(t, "missing topic", resp.Topics[1].AuthorizedOperations, 0)

	c.locateGroup("orders")
	groups := call[*kmsg.DescribeGroupsResponse](c, &kmsg.DescribeGroupsRequest{Version: 4,
		Groups: []string{"orders", "secret"}, IncludeAuthorizedOperations: true}).Groups
	testkit.Equal(t, "group", groups[0].AuthorizedOperations, groupOperations)
	testkit.Equal(t, "forbidden group", groups[1].AuthorizedOperations, 0)
}
