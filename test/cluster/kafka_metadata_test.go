package cluster

import (
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// ordersThrough returns what one node knows about the topic "orders".
func ordersThrough(t *testing.T, seed string) (topic kmsg.MetadataResponseTopic) {
	t.Helper()
	asked := newKafkaClient(t, []string{seed}).SeedBrokers()[0]
	eventually(t, seed+" describes the topic", func() bool {
		request := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("orders")}}}
		response, err := request.RequestWith(t.Context(), asked)
		if err == nil {
			topic = response.Topics[0]
		}
		return len(topic.Partitions) > 0 && topic.Partitions[0].Leader >= 0
	})
	return topic
}

// fillOrders writes 10 MB to the topic "orders".
func fillOrders(t *testing.T, seeds []string) {
	t.Helper()
	c, value := newKafkaClient(t, seeds), make([]byte, 500_000)
	rand.Read(value)
	for range 20 {
		if err := c.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: value}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

//tier:race
func TestKafkaListsOnlyInSyncReplicas(t *testing.T) {
	testcluster.Run(t, testKafkaListsOnlyInSyncReplicas)
}

func testKafkaListsOnlyInSyncReplicas(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	created, err := kadm.NewClient(newKafkaClient(t, seeds)).CreateTopic(t.Context(), 1, 3, nil, "orders")
	if err != nil {
		t.Fatal(err)
	}
	awaitInSync := func(want int) {
		for _, seed := range seeds {
			eventually(t, fmt.Sprint(seed, " lists ", want, " of 3 online replicas as in sync"), func() bool {
				p := ordersThrough(t, seed).Partitions[0]
				return len(p.OfflineReplicas) == 0 && len(p.ISR) == want
			})
		}
	}
	awaitInSync(3)
	nodes[2].Stop()
	fillOrders(t, seeds[:2])
	time.Sleep(time.Second) // a restart takes no virtual time
	restore := nodes[2].LimitBandwidth(2)
	nodes[2].Start()
	awaitInSync(2)
	restore()
	awaitInSync(3)
	for _, seed := range seeds {
		if id := ordersThrough(t, seed).TopicID; id != created.ID || id == [16]byte{} {
			t.Errorf("%s reports the topic ID %x, want %x", seed, id, [16]byte(created.ID))
		}
	}
}

func TestKafkaListsAMoveAsAReassignment(t *testing.T) {
	testcluster.Run(t, testKafkaListsAMoveAsAReassignment)
}

func testKafkaListsAMoveAsAReassignment(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	admin := kadm.NewClient(newKafkaClient(t, seeds))
	if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, "orders"); err != nil {
		t.Fatal(err)
	}
	fillOrders(t, seeds)
	from := ordersThrough(t, seeds[0]).Partitions[0].Leader
	brokers, err := admin.ListBrokers(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	to := brokers[slices.IndexFunc(brokers, func(b kadm.BrokerDetail) bool { return b.NodeID != from })]
	i := slices.IndexFunc(nodes, func(n *node) bool { return n.ClientIP() == to.Host })
	await := func(want string) {
		eventually(t, "the reassignment is "+want, func() bool {
			listed, err := admin.ListPartitionReassignments(t.Context(), kadm.TopicsSet{"orders": {0: {}}})
			p := listed["orders"][0]
			return err == nil && fmt.Sprint(p.RemovingReplicas, p.AddingReplicas) == want
		})
	}
	restore := nodes[i].LimitBandwidth(4)
	nodes[0].startMove("orders-0", nodes[i].name(i))
	await(fmt.Sprintf("[%d] [%d]", from, to.NodeID))
	restore()
	await("[] []")
}
