package streamproto_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
	"github.com/leveretmq/leveret/protocol/streamproto/wire"
	"github.com/leveretmq/leveret/server"
)

func startCluster(t *testing.T) (nodes []*server.Server, dirs []string) {
	options := nodetest.Cluster(t, 3, server.Options{Logger: quiet,
		Stream: server.Stream{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}}}})
	for _, o := range options {
		dirs = append(dirs, o.DataDir)
	}
	return nodetest.StartAll(t, options...), dirs
}

// createReplicated creates the stream "s" with three replicas, and returns the index of its leader.
func createReplicated(t *testing.T, nodes []*server.Server) int {
	admin := dial(t, nodes[0].StreamAddr()).login("guest")
	var p placement
	testkit.Eventually(t, "all nodes have joined, so that a new stream is replicated", func() bool {
		admin.call(admin.request(wire.Delete).Text("s"))
		admin.create("s").is(wire.OK)
		testkit.Eventually(t, "the stream has a leader", func() bool { p = admin.metadata("s")["s"]; return p.leader.Port != 0 })
		return len(p.replicas) >= 2
	})
	testkit.Eventually(t, "Metadata names three nodes", func() bool {
		p = admin.metadata("s")["s"]
		return len(p.replicas) == 2 && p.replicas[0] != p.replicas[1] && !slices.Contains(p.replicas, p.leader)
	})
	return slices.IndexFunc(nodes, func(s *server.Server) bool {
		return s.StreamAddr() == fmt.Sprintf("%s:%d", p.leader.Host, p.leader.Port)
	})
}

// TestFailover stops the leader of a stream whose clients are connected to another node.
func TestFailover(t *testing.T) {
	t.Parallel()
	nodes, _ := startCluster(t)
	leader := createReplicated(t, nodes)
	connect := func() *client { return dial(t, nodes[(leader+1)%3].StreamAddr()).login("guest") }
	publisher, consumer, member := connect(), connect(), connect()
	publisher.declare(0, "app", "s").is(wire.OK)
	publisher.publish(0, 1, "before")
	consumer.subscribe(0, "s", first, 10).is(wire.OK)
	consumer.expectMessages(0, "before")
	consumer.send(storeOffset("app", "s", 1))
	testkit.Equal(t, "offset", consumer.query(wire.QueryOffset, "app", "s").is(wire.OK).Uint64(), 1)
	member.subscribe(0, "s", first, 10, inGroup...).is(wire.OK)
	member.expectUpdate(0, true)

	testkit.Check(t, nodes[leader].Shutdown(t.Context()))
	consumer.send(storeOffset("app", "s", 2))
	publisher.expectMetadataUpdate("s")
	member.expectMetadataUpdate("s")
	publisher.send(publishFrame(0, 3, "would hide a retry"))
	publisher.expectPublishError(wire.PublisherDoesNotExist, 3)
	testkit.Eventually(t, "the stream has a new leader", func() bool { return publisher.declare(0, "app", "s").code == wire.OK })
	publisher.publish(0, 1, "before", "after")
	consumer.expectMessages(1, "after")
	testkit.Equal(t, "offset", consumer.query(wire.QueryOffset, "app", "s").is(wire.OK).Uint64(), 2)
	consumer.expectNothing()
	member.subscribe(0, "s", first, 10, inGroup...).is(wire.OK)
	member.expectUpdate(0, true)
}
