package cluster

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// With aaabc, zone a has most of the nodes, but only one of the three voters.

func TestZoneWithoutQuorumListsAllKafkaBrokers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := prepareZones(t, "aaabc", byZone+"enabled_plugins = rabbitmq_management,leveret_kafka\n")
		seeds := listenForKafka(c.nodes...)
		launchCluster(t, c.nodes)
		c.awaitVoterZones("abc")
		time.Sleep(2 * time.Second) // the node saves the addresses twice a second
		c.kill('b')
		c.kill('c')
		time.Sleep(5 * time.Second)
		first := newKafkaClient(t, seeds[:1]).SeedBrokers()[0]
		response, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), first)
		if err != nil || len(response.Brokers) != len(seeds) {
			t.Fatalf("got %+v, %v", response, err)
		}
	})
}

func TestZonesRestoreMostVoters(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := prepareZones(t, "aaabc", byZone+fixedLeaders)
		launchCluster(t, c.nodes)
		c.awaitVoterZones("abc")
		c.nodes[0].declareFilled("work", quorumType, 5)
		lost := c.nodes[3:]
		for _, n := range lost {
			n.backUp()
		}
		publishRange(c.nodes[0], "work", 5, 10)
		restoreForced(lost...)
		time.Sleep(10 * time.Second)
		launchCluster(t, lost)
		consumeRange(lost[0], "work", 10)
		lost[1].declareFilled("new", quorumType, 1)
	})
}

// A forced node does not know the voters until the metadata has a leader.
func TestZoneCheckWithUnknownVoters(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := prepareZones(t, "aabbc", byZone)
		launchCluster(t, c.nodes)
		c.awaitVoterZones("aabbc")
		n := c.nodes[0]
		n.backUp()
		c.kill('b')
		c.kill('c')
		restoreForced(n)
		time.Sleep(10 * time.Second)
		n.Start()
		n.expectQueuesCommand(zoneCheck+"a", 69, "the metadata store would")
		n.expectQueuesCommand("check_if_node_is_quorum_critical", 69)
	})
}
