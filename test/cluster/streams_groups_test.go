package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// consumerGroup is a single active consumer group on one partition, with a member on each node. The members
// share their position, as if they kept it in a database.
type consumerGroup struct {
	t         *testing.T
	partition string
	killed    *atomic.Int32 // the node that the test has killed, or -1

	mu     sync.Mutex   // guards the following
	active map[int]bool // by node
	next   uint64       // the offset after the last processed message
}

// runMember keeps the member on one node subscribed until ctx ends.
func (g *consumerGroup) runMember(ctx context.Context, node int, address string) {
	for pauseFor(ctx, 200*time.Millisecond) {
		c, err := streams.Dial(ctx, address)
		if err != nil {
			continue
		}
		// When ctx ends, the sockets close before their members notice, and the broker activates the next member.
		c.OnUpdate = func(_ byte, active bool) uint64 { return g.setActive(node, active && ctx.Err() == nil) }
		err = c.Subscribe(0, g.partition, 0, "single-active-consumer", "true", "name", "billing", "super-stream", "orders")
		for err == nil {
			var chunk streams.Chunk
			if chunk, err = c.Next(); err == nil && ctx.Err() == nil {
				g.process(node, chunk)
			}
		}
		g.setActive(node, false)
		c.Close()
	}
}

func (g *consumerGroup) setActive(node int, active bool) (offset uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if delete(g.active, node); active {
		// The leader can detect that a node is down before that node's client does.
		killed := int(g.killed.Load())
		for other := range g.active {
			if other != killed {
				g.t.Errorf("%s has active consumers on n%d and n%d", g.partition, other, node)
			}
		}
		g.active[node] = true
	}
	return g.next
}

func (g *consumerGroup) process(node int, chunk streams.Chunk) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.active[node] || chunk.Offset > g.next {
		g.t.Errorf("%s: the consumer on n%d got offset %d; the group is at %d, and active on %v",
			g.partition, node, chunk.Offset, g.next, g.active)
	}
	g.next = max(g.next, chunk.Offset+uint64(len(chunk.Bodies)))
}

// state returns the node of the active member or -1, and the group's position.
func (g *consumerGroup) state() (node int, next uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for node := range g.active {
		return node, g.next
	}
	return -1, g.next
}

// TestSingleActiveConsumersOfSuperStream kills each node in turn. A partition must never have two active
// consumers on running nodes, and its messages must be processed without gaps.
//
//tier:race
func TestSingleActiveConsumersOfSuperStream(t *testing.T) {
	testcluster.Run(t, testSingleActiveConsumersOfSuperStream)
}

func testSingleActiveConsumersOfSuperStream(t *testing.T) {
	nodes := startClusterWith(t, 3, streamConfig)
	nodes[0].put("stream/super-streams/%2F/orders", `{"partitions":3}`)
	awaitSameDefinitions(t, nodes)
	ctx, stop := context.WithCancel(t.Context())
	var members sync.WaitGroup
	defer members.Wait()
	defer stop()
	var groups []*consumerGroup
	var leaders []string
	var killed atomic.Int32
	killed.Store(-1)
	for p := range 3 {
		g := &consumerGroup{t: t, partition: fmt.Sprint("orders-", p), killed: &killed, active: map[int]bool{}}
		groups = append(groups, g)
		for i, n := range nodes { // each group gets its members in the same order
			members.Go(func() { g.runMember(ctx, i, n.streamAddress()) })
			eventually(t, "the consumer is subscribed", func() bool {
				return n.countStreamConsumers() == p*len(nodes)+i+1
			})
		}
		eventually(t, "the member at the partition's index is active", func() bool { i, _ := g.state(); return i == p })
		leaders = append(leaders, nodes[0].queueInfo(g.partition).Leader)
	}
	if slices.Sort(leaders); len(slices.Compact(leaders)) != len(nodes) {
		t.Errorf("the partitions have their leaders on %v, want one on each node", leaders)
	}
	const count = 10
	for i, n := range nodes {
		killed.Store(int32(i))
		n.Kill()
		for _, g := range groups {
			publishRange(nodes[(i+1)%len(nodes)], g.partition, 0, count)
			eventually(t, "a running member has processed "+g.partition, func() bool {
				active, next := g.state()
				return active >= 0 && active != i && next == uint64(count*(i+1))
			})
		}
		killed.Store(-1)
		n.Start()
		eventually(t, "all consumers are subscribed", func() bool { return n.countStreamConsumers() == len(groups)*len(nodes) })
	}
}

// countStreamConsumers returns the number of stream protocol consumers in the cluster.
func (n *node) countStreamConsumers() int {
	return strings.Count(string(n.get(":15672/api/stream/consumers")), `"subscription_id"`)
}
