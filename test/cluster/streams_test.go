package cluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/streams"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// smallMessages and largeMessages are the loads of the stream tests. The second fills segment files quickly:
// a replica writes them in steps of 4 MiB.
var (
	smallMessages = streams.Options{Stream: "events", BodyBytes: 200, SegmentBytes: 64 << 10, Rate: 1000}
	largeMessages = streams.Options{Stream: "events", BodyBytes: 32 << 10, SegmentBytes: 1 << 20, Rate: 400}
)

// streamCluster is a cluster with one stream under load. Nodes are identified by their indexes.
type streamCluster struct {
	*streams.Load
	t     *testing.T
	nodes []*node
}

// startStreamCluster starts a cluster, declares a stream, and waits until all its clients make progress.
func startStreamCluster(t *testing.T, count int, o streams.Options) *streamCluster {
	t.Helper()
	c := &streamCluster{streams.NewLoad(t, o), t, startClusterWith(t, count, streamConfig)}
	if err := o.Declare(c.nodes[0].open().Channel); err != nil {
		t.Fatal(err)
	}
	c.Start(streamNodes(c.nodes...)...)
	c.AwaitProgress()
	if members := c.nodes[0].queueInfo(c.Stream).Members; len(members) != 3 {
		t.Fatalf("the stream has the replicas %v, want 3", members)
	}
	if count == 3 {
		c.awaitInSync()
	}
	return c
}

// leader waits until a running node reports that it leads the stream.
func (c *streamCluster) leader() (leader int) {
	c.t.Helper()
	eventually(c.t, c.Stream+" has a leader", func() bool {
		leader = slices.IndexFunc(c.nodes, func(n *node) bool {
			return n.Alive() && n.queueInfo(c.Stream).Leader == n.name(slices.Index(c.nodes, n))
		})
		return leader >= 0
	})
	return leader
}

// awaitInSync waits until the stream has a running, voting replica on each node.
func (c *streamCluster) awaitInSync() {
	c.t.Helper()
	var names []string
	for i, n := range c.nodes {
		names = append(names, n.name(i))
	}
	for _, n := range c.nodes {
		eventually(c.t, "all replicas are in sync", func() bool { return n.checkStreamReplicas(c.Stream, names) == nil })
	}
}

// readAlone requires that the replica on one node of three has every retained message. It kills a second
// node, so that each confirm needs that replica, and then reads from it while it is the only one that runs.
func (c *streamCluster) readAlone(survivor int) {
	c.t.Helper()
	second, third := (survivor+1)%3, (survivor+2)%3
	c.nodes[second].Kill()
	c.AwaitProgress(second)
	c.Verify(second)
	end := c.End()
	c.AwaitProgress(second) // the survivor has now applied everything before end
	c.Stop()
	c.nodes[third].Kill()
	c.Read(streamNodes(c.nodes...)[survivor], 0, end)
}

// segmentFiles returns the node's stream segment files, oldest first.
func (n *node) segmentFiles() []string {
	n.t.Helper()
	files, err := filepath.Glob(filepath.Join(n.Dir(), "stream", "*.seg"))
	if err != nil {
		n.t.Fatal(err)
	}
	return files
}

func (c *streamCluster) awaitSegmentFiles(count int) {
	c.t.Helper()
	for _, n := range c.nodes {
		eventually(c.t, "each replica has segment files", func() bool { return len(n.segmentFiles()) >= count })
	}
}

// TestStreamSurvivesLeaderKills kills the leader 20 times. The named publisher's messages must each be stored
// once, and both protocols must read the same body at each offset.
//
//tier:full
//tier:race
func TestStreamSurvivesLeaderKills(t *testing.T) { testcluster.Run(t, testStreamSurvivesLeaderKills) }

func testStreamSurvivesLeaderKills(t *testing.T) {
	c := startStreamCluster(t, 3, smallMessages)
	for range testkit.Size(20, 6, 2) {
		leader := c.leader()
		c.nodes[leader].Kill()
		c.AwaitProgress(leader)
		c.nodes[leader].Start()
		c.AwaitProgress()
	}
	c.Verify()
	c.Read(streams.Node{Name: "n0", URL: c.nodes[0].URL()}, 0, c.End())
	t.Log(c.Summary())
}

// TestNodeWithoutReplicaServesStream also checks that the readers on the other nodes keep their subscriptions
// through a failover.
func TestNodeWithoutReplicaServesStream(t *testing.T) {
	testcluster.Run(t, testNodeWithoutReplicaServesStream)
}

func testNodeWithoutReplicaServesStream(t *testing.T) {
	c := startStreamCluster(t, 4, smallMessages)
	leader := c.leader()
	c.nodes[leader].Kill()
	c.AwaitProgress(leader)
	c.Verify(leader)
	for i := range c.nodes {
		if count := c.Resubscriptions(i); i != leader && count > 0 {
			t.Errorf("the readers on n%d had to subscribe again %d times", i, count)
		}
	}
}

func TestStreamFollowerServesReadsWithoutLeader(t *testing.T) {
	testcluster.Run(t, testStreamFollowerServesReadsWithoutLeader)
}

func testStreamFollowerServesReadsWithoutLeader(t *testing.T) {
	c := startStreamCluster(t, 3, largeMessages)
	c.awaitSegmentFiles(2)
	c.readAlone((c.leader() + 1) % 3)
}

// TestFrozenStreamLeader checks that a leader that resumes after a failover confirms and delivers nothing that
// the new leader lacks.
//
//tier:e2e
func TestFrozenStreamLeader(t *testing.T) { testcluster.Run(t, testFrozenStreamLeader) }

func testFrozenStreamLeader(t *testing.T) {
	c := startStreamCluster(t, 3, smallMessages)
	leader := c.leader()
	c.nodes[leader].Freeze()
	c.AwaitMessages(500)
	c.AwaitProgress(leader)
	c.nodes[leader].Thaw()
	c.AwaitProgress()
	c.Verify()
}

// TestStreamFollowerCatchesUp writes 20 MiB while a follower is down, which is more than the leader keeps of
// its Raft log. With retention, the leader also no longer has the follower's next offset.
func TestStreamFollowerCatchesUp(t *testing.T) {
	for name, maxBytes := range map[string]int{"from segments": 0, "beyond retention": 8 << 20} {
		testcluster.RunCase(t, name, func(t *testing.T) {
			o := largeMessages
			o.MaxBytes = maxBytes
			c := startStreamCluster(t, 3, o)
			c.awaitSegmentFiles(1)
			follower := (c.leader() + 1) % 3
			c.nodes[follower].Kill()
			oldest := c.nodes[follower].segmentFiles()[0]
			c.AwaitMessages(20 << 20 / o.BodyBytes)
			c.nodes[follower].Start()
			c.AwaitProgress()
			c.readAlone(follower)
			if kept := slices.Contains(c.nodes[follower].segmentFiles(), oldest); kept != (maxBytes == 0) {
				t.Errorf("the follower has kept its oldest segment file: %v", kept)
			}
		})
	}
}

// TestStreamSegmentIsRestoredFromReplica damages one segment file. Readers must skip nothing, and the replica
// must get the messages back.
func TestStreamSegmentIsRestoredFromReplica(t *testing.T) {
	remove := func(n *node, file string) {
		if err := os.Remove(file); err != nil {
			n.t.Fatal(err)
		}
	}
	for name, test := range map[string]struct {
		afterLeader int // 0 damages the leader
		damage      func(n *node, file string)
	}{
		"corrupt on the leader": {0, func(n *node, file string) { n.writeAt(file, 100_000, []byte("corrupt")) }},
		"deleted on a follower": {1, remove},
		"deleted while the node is down": {1, func(n *node, file string) {
			n.Stop()
			remove(n, file)
			n.Start()
		}},
	} {
		testcluster.RunCase(t, name, func(t *testing.T) {
			c := startStreamCluster(t, 3, largeMessages)
			c.awaitSegmentFiles(3)
			c.Verify()
			c.Stop()
			victim := (c.leader() + test.afterLeader) % 3
			n := c.nodes[victim]
			file := n.segmentFiles()[1]
			test.damage(n, file)
			c.Read(streamNodes(c.nodes...)[victim], 0, c.End())
			n.awaitLogLine("stream replica has corrupt or missing messages")
			c.Read(streams.Node{Name: n.name(victim), URL: n.URL()}, 0, c.End())
			eventually(t, "the segment file is restored", func() bool {
				content, err := os.ReadFile(file)
				return err == nil && !bytes.Contains(content, []byte("corrupt"))
			})
			c.awaitInSync()
			c.Start(streamNodes(c.nodes...)...)
			c.readAlone(victim)
		})
	}
}

func TestDeletedStreamLeavesNoFiles(t *testing.T) { testcluster.Run(t, testDeletedStreamLeavesNoFiles) }

func testDeletedStreamLeavesNoFiles(t *testing.T) {
	c := startStreamCluster(t, 3, largeMessages)
	c.awaitSegmentFiles(2)
	c.Stop()
	awaitVoters(t, c.nodes)
	leader := c.leader()
	down := c.nodes[(leader+1)%3]
	down.Kill()
	if _, err := c.nodes[(leader+2)%3].open().QueueDelete(c.Stream, false, false, false); err != nil {
		t.Fatal(err)
	}
	down.Start()
	for i, n := range c.nodes {
		eventually(t, fmt.Sprintf("n%d has no segment files", i), func() bool { return len(n.segmentFiles()) == 0 })
		if strings.Contains(n.Output(), "corrupt") {
			t.Errorf("n%d took the deletion for a corruption", i)
		}
	}
}

// TestStreamBackups restores one node and then all nodes from backups that were taken under load.
func TestStreamBackups(t *testing.T) { testcluster.Run(t, testStreamBackups) }

func testStreamBackups(t *testing.T) {
	nodes := prepareCluster(t, 3, streamConfig)
	f := newFaultRun(t, nodes)
	f.probes, f.rate = nil, testkit.Size(1000, 30, 30)
	launchCluster(t, nodes)
	f.begin(nil)
	f.beginStreams(f.chosenStreams())
	f.step(fault{name: "restore", do: (*faultRun).restoreOne})
	f.step(fault{name: "restore-all", do: (*faultRun).restoreAll})
}

// TestFailoverKeepsNewestOffset checks that a failover does not bring back an offset that has been replaced.
func TestFailoverKeepsNewestOffset(t *testing.T) { testcluster.Run(t, testFailoverKeepsNewestOffset) }

func testFailoverKeepsNewestOffset(t *testing.T) {
	nodes := startClusterWith(t, 3, streamConfig)
	awaitVoters(t, nodes)
	nodes[0].open().Declare("events", true, streamWithReplicas(3))
	nodes[0].awaitStreamReplicas("events", 0, allNames(nodes)...)
	expect := func(c *streams.Conn, want uint64) {
		t.Helper()
		if got, err := c.Offset("events", "billing"); got != want || err != nil {
			t.Fatalf("got the offset %d (%v), want %d", got, err, want)
		}
	}
	store := func(n *node, offset uint64) *streams.Conn {
		c, err := streams.Dial(t.Context(), n.streamAddress())
		if err == nil {
			err = c.StoreOffset("events", "billing", offset)
		}
		if err != nil {
			t.Fatal(err)
		}
		expect(c, offset)
		return c
	}
	earlier := store(nodes[1], 5)
	if err := earlier.StoreOffset("events", "billing", 6); err != nil { // its node has yet to ask for the commit
		t.Fatal(err)
	}
	time.Sleep(50 * time.Millisecond)
	store(nodes[0], 9)
	nodes[0].Kill()
	expect(earlier, 9)
}

// A stream has no leader for longer than a command waits for one. Meanwhile, one of two connections closes.
func TestOffsetsWaitForALeader(t *testing.T) { testcluster.Run(t, testOffsetsWaitForALeader) }

func testOffsetsWaitForALeader(t *testing.T) {
	nodes := startClusterWith(t, 3, streamConfig)
	awaitVoters(t, nodes)
	nodes[0].open().Declare("events", true, streamWithReplicas(3))
	nodes[0].awaitStreamReplicas("events", 0, allNames(nodes)...)
	conns := map[string]*streams.Conn{}
	nodes[1].Partition()
	for _, name := range []string{"closed", "open"} {
		c, err := streams.Dial(t.Context(), nodes[1].streamAddress())
		if err != nil || c.StoreOffset("events", name, 7) != nil {
			t.Fatal("no offset sent:", err)
		}
		conns[name] = c
	}
	time.Sleep(100 * time.Millisecond)
	conns["closed"].Close()
	time.Sleep(15 * time.Second)
	nodes[1].Heal()
	time.Sleep(5 * time.Second)
	for name := range conns {
		if got, err := conns["open"].Offset("events", name); got != 7 {
			t.Errorf("the %s connection has stored the offset %d (%v), want 7", name, got, err)
		}
	}
}
