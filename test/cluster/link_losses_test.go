package cluster

import (
	"slices"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestCrashesOfABlockedLinkDropNothing kills the node that runs two blocked shovels and leads their sources.
func TestCrashesOfABlockedLinkDropNothing(t *testing.T) {
	testcluster.Run(t, testCrashesOfABlockedLinkDropNothing)
}

func testCrashesOfABlockedLinkDropNothing(t *testing.T) {
	nodes, names := startClusterWith(t, 3, linkConfig), []string{"limit0", "limit1"}
	awaitVoters(t, nodes)
	awaitLinkPlugins(t, nodes)
	nodes[0].declareFilled("full", amqp.Table{"x-queue-type": "quorum", "x-max-length-bytes": 0,
		"x-overflow": "reject-publish"}, 0)
	for limit, name := range names {
		nodes[0].declareFilled(name, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": limit}, 3)
		nodes[0].setLink("shovel", name,
			object{"src-uri": "amqp://", "src-queue": name, "dest-uri": "amqp://", "dest-queue": "full"})
	}
	for range 3 {
		owner := nodes[slices.Index(allNames(nodes), nodes[0].awaitLinks("blocked", names...)["limit1"])]
		owner.Kill()
		owner.Start()
	}
	for _, name := range names {
		nodes[0].deleteShovel(name)
		consumeRange(nodes[0], name, 3)
	}
}

// TestCancelledLinkCountsNoDelivery moves the leader of a source whose blocked shovel has already cancelled its
// consumer, because of src-delete-after.
func TestCancelledLinkCountsNoDelivery(t *testing.T) {
	testcluster.Run(t, testCancelledLinkCountsNoDelivery)
}

func testCancelledLinkCountsNoDelivery(t *testing.T) {
	nodes := startClusterWith(t, 3, linkConfig)
	awaitVoters(t, nodes)
	nodes[1].declareFilled("full", amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"}, 0)
	nodes[0].declareFilled("in", amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0}, 3)
	nodes[0].setLink("shovel", "s", object{"src-uri": "amqp://", "src-queue": "in", "src-delete-after": 3,
		"dest-uri": "amqp://", "dest-queue": "full"})
	nodes[0].awaitLinks("blocked", "s")
	if output, err := nodes[0].CLI("upgrade", "drain", "--data-dir", nodes[0].Dir()); err != nil {
		t.Fatal(err, output)
	}
	nodes[0].awaitLogLine("link stopped")
	nodes[1].deleteShovel("s")
	consumeRange(nodes[1], "in", 3)
}

// TestLinkBindingReturnsOnAnotherNode deletes a shovel's exchange through one node, and declares it through another.
func TestLinkBindingReturnsOnAnotherNode(t *testing.T) {
	testcluster.Run(t, testLinkBindingReturnsOnAnotherNode)
}

func testLinkBindingReturnsOnAnotherNode(t *testing.T) {
	nodes := startClusterWith(t, 2, linkConfig)
	nodes[0].declareFanout("events")
	nodes[0].setLink("shovel", "s",
		object{"src-uri": "amqp://", "src-exchange": "events", "dest-uri": "amqp://", "dest-queue": "out"})
	nodes[0].awaitLinks("running", "s")
	time.Sleep(5 * time.Second) // past the shovel's first check of its binding
	if err := nodes[0].open().ExchangeDelete("events", false, false); err != nil {
		t.Fatal(err)
	}
	nodes[1].declareFanout("events")
	ch := nodes[1].open()
	ch.Send("events", "", amqp.Publishing{})
	eventually(t, "the message is shovelled", func() bool { ready, _ := ch.Ready("out"); return ready == 1 })
}

// TestForcedNodeSuspendsLinksAndSchedules recovers a removed node, which has its cluster's definitions.
func TestForcedNodeSuspendsLinksAndSchedules(t *testing.T) {
	testcluster.Run(t, testForcedNodeSuspendsLinksAndSchedules)
}

func testForcedNodeSuspendsLinksAndSchedules(t *testing.T) {
	nodes, peer := startClusterWith(t, 3, linkConfig), prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	peer.Start()
	first, removed := nodes[0], nodes[2]
	first.declareFilled("out", quorumType, 0)
	first.declareFilled("runs", quorumType, 0)
	first.setLink("shovel", "s", object{"src-uri": peer.URL(), "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "out"})
	first.setSchedule("tick", `{"every":"1s","queue":"runs"}`)
	first.awaitLinks("running", "s")
	first.awaitRun("tick")
	awaitSameDefinitions(t, nodes)
	removed.killAndForget(first)
	removed.Launch()
	removed.awaitRemoved()
	forced := time.Now().UnixMilli()
	removed.runCtl("force_boot --alone")
	removed.runCtl("start_app")
	for range 2 {
		removed.awaitLinks("stopped", "s")
		publishRange(peer, "in", 0, 10)
		consumeRange(first, "out", 10)
		time.Sleep(5 * time.Second)
		if s := removed.awaitSchedule("tick", func(s scheduleStatus) bool { return s.State == "blocked" }); s.Last.Time > forced {
			t.Fatalf("the forced node has run the cluster's schedule: %+v", s)
		}
		removed.awaitResponse(":15672/api/leveret/attention", "links_suspended", "has suspended all schedules")
		removed.Stop()
		removed.Start()
	}
	removed.runCtl("resume_links")
	removed.awaitLinks("running", "s")
	removed.awaitRun("tick")
	removed.rejoin()
}

// TestRestoredNodeSuspendsRemoteLinks restores a node whose shovel would take the messages of another broker.
func TestRestoredNodeSuspendsRemoteLinks(t *testing.T) {
	testcluster.Run(t, testRestoredNodeSuspendsRemoteLinks)
}

func testRestoredNodeSuspendsRemoteLinks(t *testing.T) {
	nodes, peer := startClusterWith(t, 2, linkConfig), prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	peer.Start()
	n := nodes[0]
	for name, uri := range map[string]string{"remote": peer.URL(), "local": "amqp://"} {
		n.setLink("shovel", name, object{"src-uri": uri, "src-queue": "in", "dest-uri": "amqp://", "dest-queue": "out"})
	}
	n.awaitLinks("running", "remote", "local")
	for _, n := range nodes {
		n.backUp()
	}
	loseDisks(nodes...)
	publishRange(peer, "in", 0, 3)
	follow(t, "operate/backup-and-recovery.md", "Restore all nodes of a cluster", "", nodes...)
	n.Stop()
	n.Start()
	n.awaitLinks("running", "local")
	n.awaitLinks("stopped", "remote")
	n.awaitResponse(":15672/api/leveret/attention", "links_suspended", "resume_links")
	if ready, _ := peer.open().Ready("in"); ready != 3 {
		t.Fatalf("the restored cluster has left %d of 3 messages", ready)
	}
	nodes[1].runCtl("resume_links")
	consumeRange(n, "out", 3)
}
