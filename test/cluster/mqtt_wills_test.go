package cluster

import (
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// This file tests the wills and client IDs of connections whose node is lost.

// willTime bounds the time from the loss of a node to its clients' wills.
const willTime = 20 * time.Second

func cleanConnect(id string) mqtttest.Packet { return mqtttest.Packet{ClientID: id, CleanStart: true} }

// withWill adds a retained will on the topic status/ID, whose payload is the client ID.
func withWill(connect mqtttest.Packet, delay uint32) mqtttest.Packet {
	will := retainedPublish("status/"+connect.ClientID, connect.ClientID)
	will.Properties = mqtttest.Properties{mqtttest.Int(mqtttest.WillDelay, delay)}
	connect.Will = &will
	return connect
}

func (n *node) recordWills() { n.bindToTopic("wills", "status.*", quorumType) }

// expectWills waits, and requires exactly the given wills since its last call, in any order.
func (n *node) expectWills(wait time.Duration, want ...string) {
	n.t.Helper()
	time.Sleep(wait)
	ch := n.open()
	defer ch.Close()
	var got []string
	for _, d := range ch.Drain("wills") {
		got = append(got, string(d.Body))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		n.t.Fatalf("got the wills %q, want %q", got, want)
	}
}

// startWillCluster returns the leader of the session records first.
func startWillCluster(t *testing.T, config ...string) []*node {
	nodes := startClusterWith(t, 3, sessionConfig+strings.Join(config, ""))
	awaitVoters(t, nodes)
	nodes[0].recordWills()
	nodes[0].connectMQTT5(withWill(cleanConnect("first"), 0)).Disconnect()
	nodes[0].awaitVoterCount(willQueue, 3)
	leader, others := stateLeader(t, nodes, willQueue)
	return append([]*node{leader}, others...)
}

func expectClosedSoon(clients ...*mqtttest.Client) {
	for _, c := range clients {
		c.Timeout = 10 * time.Second
		c.ExpectClose()
	}
}

func TestMQTTWillsOfALostNode(t *testing.T) {
	for _, f := range nodeFaults {
		for i, role := range []string{"leader", "follower"} {
			testcluster.RunCase(t, f.name+"-"+role, func(t *testing.T) {
				nodes := startWillCluster(t)
				lost, other := nodes[i], nodes[2]
				lost.connectMQTT5(withWill(cleanConnect("left"), 0)).Disconnect()
				var stale []*mqtttest.Client
				for _, p := range []mqtttest.Packet{
					withWill(cleanConnect("gone"), 0), withWill(persistentConnect("delayed", 600), 30),
					withWill(cleanConnect("new-will"), 0), withWill(cleanConnect("no-will"), 0),
					withWill(persistentConnect("resumed", 600), 30), cleanConnect("plain"),
				} {
					stale = append(stale, lost.connectMQTT5(p))
				}
				live := []*mqtttest.Client{other.connectMQTT5(withWill(cleanConnect("healthy"), 0))}

				f.strike(lost)
				live = append(live, other.connectAll(withWill(cleanConnect("new-will"), 0), cleanConnect("no-will"),
					cleanConnect("plain"))...)
				other.expectWills(willTime, "gone")
				live = append(live, other.connectMQTT5(persistentConnect("resumed", 600)))
				other.expectWills(30*time.Second, "delayed")

				f.heal(lost)
				expectClosedSoon(stale...)
				other.expectWills(willTime + 30*time.Second)
				lost.expectRetained("status/delayed=delayed", "status/gone=gone")
				for _, c := range live {
					c.Ping()
					c.Close()
				}
				other.expectWills(time.Second, "healthy", "new-will")
			})
		}
	}
}

func TestMQTTWillsOfALostNodeAskTheBackend(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var lost, repaired atomic.Bool
		reconnected := make(chan struct{})
		nodes := startWillCluster(t, testcluster.StartAuthService(t, func(form url.Values) string {
			switch key := form.Get("routing_key"); {
			case !lost.Load():
			case key == "status.revoked":
				return "deny"
			case key == "status.failing" && !repaired.Load():
				return "error"
			case key == "status.back":
				select {
				case <-reconnected:
				case <-t.Context().Done():
				}
			}
			return "allow"
		}))
		for _, id := range []string{"permitted", "revoked", "failing", "back"} {
			nodes[0].connectMQTT5(withWill(cleanConnect(id), 0))
		}
		lost.Store(true)
		nodes[0].Kill()
		nodes[1].expectWills(willTime, "permitted")
		nodes[1].connectMQTT5(cleanConnect("back"))
		close(reconnected)
		repaired.Store(true)
		nodes[1].expectWills(willTime, "failing")
	})
}

func TestMQTTWillsOutlastABackendOutage(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var failing, repaired atomic.Bool
		var failures atomic.Int64
		nodes := startWillCluster(t, testcluster.StartAuthService(t, func(form url.Values) string {
			switch {
			case repaired.Load() && form.Get("routing_key") == "status.revoked":
				return "deny"
			case failing.Load() && !repaired.Load():
				failures.Add(1)
				return "error"
			}
			return "allow"
		}))
		nodes[0].connectMQTT5(withWill(cleanConnect("lost"), 0))
		clients := nodes[1].connectAll(withWill(cleanConnect("closed"), 0), withWill(cleanConnect("revoked"), 0),
			withWill(cleanConnect("back"), 0))
		publisher := nodes[1].connectMQTT5(withWill(cleanConnect("publisher"), 0))
		time.Sleep(5 * time.Second) // the cached decisions expire
		failing.Store(true)
		publisher.Send(retainedPublish("other", "refused")) // the check of its will finds this failure in the cache
		for _, c := range clients {
			c.Close()
		}
		nodes[0].Kill()
		time.Sleep(11 * time.Minute)
		repaired.Store(true)
		nodes[1].connectMQTT5(mqtttest.Packet{ClientID: "back"})
		nodes[1].expectWills(90*time.Second, "closed", "lost", "publisher")
		if n := failures.Load(); n < 5 || n > 5*50 {
			t.Errorf("the failing backend was asked %d times for five wills, want 5 to 250", n)
		}
	})
}

// connectAll connects clients at the same time.
func (n *node) connectAll(connects ...mqtttest.Packet) (all []*mqtttest.Client) {
	n.t.Helper()
	for i, p := range connects {
		p.Type, p.UserName, p.Password = mqtttest.Connect, "guest", "guest"
		all = append(all, mqtttest.Dial(n.t, n.ClientIP()+":1883", mqtttest.V5))
		all[i].Send(p)
	}
	for i, c := range all {
		if ack := c.Expect(mqtttest.Connack); ack.Code != 0 {
			n.t.Fatalf("%s got %v", connects[i].ClientID, ack)
		}
	}
	return all
}

// The newer connections are on the side of the partition that can store nothing.
func TestMQTTClientsMoveToAMinority(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startWillCluster(t)
		stale := nodes[0].connectAll(cleanConnect("plain"), withWill(cleanConnect("new-will"), 0),
			withWill(cleanConnect("no-will"), 0))
		kept := nodes[0].connectMQTT5(persistentConnect("persistent", 600))
		nodes[2].Partition()
		time.Sleep(willTime)
		live := nodes[2].connectAll(cleanConnect("plain"), withWill(cleanConnect("new-will"), 0),
			cleanConnect("no-will"))
		if got := nodes[2].tryMQTT5(persistentConnect("persistent", 600)).Connack; got.Code != codeServerUnavailable {
			t.Errorf("a persistent session got %v without a majority", got)
		}
		nodes[2].Heal()
		expectClosedSoon(stale...)
		nodes[0].expectWills(willTime)
		for _, c := range append(live, kept) {
			c.Ping()
		}
		nodes[2].Kill()
		nodes[0].expectWills(willTime, "new-will")
	})
}

func TestMQTTWillsSurviveAPowerCut(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := startStandaloneMQTT(t)
		n.recordWills()
		n.connectMQTT5(withWill(cleanConnect("left"), 0)).Disconnect()
		n.connectAll(withWill(cleanConnect("gone"), 0), withWill(cleanConnect("back"), 0),
			withWill(persistentConnect("delayed", 600), 30))
		n.Kill()
		n.Start()
		n.connectMQTT5(cleanConnect("back"))
		n.expectWills(10*time.Second, "gone")
		n.expectWills(30*time.Second, "delayed")
		n.Stop()
		n.Start()
		n.expectWills(time.Minute)
		n.expectRetained("status/delayed=delayed", "status/gone=gone")
	})
}

func TestMQTTWillsWaitDuringAnAlarm(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startWillCluster(t)
		dropped := nodes[1].connectMQTT5(withWill(cleanConnect("dropped"), 0))
		nodes[2].connectMQTT5(withWill(cleanConnect("gone"), 0))
		nodes[1].put("leveret/alarms/disk", "")
		time.Sleep(time.Second)
		dropped.Close()
		nodes[2].Kill()
		nodes[0].expectWills(2 * willTime)
		if _, err := nodes[1].Request("DELETE", ":15672/api/leveret/alarms/disk", ""); err != nil {
			t.Fatal(err)
		}
		nodes[0].expectWills(10*time.Second, "dropped", "gone")
	})
}

func TestMQTTWillWaitsForAQueueThatIsDown(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startWillCluster(t)
		nodes[2].bindToTopic("classic", "status.*", nil)
		nodes[2].Kill()
		time.Sleep(willTime)
		connect := withWill(cleanConnect("gone"), 0)
		connect.Will.QoS = 2
		nodes[1].connectMQTT5(connect).Close()
		nodes[0].expectWills(willTime, "gone")
		nodes[2].Start()
		nodes[0].expectWills(willTime)
		if got := nodes[0].open().Drain("classic"); len(got) != 1 {
			t.Errorf("the queue that was down has got %d wills", len(got))
		}
	})
}
