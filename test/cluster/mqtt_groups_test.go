package cluster

import (
	"maps"
	"regexp"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const jobsFilter = "$share/workers/jobs"

// groupQueue returns the queue of the only shared subscription.
func (n *node) groupQueue() string {
	return string(regexp.MustCompile(`mqtt-share-[^"]+`).Find(n.get(":15672/api/queues?columns=name")))
}

// awaitGroupReplicas waits until groupQueue has two followers.
func (n *node) awaitGroupReplicas() {
	n.t.Helper()
	queue := n.groupQueue()
	eventually(n.t, "the group's queue is replicated", func() bool { return len(n.queueInfo(queue).InSync) == 2 })
}

// holdJobs makes c a member that has not acknowledged the jobs "1" and "2".
func (n *node) holdJobs(c *mqtttest.Client) {
	c.Subscribe(jobsFilter, 1)
	n.publishMQTT("jobs", "1", "2")
	c.Expect(mqtttest.Publish)
	c.Expect(mqtttest.Publish)
}

func TestMQTTGroupLosesItsOnlyMember(t *testing.T) {
	outages := maps.Clone(nodeOutages)
	outages["drain"] = func(n *node) func() {
		n.mustRun("upgrade", "drain")
		return func() { n.mustRun("upgrade", "revive") }
	}
	for name, outage := range outages {
		testcluster.RunCase(t, name, func(t *testing.T) {
			nodes := startClusterWith(t, 3, sessionConfig)
			awaitVoters(t, nodes)
			worker := nodes[2].cleanMQTT5()
			nodes[0].holdJobs(worker)
			nodes[0].awaitGroupReplicas()
			end := outage(nodes[2])
			nodes[0].publishMQTT("jobs", "3")
			nodes[0].awaitMQTTQueues("mqtt-share-")
			worker.Close()
			end()
			<-time.After(15 * time.Second) // the worker's backoff
			worker = nodes[1].cleanMQTT5()
			worker.Subscribe(jobsFilter, 1)
			expectPayloads(t, worker, "1", "2", "3")
		})
	}
}

func TestMQTTPersistentMemberFailsOver(t *testing.T) {
	testcluster.Run(t, testMQTTPersistentMemberFailsOver)
}

func testMQTTPersistentMemberFailsOver(t *testing.T) {
	nodes := startClusterWith(t, 3, sessionConfig)
	awaitVoters(t, nodes)
	nodes[0].holdJobs(nodes[2].connectMQTT5(persistentConnect("worker", 600)))
	nodes[0].awaitGroupReplicas()
	nodes[2].Kill()
	expectPayloads(t, nodes[1].resumeSession("worker", 600), "1", "2")
}

func TestMQTTGroupOfAStandaloneNode(t *testing.T) { testcluster.Run(t, testMQTTGroupOfAStandaloneNode) }

func testMQTTGroupOfAStandaloneNode(t *testing.T) {
	first := testcluster.Reserve(t, 3)
	n := prepareStandalone(t, first, 0)
	n.appendConfig(sessionConfig)
	n.Start()
	n.holdJobs(n.cleanMQTT5())
	n.Stop()

	n.Configure(clusterConfig(first, 0, 3, "secret") + sessionConfig)
	nodes := []*node{n, prepareNode(t, first, 1, 3, "secret", sessionConfig),
		prepareNode(t, first, 2, 3, "secret", sessionConfig)}
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	n.awaitGroupReplicas()
	worker := nodes[1].cleanMQTT5()
	worker.Subscribe(jobsFilter, 1)
	n.Kill()
	nodes[2].publishMQTT("jobs", "3")
	expectPayloads(t, worker, "1", "2", "3")
}
