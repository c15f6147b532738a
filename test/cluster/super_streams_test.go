package cluster

import (
	"encoding/json"
	"fmt"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const superStreams = ":15672/api/stream/super-streams/%2F"

// awaitPartitions waits until all partitions of a super stream are available with the given number of
// replicas, and returns how many each node leads.
func (n *node) awaitPartitions(name string, replicas int) (leaders map[string]int) {
	n.t.Helper()
	eventually(n.t, "the partitions are available", func() bool {
		var s struct {
			Partitions []struct {
				Leader, Availability string
				Members              []string
			}
		}
		if err := json.Unmarshal(n.get(superStreams+"/"+name), &s); err != nil {
			n.t.Fatal(err)
		}
		leaders = map[string]int{}
		for _, p := range s.Partitions {
			if leaders[p.Leader]++; p.Availability != "ok" || len(p.Members) != replicas {
				return false
			}
		}
		return true
	})
	return leaders
}

// TestSuperStreamsInCluster checks that partitions are replicated and that their leaders are spread,
// even if the nodes have different numbers of queues. It deletes a super stream while a node is down.
func TestSuperStreamsInCluster(t *testing.T) { testcluster.Run(t, testSuperStreamsInCluster) }

func testSuperStreamsInCluster(t *testing.T) {
	nodes := startClusterWith(t, 3, "queue_leader_rebalancing = false\n")
	awaitVoters(t, nodes)
	ch := nodes[0].open()
	for i := range 10 {
		ch.Declare(fmt.Sprint("busy", i), true, nil)
	}
	nodes[0].put("stream/super-streams/%2F/orders", `{"partitions":6}`)
	if leaders := nodes[1].awaitPartitions("orders", 3); len(leaders) != 3 || leaders[nodes[0].name(0)] != 2 ||
		leaders[nodes[1].name(1)] != 2 {
		t.Errorf("the leaders are not spread evenly: %v", leaders)
	}
	nodes[1].put("stream/super-streams/%2F/local",
		`{"partitions":2,"arguments":{"queue-leader-locator":"client-local","initial-cluster-size":1}}`)
	if leaders := nodes[0].awaitPartitions("local", 1); leaders[nodes[1].name(1)] != 2 {
		t.Errorf("the locator was ignored: %v", leaders)
	}

	ch.Send("orders", "4", amqp.Publishing{Body: []byte("order")})
	if got := client.Bodies(client.Take(t, nodes[2].readStream("orders-4", 1), 1)); got != "order" {
		t.Errorf("partition 4 has %q", got)
	}

	nodes[2].Kill()
	eventually(t, "the super stream is deleted", func() bool {
		_, _ = nodes[1].Request("DELETE", superStreams+"/orders", "") // fails while the metadata has no leader
		return string(nodes[1].get(superStreams+"?columns=name")) == `[{"name":"local"}]`
	})
	nodes[2].Start()
	for _, n := range nodes {
		n.awaitResponse(":15672/api/queues?page=1&name=orders", `"filtered_count":0`)
		n.awaitResponse(superStreams+"?columns=name", `[{"name":"local"}]`)
	}
}

// readStream consumes a stream from its first message over AMQP 0-9-1.
func (n *node) readStream(name string, prefetch int) <-chan amqp.Delivery {
	n.t.Helper()
	ch := n.open()
	ch.Prefetch(prefetch)
	deliveries := ch.Subscribe(name, "reader", false, amqp.Table{"x-stream-offset": "first"})
	return deliveries
}
