package cluster

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// This file tests MQTT's sessions, client ID takeover and shared subscriptions.

const (
	sessionConfig       = "enabled_plugins = rabbitmq_mqtt\nmqtt.listeners.tcp.default = 0.0.0.0:1883\n"
	quorumSessionConfig = sessionConfig + "mqtt.durable_queue_type = quorum\n"

	codeServerUnavailable, codeSessionTakenOver = 0x88, 0x8E
)

// persistentConnect is the CONNECT of a client that resumes its session.
func persistentConnect(id string, expiry uint32) mqtttest.Packet {
	return mqtttest.Packet{Type: mqtttest.Connect, ClientID: id, UserName: "guest", Password: "guest",
		Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, expiry)}}
}

// resumeSession connects until the session is available. It fails the test if the client gets an empty session.
func (n *node) resumeSession(id string, expiry uint32) (c *mqtttest.Client) {
	n.t.Helper()
	eventually(n.t, "the session is available", func() bool {
		c = n.tryMQTT5(persistentConnect(id, expiry))
		return c.Connack.Code != codeServerUnavailable
	})
	if c.Connack.Code != 0 || !c.Connack.SessionPresent {
		n.t.Fatalf("got %v, want the stored session", c.Connack)
	}
	return c
}

// publishMQTT publishes messages with QoS 1.
func (n *node) publishMQTT(topic string, payloads ...string) {
	n.t.Helper()
	c := n.cleanMQTT5()
	for _, payload := range payloads {
		c.Publish(mqtttest.Packet{Topic: topic, Payload: payload, QoS: 1})
	}
	c.Disconnect()
}

func expectPayloads(t *testing.T, c *mqtttest.Client, want ...string) {
	t.Helper()
	for _, payload := range want {
		if got := c.Receive(); got.Payload != payload {
			t.Fatalf("got %v, want the payload %q", got, payload)
		}
	}
}

// awaitMQTTQueues waits until the names of the queues of sessions and groups have the given prefixes.
func (n *node) awaitMQTTQueues(prefixes ...string) {
	n.t.Helper()
	eventuallySucceeds(n.t, func() error {
		body := string(n.get(":15672/api/queues?columns=name"))
		matches := strings.Count(body, `"mqtt-`) == len(prefixes)
		for _, prefix := range prefixes {
			matches = matches && strings.Contains(body, `"`+prefix)
		}
		if !matches {
			return fmt.Errorf("got the queues %s, want %q", body, prefixes)
		}
		return nil
	})
}

//tier:race
func TestMQTTSessionMovesBetweenNodes(t *testing.T) {
	testcluster.Run(t, testMQTTSessionMovesBetweenNodes)
}

func testMQTTSessionMovesBetweenNodes(t *testing.T) {
	nodes := startClusterWith(t, 3, sessionConfig)
	c := nodes[0].connectMQTT5(persistentConnect("lamp", 600))
	c.Subscribe("room/+", 1, mqtttest.Int(mqtttest.SubscriptionID, 7))
	nodes[2].publishMQTT("room/1", "unacknowledged")
	c.Expect(mqtttest.Publish)

	moved := nodes[1].resumeSession("lamp", 700)
	c.ExpectDisconnect(codeSessionTakenOver)
	if p := moved.Receive(); p.Payload != "unacknowledged" || p.Properties.Get(mqtttest.SubscriptionID).Int != 7 {
		t.Fatalf("got %v", p)
	}
	moved.Disconnect()
	nodes[2].publishMQTT("room/2", "offline")

	for _, n := range nodes {
		n.Stop()
	}
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
		n.awaitResponse(":15672/api/queues/%2F/mqtt-subscription-lampqos1", `"x-expires":700000`)
	}
	c = nodes[2].resumeSession("lamp", 700)
	expectPayloads(t, c, "offline")
	c.Disconnect(mqtttest.Int(mqtttest.SessionExpiry, 1)) // the queue's node must apply another node's change
	nodes[0].awaitMQTTQueues()
}

func TestMQTTSessionsOfANodeThatIsDown(t *testing.T) {
	testcluster.Run(t, testMQTTSessionsOfANodeThatIsDown)
}

func testMQTTSessionsOfANodeThatIsDown(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies+sessionConfig)
	awaitVoters(t, nodes)
	for _, id := range []string{"kept", "discarded"} {
		nodes[0].connectMQTT5(persistentConnect(id, 600)).Subscribe("stored", 1)
	}
	subscribeClean := func(n *node) *mqtttest.Client {
		c := n.connectMQTT5(mqtttest.Packet{ClientID: "clean", CleanStart: true})
		c.Subscribe("live", 1)
		return c
	}
	subscribeClean(nodes[0])
	nodes[1].publishMQTT("stored", "before")
	nodes[0].Kill()
	nodes[1].awaitResponse(":15672/api/nodes?columns=running", `"running":false`)

	clean := subscribeClean(nodes[1])
	nodes[2].publishMQTT("live", "after")
	expectPayloads(t, clean, "after")
	if got := nodes[1].tryMQTT5(persistentConnect("kept", 600)).Connack; got.Code != codeServerUnavailable {
		t.Errorf("got %v for a session whose node is down", got)
	}
	nodes[1].connectMQTT5(mqtttest.Packet{ClientID: "discarded", CleanStart: true}).Disconnect()

	nodes[0].Start()
	expectPayloads(t, nodes[1].resumeSession("kept", 600), "before")
	if nodes[0].connectMQTT5(persistentConnect("discarded", 600)).Connack.SessionPresent {
		t.Error("a discarded session has returned with its node")
	}
	nodes[0].awaitMQTTQueues("mqtt-subscription-keptqos1", "mqtt-subscription-cleanqos1")
}

// The other nodes still consider a frozen node to be up, so its exclusive queue is not abandoned.
func TestMQTTCleanSessionLeavesAFrozenNode(t *testing.T) {
	testcluster.Run(t, testMQTTCleanSessionLeavesAFrozenNode)
}

func testMQTTCleanSessionLeavesAFrozenNode(t *testing.T) {
	nodes := startClusterWith(t, 3, sessionConfig)
	awaitVoters(t, nodes)
	connect := mqtttest.Packet{ClientID: "clean", CleanStart: true}
	old := nodes[2].connectMQTT5(connect)
	old.Subscribe("old", 1)
	nodes[2].Freeze()
	var c *mqtttest.Client
	eventually(t, "the client has subscribed on another node", func() bool { // an election may abort the change
		c = nodes[1].connectMQTT5(connect)
		return c.TrySubscribe(nil, mqtttest.Filter{Topic: "new", QoS: 1})[0] == 1
	})
	nodes[2].Thaw()
	old.ExpectClose()
	nodes[0].publishMQTT("new", "after")
	expectPayloads(t, c, "after")
}

//tier:race
func TestMQTTQuorumSessionFailsOver(t *testing.T) { testcluster.Run(t, testMQTTQuorumSessionFailsOver) }

func testMQTTQuorumSessionFailsOver(t *testing.T) {
	nodes := startClusterWith(t, 3, quorumSessionConfig)
	awaitVoters(t, nodes)
	for _, id := range []string{"lamp", "short"} {
		nodes[0].connectMQTT5(persistentConnect(id, 600)).Subscribe(id, 1)
		nodes[0].awaitVoterCount("mqtt-subscription-"+id+"qos1", 3)
	}
	nodes[1].publishMQTT("lamp", "1", "2")
	nodes[2].resumeSession("short", 1) // stays connected, so the next leader must apply the expiry
	nodes[0].Kill()

	c := nodes[1].resumeSession("lamp", 600)
	nodes[1].publishMQTT("lamp", "3")
	expectPayloads(t, c, "1", "2", "3")
	nodes[2].Kill()
	nodes[0].Start()
	nodes[1].awaitMQTTQueues("mqtt-subscription-lampqos1")
	nodes[1].resumeSession("lamp", 600).Disconnect(mqtttest.Int(mqtttest.SessionExpiry, 1))
	nodes[1].awaitMQTTQueues()
}

// raceClient connects with a stored session, and acknowledges messages until the connection closes. It calls
// answered once, when CONNECT is answered.
func raceClient(t *testing.T, c *mqtttest.Client, answered func(), receive func(payload string)) {
	answered = sync.OnceFunc(answered)
	defer answered()
	for err := c.Write(persistentConnect("racer", 600).Encode(mqtttest.V5)); err == nil; {
		var p mqtttest.Packet
		switch p, err = c.Read(); {
		case err != nil:
			if timeout, ok := err.(net.Error); ok && timeout.Timeout() {
				t.Errorf("a connection was neither served nor closed: %v", err)
			}
		case p.Type == mqtttest.Connack:
			if p.Code != codeServerUnavailable && (p.Code != 0 || !p.SessionPresent) {
				t.Errorf("got %v", p)
			}
			answered()
		case p.Type == mqtttest.Publish:
			receive(p.Payload)
			err = c.Write(mqtttest.Packet{Type: mqtttest.Puback, ID: p.ID}.Encode(mqtttest.V5))
		}
	}
}

func TestMQTTClientIDRacesOnThreeNodes(t *testing.T) {
	for name, config := range map[string]string{"classic": sessionConfig, "quorum": quorumSessionConfig} {
		testcluster.RunCase(t, name, func(t *testing.T) {
			nodes := startClusterWith(t, 3, config)
			first := nodes[0].connectMQTT5(persistentConnect("racer", 600))
			first.Subscribe("race", 1)
			first.Disconnect()
			publisher := nodes[1].cleanMQTT5()

			const rounds, perRound = 15, 40
			var received sync.Map
			var distinct, open atomic.Int64
			var readers sync.WaitGroup
			t.Cleanup(readers.Wait) // after the clients are closed
			for round := range rounds {
				var answers sync.WaitGroup
				for i := range 2 * len(nodes) {
					c := mqtttest.Dial(t, nodes[i%len(nodes)].ClientIP()+":1883", mqtttest.V5)
					answers.Add(1)
					open.Add(1)
					readers.Go(func() {
						defer open.Add(-1)
						time.Sleep(time.Duration(i*(round%4)) * time.Millisecond)
						raceClient(t, c, answers.Done, func(payload string) {
							if _, seen := received.Swap(payload, true); !seen {
								distinct.Add(1)
							}
						})
					})
				}
				for i := range perRound {
					publisher.Publish(mqtttest.Packet{Topic: "race", QoS: 1, Payload: strconv.Itoa(round*perRound + i)})
				}
				answers.Wait()
				// Only a survivor can receive this message.
				publisher.Publish(mqtttest.Packet{Topic: "race", QoS: 1, Payload: fmt.Sprint("end ", round)})
				eventuallySucceeds(t, func() error {
					if want := int64((round + 1) * (perRound + 1)); open.Load() != 1 || distinct.Load() != want {
						return fmt.Errorf("round %d: %d connections, %d of %d messages",
							round, open.Load(), distinct.Load(), want)
					}
					return nil
				})
			}
		})
	}
}

//tier:race
func TestMQTTSharedSubscriptionAcrossNodes(t *testing.T) {
	testcluster.Run(t, testMQTTSharedSubscriptionAcrossNodes)
}

func testMQTTSharedSubscriptionAcrossNodes(t *testing.T) {
	nodes := startClusterWith(t, 3, sessionConfig)
	const filter = "$share/workers/jobs/#"
	var members []*mqtttest.Client
	for i, n := range nodes {
		members = append(members, n.connectMQTT5(persistentConnect(fmt.Sprint("worker", i), 600)))
		members[i].Subscribe(filter, 1)
	}
	// Members that acknowledge nothing each get their prefetch of 10.
	var jobs []string
	for i := range 30 {
		jobs = append(jobs, strconv.Itoa(i))
	}
	nodes[1].publishMQTT("jobs/new", jobs...)
	held, seen := make([][]mqtttest.Packet, len(members)), map[string]bool{}
	for i, c := range members {
		for range 10 {
			p := c.Expect(mqtttest.Publish)
			held[i], seen[p.Payload] = append(held[i], p), true
		}
	}
	if len(seen) != len(jobs) {
		t.Fatalf("the members got %d different messages, want %d", len(seen), len(jobs))
	}
	for i, c := range members[:2] {
		for _, p := range held[i] {
			c.Ack(p)
		}
	}

	members[0].Disconnect()
	members[2].Close()
	for _, p := range held[2] {
		expectPayloads(t, members[1], p.Payload)
	}
	members[1].Disconnect()
	nodes[0].publishMQTT("jobs/new", "while all are offline")
	last := nodes[1].resumeSession("worker2", 600)
	expectPayloads(t, last, "while all are offline")

	for _, id := range []string{"worker0", "worker1"} {
		nodes[2].connectMQTT5(mqtttest.Packet{ClientID: id, CleanStart: true}).Disconnect()
	}
	nodes[0].publishMQTT("jobs/new", "for the last member")
	expectPayloads(t, last, "for the last member")
	last.Unsubscribe(filter)
	nodes[0].awaitMQTTQueues("mqtt-subscription-worker2qos1")
	last.Ping()
}

// The worker loses its clean session with the queue of one group, while the only replica of another is down. The
// backlogs of both remaining groups must wait for it.
func TestMQTTGroupsOutlastANodeThatIsDown(t *testing.T) {
	testcluster.Run(t, testMQTTGroupsOutlastANodeThatIsDown)
}

func testMQTTGroupsOutlastANodeThatIsDown(t *testing.T) {
	nodes := startClusterWith(t, 3, sessionConfig)
	awaitVoters(t, nodes)
	const far, near = "$share/g/far", "$share/g/near"
	first, worker := nodes[0].cleanMQTT5(), nodes[1].cleanMQTT5()
	nodes[0].put("policies/%2f/single", `{"pattern":"^mqtt-share-","definition":{"ha-mode":"exactly","ha-params":1}}`)
	worker.Subscribe("$share/g/deleted", 1)
	deleted := nodes[1].groupQueue()
	first.Subscribe(far, 1)
	worker.Subscribe(far, 1)
	worker.Subscribe(near, 1)
	first.Disconnect()
	for _, topic := range []string{"far", "near"} {
		nodes[2].publishMQTT(topic, topic)
		worker.Expect(mqtttest.Publish)
	}
	nodes[0].Stop()
	eventuallySucceeds(t, func() error { // an election may abort the change
		_, err := nodes[1].ctl("delete_queue " + deleted)
		return err
	})
	worker.ExpectDisconnect(0x80)

	worker = nodes[1].cleanMQTT5()
	codes := worker.TrySubscribe(nil, mqtttest.Filter{Topic: near, QoS: 1}, mqtttest.Filter{Topic: far, QoS: 1})
	if codes[1] != 0x80 { // SUBACK has no code for an unavailable server
		t.Fatalf("got the codes %x while the node of the second group is down", codes)
	}
	nodes[0].Start()
	<-time.After(15 * time.Second) // the worker's backoff
	worker = nodes[1].cleanMQTT5()
	for _, topic := range []string{"far", "near"} {
		worker.Subscribe("$share/g/"+topic, 1)
		expectPayloads(t, worker, topic)
	}
}

func TestMQTTHasNoDefaultDeliveryLimit(t *testing.T) {
	testcluster.Run(t, testMQTTHasNoDefaultDeliveryLimit)
}

func testMQTTHasNoDefaultDeliveryLimit(t *testing.T) {
	n := startClusterWith(t, 1, quorumSessionConfig+"compatibility = 4.3\n")[0]
	c := n.connectMQTT5(persistentConnect("device", 600))
	c.Subscribe("commands", 1)
	c.Subscribe("$share/g/commands", 1)
	n.publishMQTT("commands", "open")
	for range 25 {
		c.Expect(mqtttest.Publish)
		c.Expect(mqtttest.Publish)
		c.Close()
		c = n.resumeSession("device", 600)
	}
	expectPayloads(t, c, "open", "open")
}

func TestMQTTTakeoverNeedsPermissionsOnEveryNode(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, sessionConfig)
		awaitClusterVersion(t, nodes)
		nodes[0].put("users/visitor", `{"password":"x","tags":""}`)
		nodes[0].put("permissions/%2f/visitor", `{"configure":"","write":"","read":""}`)
		device := nodes[0].connectMQTT5(persistentConnect("door", 0))
		visitor := persistentConnect("door", 0)
		visitor.UserName, visitor.Password = "visitor", "x"
		for _, n := range nodes {
			if ack := mqtttest.Dial(t, n.ClientIP()+":1883", mqtttest.V5).TryConnect(visitor); ack.Code != 0x87 {
				t.Fatalf("got %v, want Not authorized", ack)
			}
		}
		device.Subscribe("a", 1)
	})
}

func TestMQTTDottedTopicsMatchAcrossNodes(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, sessionConfig)
		awaitClusterVersion(t, nodes)
		c, member := nodes[0].connectMQTT5(persistentConnect("monitor", 600)), nodes[1].cleanMQTT5()
		c.Subscribe("hosts/+/status", 1)
		c.Subscribe("inbox/ann/#", 1)
		member.Subscribe("$share/g/hosts/+/status", 1)
		nodes[2].publishMQTT("inbox/ann.lee/pay", "for ann.lee")
		nodes[2].publishMQTT("hosts/db.example.com/status", "down")
		expectPayloads(t, c, "down")
		expectPayloads(t, member, "down")
	})
}
