package cluster

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// This file tests MQTT's retained messages and delayed wills.

const (
	retainedConfig = "enabled_plugins = rabbitmq_mqtt\nmqtt.listeners.tcp.default = 0.0.0.0:1883\n"
	retainedQueue  = "amq.state.retained.mqtt"
	willQueue      = "amq.state.wills.mqtt"
)

// tryMQTT5 sends CONNECT as guest, and returns the client with its CONNACK.
func (n *node) tryMQTT5(connect mqtttest.Packet) *mqtttest.Client {
	n.t.Helper()
	c := mqtttest.Dial(n.t, n.ClientIP()+":1883", mqtttest.V5)
	connect.UserName, connect.Password = "guest", "guest"
	c.TryConnect(connect)
	return c
}

func (n *node) connectMQTT5(connect mqtttest.Packet) *mqtttest.Client {
	n.t.Helper()
	c := n.tryMQTT5(connect)
	if c.Connack.Code != 0 {
		n.t.Fatalf("got %v", c.Connack)
	}
	return c
}

func (n *node) cleanMQTT5() *mqtttest.Client {
	n.t.Helper()
	return n.connectMQTT5(mqtttest.Packet{CleanStart: true})
}

func retainedPublish(topic, payload string) mqtttest.Packet {
	return mqtttest.Packet{Type: mqtttest.Publish, Topic: topic, Payload: payload, QoS: 1, Retain: true}
}

// retainRange publishes message(i) for each i in [from, to), in windows of 1,000. It calls during while the first
// window is in flight.
func retainRange(t *testing.T, c *mqtttest.Client, from, to int, message func(int) mqtttest.Packet, during func()) {
	t.Helper()
	for start := from; start < to; start += 1000 {
		var window []mqtttest.Packet
		for i := start; i < min(start+1000, to); i++ {
			p := message(i)
			p.ID = uint16(i - start + 1)
			window = append(window, p)
		}
		if c.Send(window...); start == from {
			during()
		}
		for range window {
			if ack := c.Expect(mqtttest.Puback); ack.Code >= 0x80 {
				t.Fatalf("got %v", ack)
			}
		}
	}
}

// retainedOver returns the retained messages that a new subscription gets, as topic=payload. They precede the live
// message that ends the list, whose topic must match the filter.
func (n *node) retainedOver(filter, endTopic string) (all []string) {
	n.t.Helper()
	c := n.cleanMQTT5()
	defer c.Disconnect()
	c.Subscribe(filter, 0)
	c.Publish(mqtttest.Packet{Topic: endTopic, Payload: "end"})
	for p := c.Receive(); p.Retain; p = c.Receive() {
		all = append(all, p.Topic+"="+p.Payload)
	}
	return all
}

func (n *node) expectRetained(want ...string) {
	n.t.Helper()
	if got := n.retainedOver("#", "end"); !slices.Equal(got, want) {
		n.t.Fatalf("got %d retained messages, want %d; the first are %.200s and %.200s", len(got), len(want),
			fmt.Sprint(got[:min(len(got), 5)]), fmt.Sprint(want[:min(len(want), 5)]))
	}
}

// stateLeader returns the leader of a state queue, and the other nodes.
func stateLeader(t *testing.T, nodes []*node, queue string) (leader *node, others []*node) {
	t.Helper()
	i := -1
	eventually(t, queue+" has a leader", func() bool {
		names := nodes[0].nodesInRaftState(queue, "leader")
		i = slices.IndexFunc(nodes, func(n *node) bool {
			return len(names) == 1 && strings.HasSuffix(names[0], "@"+n.NodeIP())
		})
		return i >= 0
	})
	return nodes[i], slices.Delete(slices.Clone(nodes), i, i+1)
}

// dropWithWill connects a client with a retained will on the topic will/ID, and closes its socket.
func (n *node) dropWithWill(id string, delay uint32) {
	n.t.Helper()
	n.connectMQTT5(mqtttest.Packet{ClientID: id,
		Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 7200)},
		Will: &mqtttest.Packet{Topic: "will/" + id, Payload: "gone", QoS: 1, Retain: true,
			Properties: mqtttest.Properties{mqtttest.Int(mqtttest.WillDelay, delay)}}}).Close()
}

// leaveWill stores a will that is due in an hour, and waits until the given number of wills are stored.
func (n *node) leaveWill(id string, wills int) {
	n.t.Helper()
	n.dropWithWill(id, 3600)
	n.awaitWills(wills)
}

// retainedCounts returns the numbers of retained messages and delayed wills, or -1 if they are unavailable.
func (n *node) retainedCounts() (retained, wills int) {
	var state struct{ Count, Wills int }
	body, err := n.Request(http.MethodGet, ":15672/api/leveret/mqtt/retained/%2F?limit=0", "")
	if err != nil || json.Unmarshal(body, &state) != nil {
		return -1, -1
	}
	return state.Count, state.Wills
}

func (n *node) awaitWills(count int) {
	n.t.Helper()
	eventually(n.t, fmt.Sprint(count, " wills wait"), func() bool {
		_, wills := n.retainedCounts()
		return wills == count
	})
}

// TestRetainedTopicsSurviveLeaderKills kills the leader twice while retained messages are in flight. The test is
// not parallel, because it needs all of a small machine.
//
//tier:race
func TestRetainedTopicsSurviveLeaderKills(t *testing.T) {
	testcluster.RunAlone(t, testRetainedTopicsSurviveLeaderKills)
}

func testRetainedTopicsSurviveLeaderKills(t *testing.T) {
	topics := testkit.Size(100_000, 4000, 2000)
	first := testcluster.Reserve(t, 3)
	var nodes []*node
	for i := range 3 {
		nodes = append(nodes, prepareNode(t, first, i, 3, "secret", fixedLeaders+retainedConfig))
	}
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	topic := func(i int) string { return fmt.Sprintf("site/%03d/%03d", i/1000, i%1000) }
	nodes[0].cleanMQTT5().Publish(retainedPublish(topic(0), "old"))
	for half := range 2 {
		nodes[0].awaitVoterCount(retainedQueue, 3)
		leader, others := stateLeader(t, nodes, retainedQueue)
		c, from := others[0].cleanMQTT5(), half*topics/2
		message := func(i int) mqtttest.Packet { return retainedPublish(topic(i), fmt.Sprint(i)) }
		retainRange(t, c, from, from+topics/2, message, func() {})
		// Each topic gets a wrong payload, is deleted, and gets its payload again, so the order matters.
		retainRange(t, c, 0, 3000, func(i int) mqtttest.Packet {
			return retainedPublish(topic(from+i/3), []string{"wrong", "", fmt.Sprint(from + i/3)}[i%3])
		}, leader.Kill)
		leader.Start()
	}
	want := make([]string, topics)
	for i := range want {
		want[i] = fmt.Sprint(topic(i), "=", i)
	}
	for _, n := range nodes {
		n.expectRetained(want...)
		if got := n.retainedOver("+/+/007", "end/end/007"); len(got) != topics/1000 {
			t.Errorf("a narrow filter matches %d topics, want %d", len(got), topics/1000)
		}
	}
}

// TestDelayedWillsSurviveFailover kills the leader of the wills, on whose node one of the clients was connected.
//
//tier:race
func TestDelayedWillsSurviveFailover(t *testing.T) {
	testcluster.Run(t, testDelayedWillsSurviveFailover)
}

func testDelayedWillsSurviveFailover(t *testing.T) {
	nodes := startClusterWith(t, 3, retainedConfig+"mqtt.durable_queue_type = quorum\n")
	awaitVoters(t, nodes)
	nodes[0].leaveWill("resumes", 1)
	nodes[0].leaveWill("restarts", 2)
	nodes[0].awaitVoterCount(willQueue, 3)
	leader, others := stateLeader(t, nodes, willQueue)
	subscriber := others[1].cleanMQTT5()
	subscriber.Subscribe("will/#", 1)
	leader.dropWithWill("due", 3)
	eventually(t, "the will is stored or, on a slow machine, already retained", func() bool {
		retained, wills := leader.retainedCounts()
		return retained+wills >= 3
	})
	leader.Kill()
	if p := subscriber.Receive(); p.Topic != "will/due" {
		t.Fatalf("got %v, want the will that is due", p)
	}
	others[0].connectMQTT5(mqtttest.Packet{ClientID: "resumes"})
	others[1].connectMQTT5(mqtttest.Packet{ClientID: "restarts", CleanStart: true})
	others[0].awaitWills(0)
	others[0].expectRetained("will/due=gone", "will/restarts=gone")
}

// TestRetainedStateIsRestored restarts a cluster, and then restores it from backups.
func TestRetainedStateIsRestored(t *testing.T) { testcluster.Run(t, testRetainedStateIsRestored) }

func testRetainedStateIsRestored(t *testing.T) {
	nodes := startClusterWith(t, 3, retainedConfig)
	awaitVoters(t, nodes)
	large := strings.Repeat("x", 3<<20)
	c := nodes[0].cleanMQTT5()
	for _, m := range [][2]string{{"a", "old"}, {"b", "deleted"}, {"large", large}, {"a", "new"}, {"b", ""}} {
		c.Publish(retainedPublish(m[0], m[1]))
	}
	nodes[1].leaveWill("device", 1)
	for _, n := range nodes {
		n.Kill()
	}
	launchCluster(t, nodes)
	nodes[2].expectRetained("a=new", "large="+large)
	for _, queue := range []string{retainedQueue, willQueue} {
		nodes[0].awaitVoterCount(queue, 3)
	}
	for _, n := range nodes {
		n.backUp()
	}
	loseDisks(nodes...)
	follow(t, "operate/backup-and-recovery.md", "Restore all nodes of a cluster", "", nodes...)
	nodes[0].awaitWills(1)
	nodes[1].connectMQTT5(mqtttest.Packet{ClientID: "device", CleanStart: true})
	nodes[0].awaitWills(0)
	nodes[2].expectRetained("a=new", "large="+large, "will/device=gone")
}

// TestRetainedStateOfStandaloneNode kills a standalone node, makes it the first node of a cluster, and then removes
// it from that cluster.
func TestRetainedStateOfStandaloneNode(t *testing.T) {
	testcluster.Run(t, testRetainedStateOfStandaloneNode)
}

func testRetainedStateOfStandaloneNode(t *testing.T) {
	first := testcluster.Reserve(t, 3)
	n := prepareStandalone(t, first, 0)
	n.appendConfig(retainedConfig)
	n.Start()
	c := n.cleanMQTT5()
	for _, m := range [][2]string{{"a", "old"}, {"b", "deleted"}, {"a", "new"}, {"b", ""}} {
		c.Publish(retainedPublish(m[0], m[1]))
	}
	n.leaveWill("device", 1)
	n.Kill()
	n.Start()
	n.expectRetained("a=new")
	n.awaitWills(1)
	n.Stop()

	n.Configure(clusterConfig(first, 0, 3, "secret") + retainedConfig)
	nodes := []*node{n, prepareNode(t, first, 1, 3, "secret", retainedConfig),
		prepareNode(t, first, 2, 3, "secret", retainedConfig)}
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	for _, queue := range []string{retainedQueue, willQueue} {
		nodes[1].awaitVoterCount(queue, 3)
	}
	n.Kill()
	nodes[1].awaitQuorumCritical(retainedQueue)
	eventually(t, "the node is forgotten", func() bool {
		_, err := nodes[1].ctl("forget_cluster_node " + n.name(0))
		return err == nil
	})
	nodes[1].awaitVoterCount(retainedQueue, 2)
	nodes[2].connectMQTT5(mqtttest.Packet{ClientID: "device", CleanStart: true})
	nodes[1].awaitWills(0)
	nodes[1].expectRetained("a=new", "will/device=gone")
}

// awaitQuorumCritical waits until the health check names a queue that needs this node for its majority.
func (n *node) awaitQuorumCritical(queue string) {
	n.t.Helper()
	eventually(n.t, "the node is critical for "+queue, func() bool {
		_, err := n.Request(http.MethodGet, ":15672/api/health/checks/node-is-quorum-critical", "")
		return err != nil && strings.Contains(err.Error(), queue)
	})
}

// TestDeposedLeaderServesNoStaleRetainedMessage asks a leader that was frozen while it was replaced.
func TestDeposedLeaderServesNoStaleRetainedMessage(t *testing.T) {
	testcluster.Run(t, testDeposedLeaderServesNoStaleRetainedMessage)
}

func testDeposedLeaderServesNoStaleRetainedMessage(t *testing.T) {
	nodes := startClusterWith(t, 3, retainedConfig)
	awaitVoters(t, nodes)
	nodes[0].cleanMQTT5().Publish(retainedPublish("a", "old"))
	nodes[0].awaitVoterCount(retainedQueue, 3)
	leader, others := stateLeader(t, nodes, retainedQueue)
	c := others[0].cleanMQTT5()
	leader.Freeze()
	c.Publish(retainedPublish("a", "new"))
	leader.Thaw()
	var body []byte
	eventually(t, "the old leader responds", func() bool {
		var err error
		body, err = leader.Request(http.MethodGet, ":15672/api/leveret/mqtt/retained/%2F", "")
		return err == nil
	})
	expectText(t, string(body), `"payload":"new"`)
}
