package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

//tier:race
func TestKafkaMembersOutliveTheirCoordinator(t *testing.T) {
	testcluster.Run(t, testKafkaMembersOutliveTheirCoordinator)
}

func testKafkaMembersOutliveTheirCoordinator(t *testing.T) {
	nodes, seeds := startKafkaCluster(t)
	nodes[0].declareFilled("events", streamWithReplicas(3), 1)
	join := func(more ...kgo.Opt) *kgo.Client {
		return newKafkaClient(t, seeds, append(more, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("events"),
			kgo.DisableAutoCommit(), kgo.Balancers(kgo.RangeBalancer()))...)
	}
	members, admin := []*kgo.Client{join(), join(kgo.InstanceID("static"))}, kadm.NewClient(newKafkaClient(t, seeds))
	coordinator := func() *node {
		var g kadm.DescribedGroup
		eventually(t, "the group is stable with both members", func() bool {
			all, _ := admin.DescribeGroups(t.Context(), "g")
			g = all["g"]
			return g.State == "Stable" && len(g.Members) == 2
		})
		return nodes[slices.IndexFunc(nodes, func(n *node) bool { return n.ClientIP() == g.Coordinator.Host })]
	}
	coordinator()
	time.Sleep(time.Second) // a leader that lost its SyncGroup response would start a rebalance
	_, generation := members[0].GroupMetadata()
	for _, stop := range []func(*node){(*node).Stop, (*node).Kill} {
		victim := coordinator()
		for _, m := range members { // franz-go gives up if it dials the victim twice, as a broker and as a seed
			if err := m.UpdateSeedBrokers(seeds[(slices.Index(nodes, victim)+1)%len(nodes)]); err != nil {
				t.Fatal(err)
			}
		}
		stop(victim)
		for _, m := range members {
			if err := m.CommitRecords(t.Context(), &kgo.Record{Topic: "events"}); err != nil {
				t.Fatalf("a commit after the failover: %v", err)
			}
		}
		victim.Start()
		coordinator()
		if _, now := members[0].GroupMetadata(); now != generation {
			t.Fatalf("the generation has changed from %d to %d", generation, now)
		}
	}
	for _, m := range members {
		m.Close()
	}
}
