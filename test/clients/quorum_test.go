package clients

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/server"
)

// skippedForQuorumQueues lists the clients and tests that use features which quorum queues do not
// support, in Leveret or in RabbitMQ.
var skippedForQuorumQueues = map[string]string{ // read-only
	"aio-pika":           "deletes its queue with if-unused, which fails with 540",
	"TestFeatures":       "declares a queue with x-max-priority, which fails with 406",
	"TestWatermillSuite": "accepts only string headers, but redeliveries carry a numeric x-delivery-count",
}

// TestQuorumQueues runs clients of several languages, and amqp091-go's own suite, against a
// three-node cluster whose default queue type is quorum. The clients connect to a node that leads
// no queue. Queues that cannot be quorum queues are classic queues, and are also hosted on another
// node.
//
//tier:full _suite|amqplib|bunny|java|kombu
func TestQuorumQueues(t *testing.T) {
	for name, why := range skippedForQuorumQueues {
		t.Logf("skipping %s: it %s", name, why)
	}
	t.Run("amqp091-go suite", func(t *testing.T) {
		t.Parallel()
		runGoSuite(t, startCluster(t).URL())
	})
	for _, l := range libraries {
		if skippedForQuorumQueues[l.name] != "" {
			continue
		}
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t)
			l.runSteps(t, c.URL(), c.Restart)
		})
	}
}

// testCluster is an in-process three-node cluster whose default queue type is quorum. Clients
// connect to the first node, which leads no queue.
type testCluster struct {
	t       testing.TB
	options []server.Options
	nodes   []*server.Server
}

func startCluster(t testing.TB) *testCluster {
	t.Helper()
	c := &testCluster{t: t, options: nodetest.Cluster(t, 3, server.Options{HTTP: "127.0.0.1:0"})}
	for i, address := range testkit.ReserveAddresses(t, 3) {
		c.options[i].AMQP, c.options[i].Trial.Shun = address, i == 0
		c.options[i].VHosts.QueueType = "quorum"
	}
	c.nodes = nodetest.StartAll(t, c.options...)
	t.Cleanup(func() {
		for i := range c.nodes {
			c.stop(i)
		}
	})
	for _, n := range c.nodes {
		client.AwaitNodes(t, n.HTTPAddr(), len(c.nodes))
	}
	c.checkQuorumDefault()
	return c
}

func (c *testCluster) start(i int) (err error) {
	c.nodes[i], err = server.Start(context.Background(), c.options[i])
	return err
}

func (c *testCluster) stop(i int) {
	if err := c.nodes[i].Shutdown(context.Background()); err != nil {
		c.t.Error(err)
	}
}

// URL returns the AMQP URL of the node that clients connect to.
func (c *testCluster) URL() string { return "amqp://guest:guest@" + c.options[0].AMQP }

// Restart restarts the node that clients connect to.
func (c *testCluster) Restart() {
	c.stop(0)
	if err := c.start(0); err != nil {
		c.t.Error(err)
	}
}

// checkQuorumDefault checks that a queue declared without a type is a quorum queue with a replica
// on every node and its leader on another node than the client's.
func (c *testCluster) checkQuorumDefault() {
	c.t.Helper()
	ch := client.Open(c.t, c.URL())
	ch.Declare("probe", true, nil)
	var q struct {
		Type, Leader string
		Members      []string
	}
	deadline := time.Now().Add(client.Timeout)
	for ; q.Leader == "" && time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if err := json.Unmarshal(c.get("/api/queues/%2f/probe"), &q); err != nil {
			c.t.Fatal(err)
		}
	}
	if q.Type != "quorum" || q.Leader == "" || q.Leader == c.options[0].NodeName || len(q.Members) != len(c.nodes) {
		c.t.Errorf("queue is %+v, want a quorum queue with 3 members and a remote leader", q)
	}
	if _, err := ch.QueueDelete("probe", false, false, false); err != nil {
		c.t.Error(err)
	}
	ch.Close()
}

func (c *testCluster) get(path string) []byte {
	c.t.Helper()
	return []byte(apitest.Fetch(c.t, "http://guest:guest@"+c.nodes[0].HTTPAddr()+path))
}
