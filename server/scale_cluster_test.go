package server_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	client "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/server"
)

// simCluster is a cluster of complete nodes in a synctest bubble, with disks and a network in memory.
// Virtual time stands still while any node has work, so a busy machine causes no timeouts.
type simCluster struct {
	t      *testing.T
	nodes  []*simNode
	queues int // named by simQueue
}

type simNode struct {
	*server.Server
	name string
	host *meteredHost
}

func simQueue(i int) string { return fmt.Sprintf("queue-%06d", i) }

func startSimCluster(t *testing.T, size int) *simCluster {
	c, network := &simCluster{t: t}, transporttest.New(nil)
	var seeds []string
	for i := range size {
		seeds = append(seeds, fmt.Sprintf("host%02d:25672", i))
		c.nodes = append(c.nodes, &simNode{name: fmt.Sprintf("leveret@host%02d", i),
			host: &meteredHost{network: network, address: seeds[i]}})
	}
	t.Cleanup(c.stop)
	c.parallel(size, func(i int) (err error) {
		n := c.nodes[i]
		n.Server, err = server.Start(t.Context(), server.Options{DataDir: t.TempDir(), NodeName: n.name,
			AMQP: "none", Protocol: amqp.Options{Heartbeat: -1}, LoopbackUsers: []string{},
			Cluster: server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: []byte("secret"),
				Placement: broker.PlacementDefaults{LeaderLocator: "balanced"}},
			Trial: trial.Options{FS: memfs.New(), Meta: persistence.NewMemoryMeta(), Network: n.host}})
		return err
	})
	time.Sleep(20 * time.Second) // the metadata Raft group promotes its learners
	return c
}

// stop kills all nodes, which is faster than handing over their leaders.
func (c *simCluster) stop() {
	for _, n := range c.nodes {
		n.host.kill()
	}
	c.parallel(len(c.nodes), func(i int) error {
		if c.nodes[i].Server == nil {
			return nil
		}
		return c.nodes[i].Shutdown(context.Background())
	})
	time.Sleep(time.Minute) // the goroutines of memberlist outlive its shutdown
}

// parallel calls f for 0 to n-1 concurrently, and ends the test if a call fails.
func (c *simCluster) parallel(n int, f func(i int) error) {
	c.t.Helper()
	var all sync.WaitGroup
	errs := make([]error, n)
	for i := range n {
		all.Go(func() { errs[i] = f(i) })
	}
	all.Wait()
	for _, err := range errs {
		c.must(err)
	}
}

func (c *simCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// withChannel calls f with a channel in confirm mode on a new connection.
func (n *simNode) withChannel(f func(*client.Channel) error) error {
	near, far := net.Pipe()
	go server.ServeAMQP(n.Server, far) // ends with the connection
	conn, err := client.Open(near, client.Config{Vhost: "/",
		SASL: []client.Authentication{&client.PlainAuth{Username: "guest", Password: "guest"}}})
	if err != nil {
		return err
	}
	defer conn.Close()
	ch, err := conn.Channel()
	if err == nil {
		err = ch.Confirm(false)
	}
	if err != nil {
		return err
	}
	return f(ch)
}

func declareQuorum(ch *client.Channel, name string) error {
	_, err := ch.QueueDeclare(name, true, false, false, false, client.Table{"x-queue-type": "quorum"})
	return err
}

// growTo declares quorum queues through the first node, and waits until they are idle.
func (c *simCluster) growTo(queues int) { c.growWith(queues, declareQuorum) }

func (c *simCluster) growWith(queues int, declare func(*client.Channel, string) error) {
	const connections = 32
	c.parallel(connections, func(first int) error {
		return c.nodes[0].withChannel(func(ch *client.Channel) (err error) {
			for i := c.queues + first; i < queues && err == nil; i += connections {
				err = declare(ch, simQueue(i))
			}
			return err
		})
	})
	c.queues = queues
	time.Sleep(*scaleQuiet)
}

// publishToAll publishes a message to every queue and waits for the confirms. Each of the nodes
// publishes to an equal range of queues.
func (c *simCluster) publishToAll(nodes []*simNode) {
	c.t.Helper()
	c.parallel(len(nodes), func(n int) error {
		return nodes[n].withChannel(func(ch *client.Channel) error {
			from, to := n*c.queues/len(nodes), (n+1)*c.queues/len(nodes)
			var confirms []*client.DeferredConfirmation
			for i := from; i < to; i++ {
				confirm, err := ch.PublishWithDeferredConfirm("", simQueue(i), false, false,
					client.Publishing{DeliveryMode: client.Persistent, Body: make([]byte, 128)})
				if err != nil {
					return err
				}
				confirms = append(confirms, confirm)
			}
			for i, confirm := range confirms {
				if !confirm.Wait() {
					return fmt.Errorf("%s nacked a publish to %s", nodes[n].name, simQueue(from+i))
				}
			}
			return nil
		})
	})
}

// request sends a request to the management API or the Prometheus endpoint of the first node.
func (c *simCluster) request(method, path, body string) []byte {
	c.t.Helper()
	handler, metrics := server.Handlers(c.nodes[0].Server)
	if strings.HasPrefix(path, "/metrics") {
		handler = metrics
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	r, w := httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body)), httptest.NewRecorder()
	r.SetBasicAuth("guest", "guest")
	if handler.ServeHTTP(w, r); w.Code >= http.StatusMultipleChoices {
		c.t.Fatalf("%s %s: %d %s", method, path, w.Code, w.Body)
	}
	return w.Body.Bytes()
}

// census returns the number of leaders and replicas by node name, and the number of messages.
func (c *simCluster) census() (leaders, replicas map[string]int, messages int) {
	c.t.Helper()
	var rows []struct {
		Leader   string
		Members  []string
		Messages int
	}
	c.must(json.Unmarshal(c.request("GET", "/api/queues?columns=leader,members,messages", ""), &rows))
	if len(rows) != c.queues {
		c.t.Fatalf("the API lists %d queues, want %d", len(rows), c.queues)
	}
	leaders, replicas = map[string]int{}, map[string]int{}
	for _, row := range rows {
		leaders[row.Leader]++
		messages += row.Messages
		for _, node := range row.Members {
			replicas[node]++
		}
	}
	return leaders, replicas, messages
}

// cost is the work of all nodes together.
type cost struct {
	bytes       float64 // between nodes, without gossip
	gossipBytes float64 // in packets; see meanExchange for the rest
	allocations float64
	cpu         time.Duration // includes the simulation and the clients
}

// total returns the cost since the start.
func (c *simCluster) total() (sum cost) {
	synctest.Wait()
	for _, n := range c.nodes {
		d := &n.host.dialed
		sum.bytes += float64(d[transport.ForFrames].Load() + d[transport.ForHTTP].Load())
		sum.gossipBytes += float64(n.host.probes.Load())
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	sum.allocations, sum.cpu = float64(m.Mallocs), processCPU()
	return sum
}

// measure returns the cost of f, divided by units.
func (c *simCluster) measure(units int, f func()) cost {
	before := c.total()
	f()
	after, n := c.total(), float64(units)
	return cost{(after.bytes - before.bytes) / n, (after.gossipBytes - before.gossipBytes) / n,
		(after.allocations - before.allocations) / n, (after.cpu - before.cpu) / time.Duration(units)}
}

// meanExchange returns the mean bytes of a full exchange of gossip state. Each node starts one every 30 s.
func (c *simCluster) meanExchange() float64 {
	var bytes, exchanges int64
	for _, n := range c.nodes {
		bytes, exchanges = bytes+n.host.dialed[transport.ForGossip].Load(), exchanges+n.host.exchanges.Load()
	}
	return float64(bytes) / float64(exchanges)
}

// liveMemory returns the bytes that the heap and the stacks of the process use after a collection.
func liveMemory() float64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc + m.StackInuse)
}
