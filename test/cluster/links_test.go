package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// linkStandby is how long a node that was down must be stable before it takes its hashed links back.
const linkStandby = 30 * time.Second

// linkCluster is a cluster in which one node owns a link of each kind, and leads their queues. All queues are
// replicated, and each link carries confirmed messages.
type linkCluster struct {
	t         *testing.T
	nodes     []*node
	owner     *node
	ownerName string
	other     *node // the clients' node
	peer      *node // a standalone node, which is the other broker
	hashed    []string
	following []string // the links that run on the leader of a queue
	flows     []*linkFlow
}

func startLinkCluster(t *testing.T) *linkCluster {
	c := &linkCluster{t: t, nodes: startClusterWith(t, 3, linkConfig),
		peer:      prepareStandalone(t, testcluster.Reserve(t, 1), 0),
		following: []string{"local", "pull", "push", "pull10", "push10", "fq"}}
	c.peer.appendConfig(linkConfig + "heartbeat = 10\n") // an AMQP 1.0 client cannot lower it
	c.peer.Start()
	awaitVoters(t, c.nodes)
	awaitLinkPlugins(t, c.nodes)
	remote := c.peer.URL()

	c.nodes[0].declareFanout("fx")
	c.nodes[0].federate("fx", "exchanges", object{"uri": remote, "queue-type": "quorum"})
	c.ownerName = c.nodes[0].awaitLinks("running", "fx")["fx"]
	i := slices.Index(allNames(c.nodes), c.ownerName)
	c.owner, c.other = c.nodes[i], c.nodes[(i+1)%3]
	c.owner.declareFanout("fx", "fx.out")
	c.owner.declareFanout("events")
	c.owner.declareFanout("copies", "copies.out")
	c.hashed = []string{"fx", c.setHashedShovel("copy", object{"src-uri": "amqp://", "src-exchange": "events",
		"dest-uri": "amqp://", "dest-exchange": "copies"})}

	for n, queues := range map[*node][]string{
		c.owner: {"plain", "local.in", "local.out", "pull.out", "push.in", "pull10.out", "push10.in", "fq"},
		c.peer:  {"pull.in", "push.out", "pull10.in", "push10.out", "fq"},
	} {
		for _, queue := range queues {
			n.declareFilled(queue, quorumArguments(3), 0)
		}
	}
	for name, uris := range map[string][2]string{
		"local": {"amqp://", "amqp://"}, "pull": {remote, "amqp://"}, "push": {"amqp://", remote},
	} {
		c.owner.setLink("shovel", name,
			object{"src-uri": uris[0], "src-queue": name + ".in", "dest-uri": uris[1], "dest-queue": name + ".out"})
	}
	c.owner.setLink("shovel", "pull10", object{"src-protocol": "amqp10", "src-uri": remote,
		"src-address": "/queues/pull10.in", "dest-uri": "amqp://", "dest-queue": "pull10.out"})
	c.owner.setLink("shovel", "push10", object{"src-uri": "amqp://", "src-queue": "push10.in",
		"dest-protocol": "amqp10", "dest-uri": remote, "dest-address": "/queues/push10.out"})
	c.owner.federate("fq", "queues", object{"uri": remote})
	c.awaitOwner(true, c.all()...)
	c.peer.awaitResponse(":15672/api/exchanges/%2f/fx/bindings/source", "federation: fx")
	awaitSameDefinitions(t, c.nodes)

	here := func(queue string) flowEnd { return flowEnd{node: c.other, queue: queue} }
	there := func(queue string) flowEnd { return flowEnd{node: c.peer, queue: queue} }
	c.flows = []*linkFlow{
		startLinkFlow(t, "a queue without a link", here("plain"), here("plain")),
		startLinkFlow(t, "local shovel", here("local.in"), here("local.out")),
		startLinkFlow(t, "shovel from the peer", there("pull.in"), here("pull.out")),
		startLinkFlow(t, "shovel to the peer", here("push.in"), there("push.out")),
		startLinkFlow(t, "shovel from AMQP 1.0", there("pull10.in"), here("pull10.out")),
		startLinkFlow(t, "shovel to AMQP 1.0", here("push10.in"), there("push10.out")),
		startLinkFlow(t, "shovel from an exchange", flowEnd{node: c.other, exchange: "events"}, here("copies.out")),
		startLinkFlow(t, "federated exchange", flowEnd{node: c.peer, exchange: "fx"}, here("fx.out")),
		startLinkFlow(t, "federated queue", there("fq"), here("fq")),
	}
	c.awaitAll()
	return c
}

func (c *linkCluster) all() []string { return slices.Concat(c.hashed, c.following) }

// setHashedShovel sets a shovel under a name that is hashed to the owner, and returns that name.
func (c *linkCluster) setHashedShovel(prefix string, value object) string {
	for i := 0; ; i++ {
		name := fmt.Sprint(prefix, i)
		c.owner.setLink("shovel", name, value)
		if c.owner.awaitLinks("running", name)[name] == c.ownerName {
			return name
		}
		c.owner.deleteShovel(name)
	}
}

// awaitOwner waits until one node runs each named link, and that node is, or is not, the first owner.
func (c *linkCluster) awaitOwner(isFirst bool, names ...string) {
	c.t.Helper()
	eventuallySucceeds(c.t, func() error {
		owners, err := c.other.linkOwners("running", names...)
		for name, node := range owners {
			if (node == c.ownerName) != isFirst {
				return fmt.Errorf("%s runs link %s", node, name)
			}
		}
		return err
	})
}

// awaitAll waits until all confirmed messages have arrived.
func (c *linkCluster) awaitAll() {
	c.t.Helper()
	now := time.Now()
	for _, f := range c.flows {
		f.awaitAll(now)
	}
}

// logResumption waits until all links move messages again, and logs how long each took.
func (c *linkCluster) logResumption(event string, since time.Time) {
	c.t.Helper()
	report := "time from " + event + " until the next message arrived:"
	for _, f := range c.flows {
		report += fmt.Sprintf("\n%-24s %.2f s", f.name, f.awaitFlow(since).Seconds())
	}
	c.t.Log(report)
}

// awaitSingleOwners waits until all nodes report one owner for each link, and each source has one consumer.
func (c *linkCluster) awaitSingleOwners() {
	c.t.Helper()
	for _, n := range c.nodes {
		n.awaitLinks("running", c.all()...)
	}
	for n, queue := range map[*node]string{c.other: "local.in", c.peer: "pull.in"} {
		ch := n.open()
		eventually(c.t, queue+" has one consumer", func() bool {
			q, err := ch.QueueDeclarePassive(queue, true, false, false, false, nil)
			return err == nil && q.Consumers == 1
		})
		ch.Close()
	}
}

func (c *linkCluster) expectNoDuplicates(event string, since time.Time) {
	c.t.Helper()
	for _, f := range c.flows {
		if count := f.duplicates(since); count > 0 {
			c.t.Errorf("%s: %d messages arrived twice after %s", f.name, count, event)
		}
	}
}

// TestLinksFailOver kills, freezes and partitions the node that runs all links. The other nodes must take the links
// over and lose nothing. The node must not bring back a link that was deleted meanwhile, and must wait before it takes
// its hashed links back.
func TestLinksFailOver(t *testing.T) {
	for name, fault := range map[string]struct{ begin, end func(*node) }{
		"kill":      {(*node).Kill, (*node).Start},
		"freeze":    {(*node).Freeze, (*node).Thaw},
		"partition": {(*node).Partition, (*node).Heal},
	} {
		testcluster.RunCase(t, name, func(t *testing.T) {
			c := startLinkCluster(t)
			// Both its ends are on the peer, so the owner could run this shovel without the other nodes.
			deleted := c.setHashedShovel("deleted", object{"src-uri": c.peer.URL(), "src-queue": "deleted.in",
				"dest-uri": c.peer.URL(), "dest-queue": "deleted.out"})
			countStarts := func() int { return c.owner.countLogLines("link starting", "shovel="+deleted) }
			starts := countStarts()

			fault.begin(c.owner)
			c.logResumption("the "+name, time.Now())
			c.awaitOwner(false, c.all()...)
			// A frozen node keeps its deliveries until the peer misses its heartbeats.
			if name != "freeze" || !testing.Short() {
				c.awaitAll()
			}
			c.other.deleteShovel(deleted)

			returned := time.Now()
			fault.end(c.owner)
			awaitSameDefinitions(t, c.nodes)
			c.awaitSingleOwners()
			c.awaitAll()
			settled := time.Now()
			for link, node := range c.owner.awaitLinks("running", c.hashed...) {
				if waited := time.Since(returned); node == c.ownerName && waited < linkStandby {
					t.Errorf("the node has taken link %s back after %v", link, waited)
				}
			}
			c.expectDeleted(deleted)
			if countStarts() > starts {
				t.Errorf("the node has started shovel %s again", deleted)
			}
			if !testing.Short() {
				c.awaitOwner(true, c.hashed...)
				c.awaitAll()
				c.expectNoDuplicates("the node took its links back", settled)
			}
		})
	}
}

// expectDeleted requires that no node lists or runs a shovel from the peer's queue deleted.in.
func (c *linkCluster) expectDeleted(shovel string) {
	c.t.Helper()
	for i, n := range c.nodes {
		if all, err := n.links(); err != nil || all[shovel] != nil {
			c.t.Errorf("n%d lists the deleted shovel as %+v (error: %v)", i, all[shovel], err)
		}
	}
	ch := c.peer.open()
	eventually(c.t, "the deleted shovel has no consumer", func() bool { return ch.Declare("deleted.in", true, nil).Consumers == 0 })
	ch.Publish("deleted.in", amqp.Persistent, "stays")
	c.awaitAll()
	if ready, _ := ch.Ready("deleted.in"); ready != 1 {
		c.t.Error("the deleted shovel has taken a message")
	}
}

// countLogLines counts the lines of the node's log that contain all parts.
func (n *node) countLogLines(parts ...string) (count int) {
	for line := range strings.Lines(n.Output()) {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			count++
		}
	}
	return count
}

// TestLinksMoveWithoutDuplicates moves the links in each planned way. Every message must arrive exactly once.
func TestLinksMoveWithoutDuplicates(t *testing.T) { testcluster.Run(t, testLinksMoveWithoutDuplicates) }

func testLinksMoveWithoutDuplicates(t *testing.T) {
	c := startLinkCluster(t)
	for _, step := range []struct {
		name string
		move func()
	}{
		{"a drain", func() {
			c.owner.mustRun("upgrade", "drain")
			c.awaitOwner(false, c.all()...)
		}},
		{"a revive", func() {
			c.owner.mustRun("upgrade", "revive")
			c.awaitOwner(true, c.hashed...)
		}},
		{"a leader transfer", func() {
			eventually(t, "a link has followed its queue to the revived node", func() bool {
				c.other.mustRun("queues", "rebalance quorum --queue-pattern ^(local.in|pull.out|push.in|fq)$")
				owners := c.other.awaitLinks("running", c.following...)
				return slices.ContainsFunc(c.following, func(link string) bool { return owners[link] == c.ownerName })
			})
		}},
		{"a shutdown", func() {
			c.owner.Stop()
			c.awaitOwner(false, c.all()...)
			c.owner.Start()
		}},
	} {
		step.move()
		c.awaitSingleOwners()
		c.awaitAll()
		if c.expectNoDuplicates(step.name, time.Time{}); t.Failed() {
			return
		}
	}
}

func TestScheduledMessagesMoveAcrossFailover(t *testing.T) {
	testcluster.Run(t, testScheduledMessagesMoveAcrossFailover)
}

func testScheduledMessagesMoveAcrossFailover(t *testing.T) {
	nodes := startClusterWith(t, 3, linkConfig)
	awaitVoters(t, nodes)
	awaitLinkPlugins(t, nodes)
	arguments := amqp.Table{"x-queue-type": "quorum", "x-schedule-header": "eta"}
	nodes[0].declareFilled("from", arguments, 0)
	ch := nodes[1].open()
	for range 5 {
		ch.Send("", "from", amqp.Publishing{Headers: amqp.Table{"eta": time.Now().Add(time.Hour)}})
	}
	ch.Declare("to", true, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	nodes[1].setLink("shovel", "s", object{"src-uri": "amqp://", "src-queue": "from", "src-messages": "delayed",
		"dest-uri": "amqp://", "dest-queue": "to", "dest-queue-args": arguments, "dest-schedule-header": "eta",
		"dest-keep-route": true})
	nodes[1].awaitLinks("blocked", "s")

	nodes[0].Kill()
	nodes[1].awaitResponse(":15672/api/queues/%2f/from", `"messages_scheduled":5`)
	nodes[0].Start()
	if _, err := ch.QueueDelete("to", false, false, false); err != nil {
		t.Fatal(err)
	}
	nodes[1].awaitResponse(":15672/api/queues/%2f/from", `"messages_stored":0`)
	nodes[1].awaitResponse(":15672/api/queues/%2f/to", `"messages_scheduled":5`)
}
