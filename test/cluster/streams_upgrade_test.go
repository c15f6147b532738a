package cluster

import (
	"testing"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestReleasedStreamGetsReplicas keeps using a stream of a released cluster during a rolling upgrade. The stream
// then gets replicas under load, and must survive the loss of its first node with unchanged offsets.
func TestReleasedStreamGetsReplicas(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 3, streamConfig)
	for _, n := range nodes {
		n.UseBinary(harness.Released(t, harness.Release2))
	}
	launchCluster(t, nodes)
	o := largeMessages
	o.BodyBytes = 8 << 10
	c := &streamCluster{streams.NewLoad(t, o), t, nodes}
	const home = 1 // its clients are on an old and on a new node, both before and after its own upgrade
	if err := o.Declare(nodes[home].open().Channel); err != nil {
		t.Fatal(err)
	}
	amqpOnly := streamNodes(nodes...)
	for i := range amqpOnly {
		amqpOnly[i].Address = ""
	}
	c.Start(amqpOnly...)
	eventually(t, "the release has written segment files", func() bool { return len(nodes[home].segmentFiles()) > 1 })
	awaitVoters(t, nodes)
	for _, n := range nodes {
		n.Stop()
		n.UseBinary("")
		n.Start()
		c.AwaitProgress()
		c.Verify()
	}

	c.Stop()
	c.Start(streamNodes(nodes...)...)
	c.AwaitProgress()
	if members := nodes[0].queueInfo(o.Stream).Members; len(members) != 1 || members[0] != nodes[home].name(home) {
		t.Fatalf("the upgrade has changed the stream's nodes to %v", members)
	}
	for _, i := range []int{0, 2} {
		nodes[i].mustRun("streams", "add_replica "+o.Stream+" "+nodes[i].name(i))
		c.AwaitProgress()
	}
	c.awaitInSync()
	loseDisks(nodes[home])
	c.AwaitProgress(home)
	c.Verify(home)
}
