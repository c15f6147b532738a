package server_test

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"text/tabwriter"
	"time"

	client "github.com/rabbitmq/amqp091-go"
)

var (
	scaleNodes  = flag.Int("scale-nodes", 6, "nodes in TestScale; at least 4")
	scaleQueues = flag.Int("scale-queues", 180, "quorum queues in TestScale; at least 30 for each node")
	scaleQuiet  = flag.Duration("scale-quiet", 11*time.Second, "virtual time in which TestScale lets queues become idle")
)

// TestScale measures three clusters: a small one, one with more nodes, and one that also has more
// queues. It checks how the counts grow between them, and only prints CPU time and memory.
//
//tier:slow
func TestScale(t *testing.T) {
	var small, wide, full costs
	fewQueues := *scaleQueues / 5
	synctest.Test(t, func(t *testing.T) {
		c := startSimCluster(t, 3)
		c.growTo(fewQueues)
		small = c.measureOperations()
	})
	synctest.Test(t, func(t *testing.T) {
		c := startSimCluster(t, *scaleNodes)
		c.growTo(fewQueues)
		wide = c.measureOperations()
		c.growTo(*scaleQueues)
		full = c.measureOperations()
		printCosts(t, small, wide, full)
		printLimits(t, wide, full)
		checkGrowth(t, small, wide, full)
		c.checkSpread()
		c.checkLoad()
		c.checkFailover()
	})
}

// growth is the fastest permitted growth of a cost.
type growth float64

const (
	constant growth = iota
	linear
	// linearPerNode applies to work between all pairs of nodes. The share of each node is linear.
	linearPerNode
)

// operation is something whose cost is measured.
type operation struct {
	name                  string
	withNodes, withQueues growth // of the cost for the whole cluster
	measure               func(*simCluster) cost
}

const idleSecond = "idle second"

var operations = []operation{
	{idleSecond, linearPerNode, linear, (*simCluster).measureIdle},
	{"declare", linear, constant, func(c *simCluster) cost { return c.measureChanges(declareQuorum) }},
	{"delete", linear, constant, func(c *simCluster) cost { return c.measureChanges(deleteQueue) }},
	{"policy for all queues", linear, linear, (*simCluster).measurePolicy},
	query("/api/overview"),
	query("/api/queues?page=1&page_size=10"),
	query("/api/nodes"),
	query("/metrics"),
	query("/metrics/per-object"),
}

func query(path string) operation {
	return operation{path, linear, linear, func(c *simCluster) cost {
		const requests = 3
		c.request("GET", path, "") // opens the connections between nodes
		return c.measure(requests, func() {
			for range requests {
				c.request("GET", path, "")
			}
		})
	}}
}

func (c *simCluster) measureIdle() cost {
	const seconds = 10 // two periods of the statistics sampler
	return c.measure(seconds, func() { time.Sleep(seconds * time.Second) })
}

func deleteQueue(ch *client.Channel, name string) error {
	_, err := ch.QueueDelete(name, false, false, false)
	return err
}

// measureChanges returns the cost of one change in a series, each to a queue of its own.
func (c *simCluster) measureChanges(change func(ch *client.Channel, queue string) error) (one cost) {
	changes := 4 * len(c.nodes)
	c.must(c.nodes[0].withChannel(func(ch *client.Channel) error {
		one = c.measure(changes, func() {
			for i := range changes {
				c.must(change(ch, fmt.Sprint("extra-", i)))
			}
		})
		return nil
	}))
	time.Sleep(time.Second)
	return one
}

func (c *simCluster) measurePolicy() cost {
	return c.measure(2, func() {
		c.request("PUT", "/api/policies/%2F/limit", `{"pattern": "", "definition": {"max-length": 1000}}`)
		c.request("DELETE", "/api/policies/%2F/limit", "")
	})
}

// costs holds the measurements of one cluster.
type costs struct {
	nodes, queues int
	memory        float64 // bytes, including the simulated disks
	exchange      float64 // see meanExchange
	of            map[string]cost
}

func (c *simCluster) measureOperations() costs {
	all := costs{len(c.nodes), c.queues, liveMemory(), c.meanExchange(), map[string]cost{}}
	for _, op := range operations {
		runtime.GC() // so that an operation does not pay for the garbage of the previous one
		all.of[op.name] = op.measure(c)
	}
	return all
}

// checkGrowth compares the counts of the three clusters.
func checkGrowth(t *testing.T, small, wide, full costs) {
	const margin = 1.5 // for batching, which depends on the scheduler
	check := func(what string, from, to, factor float64) {
		t.Helper()
		if to > from*factor*margin {
			t.Errorf("%s: grew from %.0f to %.0f, want a factor of at most %.1f", what, from, to, factor)
		}
	}
	nodes, peers := float64(wide.nodes)/float64(small.nodes), float64(wide.nodes-1)/float64(small.nodes-1)
	byNodes := map[growth]float64{linear: peers, linearPerNode: peers * nodes}
	byQueues := map[growth]float64{constant: 1, linear: float64(full.queues) / float64(wide.queues)}
	for _, op := range operations {
		s, w, f := small.of[op.name], wide.of[op.name], full.of[op.name]
		check(op.name+", bytes with more nodes", s.bytes, w.bytes, byNodes[op.withNodes])
		check(op.name+", allocations with more nodes", s.allocations, w.allocations, byNodes[op.withNodes])
		check(op.name+", bytes with more queues", w.bytes, f.bytes, byQueues[op.withQueues])
		check(op.name+", allocations with more queues", w.allocations, f.allocations, byQueues[op.withQueues])
	}
	s, w, f := small.of[idleSecond].gossipBytes, wide.of[idleSecond].gossipBytes, full.of[idleSecond].gossipBytes
	if s == 0 {
		t.Error("no gossip was counted")
	}
	check("gossip packets with more nodes", s, w, nodes)
	check("gossip packets with more queues", w, f, 1)
	check("a gossip exchange with more nodes", small.exchange, wide.exchange, nodes)
	check("a gossip exchange with more queues", wide.exchange, full.exchange, 1)
	t.Logf("bytes of a full gossip exchange: %.0f with %d nodes, %.0f with %d", small.exchange, small.nodes,
		full.exchange, full.nodes)
}

// checkEven fails if a node's count differs from the mean by more than the fraction tolerance.
func (c *simCluster) checkEven(what string, byNode map[string]int, tolerance float64) {
	c.t.Helper()
	var counts []int
	mean := 0.0
	for _, n := range c.nodes {
		counts, mean = append(counts, byNode[n.name]), mean+float64(byNode[n.name])/float64(len(c.nodes))
	}
	least, most := slices.Min(counts), slices.Max(counts)
	c.t.Logf("%s per node: %d to %d", what, least, most)
	if least == 0 || float64(least) < mean*(1-tolerance) || float64(most) > mean*(1+tolerance) {
		c.t.Errorf("%s per node: got %v, want all within %.0f%% of their mean", what, counts, 100*tolerance)
	}
}

func (c *simCluster) checkSpread() {
	leaders, replicas, _ := c.census()
	c.checkEven("leaders", leaders, 0.1)
	c.checkEven("replicas", replicas, 0.05)
}

// checkLoad publishes to all queues through all nodes, and compares the traffic of the nodes.
func (c *simCluster) checkLoad() {
	traffic := map[string]int{}
	for _, n := range c.nodes {
		traffic[n.name] = -int(n.host.traffic.Load())
	}
	one := c.measure(c.queues, func() {
		c.publishToAll(c.nodes)
		// A follower that the majority does not need gets its copy up to 50 ms after the confirm, and the
		// scheduler decides which follower that is. Only the traffic of all copies is even.
		time.Sleep(200 * time.Millisecond)
	})
	for _, n := range c.nodes {
		traffic[n.name] += int(n.host.traffic.Load())
	}
	c.t.Logf("a confirmed message of 128 bytes to an idle queue: %.0f bytes, %.0f allocations, %v of CPU",
		one.bytes, one.allocations, one.cpu)
	c.checkEven("inter-node bytes under load", traffic, 0.2)
	time.Sleep(*scaleQuiet)
}

// checkFailover kills the last node, and publishes to all queues through the others. The killed node
// keeps running without a network, so the CPU time includes its futile elections.
func (c *simCluster) checkFailover() {
	last := len(c.nodes) - 1
	start := time.Now()
	all := c.measure(1, func() {
		c.nodes[last].host.kill()
		c.publishToAll(c.nodes[:last])
	})
	c.t.Logf("from a kill until all queues have confirmed: %v of virtual time, %v of CPU, %.1f MB",
		time.Since(start), all.cpu.Round(time.Millisecond), all.bytes/1e6)
	leaders, _, messages := c.census()
	if messages != 2*c.queues {
		c.t.Errorf("the queues have %d messages after the failover, want %d", messages, 2*c.queues)
	}
	var counts []int
	for _, n := range c.nodes[:last] {
		counts = append(counts, leaders[n.name])
	}
	c.t.Logf("leaders per node after the failover: %v", counts)
	if share := c.queues / len(c.nodes); slices.Max(counts) > share+share*3/4 {
		c.t.Errorf("one node has taken over most of the %d leaders of the killed node", share)
	}
}

// printCosts prints the cost of each operation for the whole cluster.
func printCosts(t *testing.T, clusters ...costs) {
	w := tabwriter.NewWriter(t.Output(), 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "operation\tnodes\tqueues\tbytes\tgossip bytes\tallocations\tCPU of all nodes\t")
	for _, op := range operations {
		for _, c := range clusters {
			one := c.of[op.name]
			fmt.Fprintf(w, "%s\t%d\t%d\t%.0f\t%.0f\t%.0f\t%v\t\n", op.name, c.nodes, c.queues, one.bytes,
				one.gossipBytes, one.allocations, one.cpu.Round(time.Microsecond))
		}
	}
	_ = w.Flush() // the test's output does not fail
}

// printLimits extrapolates from two clusters with the same nodes to the number of queues at which a
// node exhausts each budget. The budgets are examples for a small server.
func printLimits(t *testing.T, few, many costs) {
	type limit struct {
		budget string
		queues float64
	}
	var limits []limit
	perNode := float64((many.queues - few.queues) * many.nodes)
	add := func(budget string, amount, increase float64) {
		if increase > 0 {
			limits = append(limits, limit{budget, amount / (increase / perNode)})
		}
	}
	addCPU := func(budget string, amount time.Duration, op string) {
		add(budget, float64(amount), float64(many.of[op].cpu-few.of[op].cpu))
	}
	t.Logf("memory per queue: %.0f bytes on each node, on average", (many.memory-few.memory)/perNode)
	add("4 GB of live memory", 4e9, many.memory-few.memory)
	addCPU("a tenth of a core while idle", time.Second/10, idleSecond)
	for _, op := range operations[1:] {
		if op.withQueues == linear {
			addCPU("1 s of CPU for "+op.name, time.Second, op.name)
		}
	}
	slices.SortFunc(limits, func(x, y limit) int { return int(x.queues - y.queues) })
	t.Logf("limits of each of %d nodes, in the order in which a growing cluster meets them:", many.nodes)
	for _, l := range limits {
		t.Logf("%12.0f queues: %s", l.queues, l.budget)
	}
}
