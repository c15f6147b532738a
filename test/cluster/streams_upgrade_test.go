package cluster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestReleasedStreamGetsReplicas upgrades a release whose streams have one replica, while clients use one. The stream
// then gets replicas under load, and must survive the loss of its first node with unchanged offsets.
func TestReleasedStreamGetsReplicas(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := startRelease(t, harness.Release2, streamConfig)
	o := largeMessages
	o.BodyBytes = 8 << 10
	c := &streamCluster{streams.NewLoad(t, o), t, nodes}
	const home = 1
	if err := o.Declare(nodes[home].open().Channel); err != nil {
		t.Fatal(err)
	}
	amqpOnly := streamNodes(nodes...)
	for i := range amqpOnly {
		amqpOnly[i].Address = ""
	}
	c.Start(amqpOnly...)
	eventually(t, "the release has written segment files", func() bool { return len(nodes[home].segmentFiles()) > 1 })
	upgradeWithFullStop(nodes)
	c.AwaitProgress()
	c.Verify()

	c.Stop()
	c.Start(streamNodes(nodes...)...)
	c.AwaitProgress()
	for i, name := range allNames(nodes) {
		eventuallySucceeds(t, func() error { // the cluster may add replicas by itself at the same time
			output, err := nodes[i].tool("streams", "add_replica "+o.Stream+" "+name)
			if err != nil && !slices.Contains(nodes[i].queueInfo(o.Stream).Members, name) {
				return fmt.Errorf("%w: %s", err, output)
			}
			return nil
		})
		c.AwaitProgress()
	}
	c.awaitInSync()
	loseDisks(nodes[home])
	c.AwaitProgress(home)
	c.Verify(home)
}
