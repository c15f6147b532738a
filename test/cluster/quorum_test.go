package cluster

import (
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestLeaderFailoverIsTransparent kills the leader of a quorum queue. Clients on other nodes must
// keep their channels, consumers and unacknowledged deliveries, and see no redelivery.
//
//tier:race
//tier:e2e
func TestLeaderFailoverIsTransparent(t *testing.T) {
	testcluster.Run(t, testLeaderFailoverIsTransparent)
}

func testLeaderFailoverIsTransparent(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].open().Declare("work", true, amqp.Table{"x-queue-type": "quorum"})
	here, worker := nodes[1].open(), nodes[2].open()
	worker.Prefetch(10)
	deliveries := worker.Deliveries("work", false)
	var bodies []string
	for i := range 100 {
		bodies = append(bodies, fmt.Sprint("m", i))
	}
	here.Publish("work", amqp.Persistent, bodies...)
	held := client.Take(t, deliveries, 10)
	nodes[0].Kill()
	began := time.Now()
	here.Publish("work", amqp.Persistent, "m100")
	t.Logf("the next confirm arrived after %v", time.Since(began))
	for i, d := range held {
		if string(d.Body) != bodies[i] || d.Redelivered || d.Ack(false) != nil {
			t.Fatalf("delivery %d is %q", i, d.Body)
		}
	}
	for i := 10; i <= 100; i++ {
		d := client.Take(t, deliveries, 1)[0]
		if string(d.Body) != fmt.Sprint("m", i) || d.Redelivered || d.Ack(false) != nil {
			t.Fatalf("message %d is %q, redelivered %v", i, d.Body, d.Redelivered)
		}
	}
}

// TestIdleQueuesFailOver leaves more queues idle than a node elects at a time, so that their Raft
// groups send no heartbeats. They must fail over from a frozen leader, and then from a killed one.
func TestIdleQueuesFailOver(t *testing.T) { testcluster.Run(t, testIdleQueuesFailOver) }

func testIdleQueuesFailOver(t *testing.T) {
	const queues, idleTime = 200, 2 * time.Second
	nodes := startCluster(t, 3)
	first, last := nodes[0].open(), nodes[2].open()
	for i := range queues {
		first.Declare(fmt.Sprint("idle", i), true, amqp.Table{"x-queue-type": "quorum"})
	}
	publishToAll := func(body string) {
		for i := range queues {
			last.Publish(fmt.Sprint("idle", i), amqp.Persistent, body)
		}
	}
	time.Sleep(idleTime)
	nodes[0].Freeze()
	publishToAll("frozen")
	nodes[0].Thaw()
	time.Sleep(idleTime)
	nodes[1].Kill() // the next confirms need the thawed node, which must have caught up
	publishToAll("killed")
	for i := range queues {
		got := client.Take(t, last.Deliveries(fmt.Sprint("idle", i), true), 2)
		if string(got[0].Body) != "frozen" || string(got[1].Body) != "killed" {
			t.Fatalf("queue %d has the messages %q and %q", i, got[0].Body, got[1].Body)
		}
	}
}
