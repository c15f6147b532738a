package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// singleCopies is the configuration for tests whose subject is a durable classic queue on one node.
const singleCopies = "classic_queue.replicas = 1\n"

// onlineReplicas returns the number of a queue's voters that the node reaches, or 0 if the queue is unreplicated.
func (n *node) onlineReplicas(queue string) int {
	n.t.Helper()
	return getJSON[struct {
		Online int `json:"replicas_online"`
	}](n, "/api/queues/%2f/"+queue).Online
}

func (n *node) awaitOnlineReplicas(want int, queues ...string) {
	n.t.Helper()
	for _, queue := range queues {
		testkit.Await(n.t, fmt.Sprint(queue, " has ", want, " replicas"), func() int {
			time.Sleep(200 * time.Millisecond)
			return n.onlineReplicas(queue)
		}, func(got int) bool { return got == want })
	}
}

// expectUnreplicated gives the cluster time to replicate queues, and requires that it has not.
func (n *node) expectUnreplicated(queues ...string) {
	n.t.Helper()
	time.Sleep(12 * time.Second)
	for _, queue := range queues {
		if got := n.onlineReplicas(queue); got != 0 {
			n.t.Errorf("%s has %d replicas, want none", queue, got)
		}
	}
}

// awaitAwaiting waits until the doctor names queues that await their replicas with the given texts. Without texts, it
// waits until the doctor names none.
func (n *node) awaitAwaiting(parts ...string) {
	n.t.Helper()
	testkit.Await(n.t, fmt.Sprint("the doctor reports ", parts), func() string {
		time.Sleep(time.Second)
		output, _ := n.runCommand("leveret doctor --data-dir " + n.Dir())
		return strings.Join(strings.Fields(output), " ")
	}, func(output string) bool {
		for _, part := range parts {
			if !strings.Contains(output, part) {
				return false
			}
		}
		return strings.Contains(output, "awaiting_replicas") == (len(parts) > 0)
	})
}

// startTwoOfThree starts a cluster of two nodes, and prepares a third with its own configuration.
func startTwoOfThree(t *testing.T, thirdConfig string) []*node {
	t.Helper()
	first := testcluster.Reserve(t, 3)
	nodes := []*node{prepareNode(t, first, 0, 2, "secret", fixedLeaders), prepareNode(t, first, 1, 2, "secret", fixedLeaders)}
	launchCluster(t, nodes)
	return append(nodes, prepareNode(t, first, 2, 3, "secret", fixedLeaders+thirdConfig))
}

func TestDurableQueueSurvivesLostDisk(t *testing.T) {
	for _, level := range []string{"3.10", "3.13", "4.3"} {
		testcluster.RunCase(t, level, func(t *testing.T) {
			nodes := startClusterWith(t, 3, "compatibility = "+level+"\n")
			priorities := amqp.Table{"x-max-priority": 5}
			ch := nodes[0].open()
			ch.Declare("work", true, priorities)
			ch.Send("", "work", amqp.Publishing{Body: []byte("urgent"), Priority: 3})
			ch.Publish("work", amqp.Transient, "transient")
			ch.Send("", "work", amqp.Publishing{Body: []byte("first"), Priority: 5})
			ch.Publish("work", amqp.Persistent, "persistent")
			loseDisks(nodes[0])

			ch = nodes[1].open()
			expectBodies(t, ch, "work", "first urgent transient persistent")
			ch.Declare("work", true, priorities)
			if q := getJSON[struct{ Type string }](nodes[1], "/api/queues/%2f/work"); q.Type != "classic" {
				t.Errorf("the queue has the type %q", q.Type)
			}
		})
	}
}

func TestMQTTSessionSurvivesLostDisk(t *testing.T) {
	testcluster.Run(t, testMQTTSessionSurvivesLostDisk)
}

func testMQTTSessionSurvivesLostDisk(t *testing.T) {
	nodes := startClusterWith(t, 3, sessionConfig)
	device := nodes[0].connectMQTT5(persistentConnect("meter", 600))
	device.Subscribe("commands", 1)
	device.Disconnect()
	nodes[1].publishMQTT("commands", "1", "2")
	loseDisks(nodes[0])
	nodes[1].publishMQTT("commands", "3")
	expectPayloads(t, nodes[2].resumeSession("meter", 600), "1", "2", "3")
}

// TestChosenNumberOfReplicas checks the queues that the default must leave alone, and the node setting.
func TestChosenNumberOfReplicas(t *testing.T) { testcluster.Run(t, testChosenNumberOfReplicas) }

func testChosenNumberOfReplicas(t *testing.T) {
	nodes := startClusterWith(t, 4, "classic_queue.replicas = 4\n")
	n := nodes[0]
	n.put("policies/%2f/one", `{"pattern":"^one","definition":{"ha-mode":"exactly","ha-params":1}}`)
	n.put("policies/%2f/three", `{"pattern":"^three","definition":{"ha-mode":"exactly","ha-params":3}}`)
	ch := n.open()
	for _, name := range []string{"default", "one", "three"} {
		ch.Declare(name, true, nil)
	}
	ch.Declare("transient", false, nil)
	for name, exclusive := range map[string]bool{"exclusive": true, "auto-delete": false} {
		if _, err := ch.QueueDeclare(name, true, !exclusive, exclusive, false, nil); err != nil {
			t.Fatal(err)
		}
	}
	n.expectUnreplicated("one", "transient", "exclusive", "auto-delete")
	n.awaitOnlineReplicas(4, "default")
	n.awaitOnlineReplicas(3, "three")

	n.deleteByAPI("policies/%2f/one", "")
	n.awaitOnlineReplicas(4, "one")
	n.put("policies/%2f/fewer", `{"pattern":"^default","definition":{"ha-mode":"exactly","ha-params":1}}`)
	n.awaitOnlineReplicas(0, "default")
}

// TestThirdNodeReplicatesQueues converts queues that are in use.
func TestThirdNodeReplicatesQueues(t *testing.T) { testcluster.Run(t, testThirdNodeReplicatesQueues) }

func testThirdNodeReplicatesQueues(t *testing.T) {
	nodes := startTwoOfThree(t, "")
	nodes[1].open().Declare("idle", true, nil)
	nodes[1].open().Publish("idle", amqp.Transient, "a", "b")
	nodes[0].declareFilled("moved", nil, 2)
	nodes[0].mustRun("queues", "move moved "+nodes[1].name(1))
	nodes[0].expectUnreplicated("idle", "moved") // two voters would tolerate no failure
	nodes[0].awaitAwaiting()

	nodes[2].Start()
	nodes[0].put("policies/%2f/one", `{"pattern":"^(busy|ordered)","definition":{"ha-mode":"exactly","ha-params":1}}`)
	traffic := startOrderedTraffic(t, nodes)
	traffic.awaitProgress()
	nodes[0].deleteByAPI("policies/%2f/one", "")
	nodes[0].awaitOnlineReplicas(3, "busy", "ordered", "idle", "moved")
	traffic.awaitProgress()
	traffic.finish(nodes[0])
	nodes[0].awaitAwaiting()

	loseDisks(nodes[1])
	expectBodies(t, nodes[2].open(), "idle", "a b")
	expectBodies(t, nodes[2].open(), "moved", "m0 m1")
}

// TestStandaloneQueuesGainReplicas requires that the new cluster is redundant as soon as its nodes have started.
func TestStandaloneQueuesGainReplicas(t *testing.T) {
	testcluster.Run(t, testStandaloneQueuesGainReplicas)
}

func testStandaloneQueuesGainReplicas(t *testing.T) {
	nodes := growStandalone(t, func(n *node) {
		n.declareFilled("work", nil, 2)
		n.declareFilled("events", amqp.Table{"x-queue-type": "stream"}, 5)
		n.declareFilled("chosen", streamWithReplicas(1), 1)
		n.Stop()
	})
	for queue, want := range map[string]int{"work": 3, "events": 3, "chosen": 0} {
		if got := nodes[0].onlineReplicas(queue); got != want {
			t.Errorf("%s has %d replicas after the startup, want %d", queue, got, want)
		}
	}
	loseDisks(nodes[0])
	expectBodies(t, nodes[1].open(), "work", "m0 m1")
	nodes[2].readFromFirstOffset("events").readTo(5)
}

func TestBacklogThatDoesNotFitKeepsOneCopy(t *testing.T) {
	testcluster.NeedVirtualTime(t, "it depends on the size of the simulated disk")
	testcluster.RunVirtual(t, 1, testBacklogThatDoesNotFitKeepsOneCopy)
}

func testBacklogThatDoesNotFitKeepsOneCopy(t *testing.T) {
	nodes := startTwoOfThree(t, fmt.Sprintln("disk_free_limit.absolute =", testcluster.DiskSize-12<<20))
	ch := nodes[0].open()
	ch.Declare("large", true, nil)
	for range 80 { // it would fit above the limit, but not into half of that space
		ch.Publish("large", amqp.Persistent, strings.Repeat("x", 100_000))
	}
	nodes[1].declareFilled("small", nil, 2)
	nodes[0].declareFilled("tiny", nil, 1)
	nodes[2].Start()
	nodes[0].awaitOnlineReplicas(3, "small", "tiny")
	nodes[0].expectUnreplicated("large")
	nodes[1].awaitAwaiting(`on node `+nodes[0].name(0)+`: 1, such as "large"`,
		"node "+nodes[2].name(2)+" would use more than half of the disk", "MiB of disk space")
	expectText(t, string(nodes[0].get(":15692/metrics")), "queues_awaiting_replicas 1\n")
	if _, err := nodes[0].Request("GET", ":15672/api/health/checks/alarms", ""); err != nil {
		t.Error(err)
	}

	ch.Prefetch(70)
	if err := client.Take(t, ch.Deliveries("large", false), 70)[69].Ack(true); err != nil {
		t.Fatal(err)
	}
	nodes[0].awaitOnlineReplicas(3, "large")
	nodes[1].awaitAwaiting()
}

// A script uses a queue as soon as it has declared it, as it could before queues had elections.
func TestHTTPAPIAwaitsFirstLeader(t *testing.T) { testcluster.Run(t, testHTTPAPIAwaitsFirstLeader) }

func testHTTPAPIAwaitsFirstLeader(t *testing.T) {
	nodes := startCluster(t, 3)
	for i, n := range nodes {
		name := fmt.Sprint("new", i)
		nodes[0].open().Declare(name, true, nil)
		if _, err := n.Request("POST", ":15672/api/queues/%2F/"+name+"/get",
			`{"count":1,"encoding":"auto","ackmode":"ack_requeue_true"}`); err != nil {
			t.Error(err)
		}
	}
}

func TestReplicationWaitsForHealthyNodes(t *testing.T) {
	testcluster.Run(t, testReplicationWaitsForHealthyNodes)
}

func testReplicationWaitsForHealthyNodes(t *testing.T) {
	nodes := startCluster(t, 3)
	n, third := nodes[0], nodes[2]
	n.put("policies/%2f/one", `{"pattern":"^work","definition":{"ha-mode":"exactly","ha-params":1}}`)
	n.declareFilled("work", nil, 1)
	third.mustRun("upgrade", "drain")
	n.deleteByAPI("policies/%2f/one", "")
	n.awaitAwaiting("node " + third.name(2) + " is in maintenance mode")

	used := getJSON[struct {
		Used int64 `json:"mem_used"`
	}](n, "/api/nodes/"+third.name(2)).Used
	third.mustRun("ctl", fmt.Sprint("set_vm_memory_high_watermark absolute ", used*3/2))
	third.mustRun("upgrade", "revive")
	n.awaitAwaiting("node " + third.name(2) + " would use more than half of its memory watermark")
	third.Kill()
	n.awaitAwaiting("node " + third.name(2) + " is down")
	n.expectUnreplicated("work")

	third.Start() // with its configured watermark
	n.awaitOnlineReplicas(3, "work")
}

// TestReplicationDoesNotRestAtTwoVoters stops one node while it copies a queue. Had the other become a voter,
// its loss would stop the queue.
func TestReplicationDoesNotRestAtTwoVoters(t *testing.T) {
	for slow := 1; slow <= 2; slow++ {
		testcluster.RunCase(t, fmt.Sprint("slow-", slow), func(t *testing.T) {
			nodes := startCluster(t, 3)
			n := nodes[0]
			n.put("policies/%2f/one", `{"pattern":"^work","definition":{"ha-mode":"exactly","ha-params":1}}`)
			ch := n.open()
			ch.Declare("work", true, nil)
			for range 20 {
				ch.Publish("work", amqp.Persistent, strings.Repeat("x", 100_000))
			}
			restore := nodes[slow].LimitBandwidth(1)
			n.deleteByAPI("policies/%2f/one", "")
			n.awaitOnlineReplicas(1, "work")
			time.Sleep(3 * time.Second)
			nodes[slow].Kill()
			restore()
			time.Sleep(3 * time.Second)
			nodes[3-slow].Kill()
			ch.Publish("work", amqp.Persistent, "alone")

			launchCluster(t, nodes[1:])
			n.awaitOnlineReplicas(3, "work")
			loseDisks(n)
			if got := len(nodes[1].open().Drain("work")); got != 21 {
				t.Errorf("%d of 21 messages are left", got)
			}
		})
	}
}

func TestToolsShowDefaultReplicas(t *testing.T) { testcluster.Run(t, testToolsShowDefaultReplicas) }

func testToolsShowDefaultReplicas(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].open().Declare("work", true, nil)
	nodes[0].awaitOnlineReplicas(3, "work")
	for command, want := range map[string]int{"ctl list_queues leader": 1, "ctl list_queues members": 3,
		"ctl list_queues online": 3, "queues quorum_status work": 3} {
		output, err := nodes[1].runCommand("leveret " + command + " --quiet --data-dir " + nodes[1].Dir())
		if err != nil || strings.Count(output, "@") != want {
			t.Errorf("%s does not name %d nodes: %v\n%s", command, want, err, output)
		}
	}
}
