package cluster

import (
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/internal/testkit/stomptest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// addReader adds the user ann, who has all permissions.
func (n *node) addReader() {
	n.t.Helper()
	n.put("users/ann", `{"password":"ann","tags":"policymaker"}`)
	n.letRead(".*")
}

func (n *node) letRead(pattern string) {
	n.t.Helper()
	n.put("permissions/%2F/ann", jsonText(object{"configure": ".*", "write": ".*", "read": pattern}))
}

func (n *node) openAsReader() *client.Channel {
	n.t.Helper()
	return client.Open(n.t, "amqp://ann:ann@"+n.Address())
}

func (n *node) awaitCounts(queue string, ready, consumers int) {
	n.t.Helper()
	n.awaitResponse(":15672/api/queues/%2F/"+queue+"?columns=messages_ready,consumers",
		fmt.Sprintf(`"messages_ready":%d`, ready), fmt.Sprintf(`"consumers":%d`, consumers))
}

func expectCancelled(t *testing.T, deliveries <-chan amqp.Delivery, within time.Duration) {
	t.Helper()
	select {
	case d, open := <-deliveries:
		if open {
			t.Fatalf("received %q after the revocation", d.Body)
		}
	case <-time.After(within):
		t.Fatalf("the consumer still runs after %v", within)
	}
}

// revocationLimit is how soon a revocation must take effect. Real time depends on the machine's load.
func revocationLimit() time.Duration {
	if testcluster.Virtual() {
		return time.Second
	}
	return time.Minute
}

// TestRevocationEndsQueueConsumers revokes on one node what clients of another consume from a third.
func TestRevocationEndsQueueConsumers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 3, allClientsConfig+singleCopies)
		awaitClusterVersion(t, nodes)
		admin, entry, host := nodes[0], nodes[1], nodes[2].open()
		admin.addReader()
		host.Declare("kept", true, nil)
		kinds := map[string]amqp.Table{"classic": nil, "quorum": quorumType, "stream": {"x-queue-type": "stream"},
			"stomp": nil, "amqp10": nil, "pulled": nil}
		for name, arguments := range kinds {
			host.Declare(name, true, arguments)
		}
		ch := entry.openAsReader()
		ch.Prefetch(5)
		kept := ch.Deliveries("kept", false)
		var revoked []<-chan amqp.Delivery
		for _, name := range []string{"classic", "quorum", "stream"} {
			revoked = append(revoked, ch.Deliveries(name, false))
		}
		stomp := stomptest.Dial(t, entry.ClientIP()+":61613").Connect("login:ann", "passcode:ann")
		stomp.Do("SUBSCRIBE", "", "id:1", "destination:/amq/queue/stomp", "ack:client")
		conn, err := amqp10test.Dial(entry.Address(), amqp10test.Options{User: "ann", Password: "ann"})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		session := conn.Begin()
		receiver := entry.attach(session.Receiver, "/queues/amqp10")
		receiver.Grant(5)
		for name := range kinds {
			publishAll(host, name, amqp.Publishing{}, "held")
		}
		for _, deliveries := range revoked {
			client.Take(t, deliveries, 1)
		}
		stomp.ExpectMessage("held")
		if _, err := receiver.Link.Receive(); err != nil {
			t.Fatal(err)
		}
		entry.openAsReader().Pull("pulled")

		admin.letRead(".+") // the same access
		admin.importDefinitions(string(admin.get(":15672/api/definitions")))
		time.Sleep(time.Second)
		admin.awaitCounts("classic", 0, 1)

		admin.letRead("^kept$")
		for _, deliveries := range revoked {
			expectCancelled(t, deliveries, revocationLimit())
		}
		if f := stomp.Expect("ERROR", "subscription:1"); !strings.Contains(f.Body, "ACCESS_REFUSED") {
			t.Errorf("STOMP: %v", f)
		}
		if _, err := receiver.Link.Receive(); amqp10test.Condition(err) != "amqp:unauthorized-access" {
			t.Errorf("AMQP 1.0: %v", err)
		}
		entry.attach(session.Sender, "/queues/kept") // the session continues
		for _, name := range []string{"classic", "quorum", "stomp", "amqp10", "pulled"} {
			admin.awaitCounts(name, 1, 0)
		}
		publishAll(host, "kept", amqp.Publishing{}, "later")
		client.Take(t, kept, 1)
	})
}

// TestRevocationKeepsAutoDeleteQueues checks that a queue with messages outlives a consumer that is ended against its
// will, and is deleted with the next one.
func TestRevocationKeepsAutoDeleteQueues(t *testing.T) {
	for name, config := range map[string]string{"single copy": singleCopies, "replicated": ""} {
		testcluster.RunCase(t, name, func(t *testing.T) {
			nodes := startClusterWith(t, 3, config)
			awaitClusterVersion(t, nodes)
			host := nodes[0].open()
			for round, path := range []string{"permissions/%2F/ann", "users/ann", "permissions/%2F/ann", "users/ann"} {
				nodes[0].addReader()
				ch, full, empty := nodes[round/2].openAsReader(), fmt.Sprint("full", round), fmt.Sprint("empty", round)
				for _, name := range []string{full, empty} {
					if _, err := host.QueueDeclare(name, true, true, false, false, nil); err != nil {
						t.Fatal(err)
					}
				}
				ch.Deliveries(empty, false)
				publishAll(host, full, amqp.Publishing{}, "held")
				deliveries := ch.Deliveries(full, false)
				client.Take(t, deliveries, 1)
				nodes[2].deleteByAPI(path, "")
				expectCancelled(t, deliveries, revocationLimit())
				isGone := func(name string) bool { _, exists := nodes[0].open().Ready(name); return !exists }
				eventually(t, "the empty queue is deleted", func() bool { return isGone(empty) })
				time.Sleep(2 * time.Second)
				nodes[0].awaitCounts(full, 1, 0)
				next := nodes[1].open()
				client.Take(t, next.Deliveries(full, false), 1)
				next.Close()
				eventually(t, "the queue is deleted with its next consumer", func() bool { return isGone(full) })
			}
		})
	}
}

// TestRevokedTopicEndsSubscriptions changes only a topic permission.
func TestRevokedTopicEndsSubscriptions(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 2, allClientsConfig)
		admin, entry := nodes[0], nodes[1]
		admin.addReader()
		hello := func(id string) mqtttest.Packet {
			return mqtttest.Packet{Type: mqtttest.Connect, ClientID: id, UserName: "ann", Password: "ann",
				Properties: mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 600)}}
		}
		connect := func(id string) *mqtttest.Client {
			return mqtttest.Dial(t, entry.ClientIP()+":1883", mqtttest.V5).Connect(hello(id))
		}
		devices := map[string]*mqtttest.Client{}
		for id, filter := range map[string]string{"own": "pay/#", "shared": "$share/g/pay/#", "kept": "news/#"} {
			devices[id] = connect(id)
			devices[id].Subscribe(filter, 1)
		}
		stomp := stomptest.Dial(t, entry.ClientIP()+":61613").Connect("login:ann", "passcode:ann")
		stomp.Do("SUBSCRIBE", "", "id:1", "destination:/topic/pay.#")
		ch := entry.openAsReader()
		pay := ch.Deliveries(ch.Temporary("amq.topic", "pay.#"), true)
		news := ch.Deliveries(ch.Temporary("amq.topic", "news.#"), true)

		admin.put("topic-permissions/%2F/ann", `{"exchange":"amq.topic","write":".*","read":"^news"}`)
		const notAuthorized = 0x87
		devices["own"].ExpectDisconnect(notAuthorized)
		devices["shared"].ExpectDisconnect(notAuthorized)
		stomp.Expect("ERROR", "subscription:1")
		expectCancelled(t, pay, revocationLimit())
		admin.publishMQTT("pay/1", "secret")
		admin.publishMQTT("news/1", "public")
		expectPayloads(t, devices["kept"], "public")
		client.Take(t, news, 1)
		for _, id := range []string{"own", "shared"} {
			ack := mqtttest.Dial(t, entry.ClientIP()+":1883", mqtttest.V5).TryConnect(hello(id))
			if ack.Code != notAuthorized {
				t.Errorf("session %s was resumed: %v", id, ack)
			}
		}
		admin.deleteByAPI("topic-permissions/%2F/ann", "")
		for _, id := range []string{"own", "shared"} {
			expectPayloads(t, connect(id), "secret")
		}
	})
}

// TestRevokedTopicClosesSTOMPQueue reads the queue of a revoked subscription through other destinations.
func TestRevokedTopicClosesSTOMPQueue(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startClusterWith(t, 2, allClientsConfig)
		awaitClusterVersion(t, nodes)
		admin := nodes[0]
		admin.addReader()
		connect := func(n *node, user string) *stomptest.Client {
			return stomptest.Dial(t, n.ClientIP()+":61613").Connect("login:"+user, "passcode:"+user)
		}
		durable := func(queue, destination string) []string {
			return []string{"id:" + queue + destination, "destination:" + destination, "x-queue-name:" + queue,
				"durable:true", "auto-delete:false", "receipt:r"}
		}
		subscribe := func(n *node, user, queue, destination string) *stomptest.Client {
			c := connect(n, user)
			c.Send("SUBSCRIBE", "", durable(queue, destination)...)
			c.Expect("RECEIPT")
			return c
		}
		subscribe(admin, "ann", "own", "/topic/pay.#").Close()
		running := subscribe(nodes[1], "ann", "own", "/topic/news.#")
		subscribe(admin, "guest", "given", "/topic/pay.1").Close()
		admin.expectStatusAs(201, "guest:guest", "POST", "bindings/%2F/e/amq.topic/q/given", `{"routing_key":"pay.2"}`)

		admin.put("topic-permissions/%2F/ann", `{"exchange":"amq.topic","write":".*","read":"^news"}`)
		running.Expect("ERROR", "message:Server cancelled subscription")
		for _, n := range nodes {
			n.Stop()
		}
		launchCluster(t, nodes)
		admin.publishMQTT("pay/2", "secret")
		for _, n := range nodes {
			for _, destination := range []string{"/topic/news.#", "/amq/queue/own", "/queue/own"} {
				c := connect(n, "ann")
				c.Send("SUBSCRIBE", "", durable("own", destination)...)
				expectText(t, c.Expect("ERROR", "message:access_refused").Body, "'pay.#'", "has bound queue 'own'")
			}
		}
		subscribe(nodes[1], "ann", "given", "/topic/news.#").ExpectMessage("secret")
		admin.deleteByAPI("topic-permissions/%2F/ann", "")
		subscribe(nodes[1], "ann", "own", "/topic/news.#").ExpectMessage("secret")
	})
}

// TestBackendRevocationEndsConsumers checks that a backend's refusal ends a consumer, and its failure does not.
func TestBackendRevocationEndsConsumers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		testcluster.NeedVirtualTime(t, "it waits for minutes")
		var response atomic.Value
		response.Store("allow")
		n := startClusterWith(t, 1, testcluster.StartAuthService(t, func(q url.Values) string {
			if q.Get("username") == "ann" && q.Get("name") == "jobs" {
				return response.Load().(string)
			}
			return "allow"
		}))[0]
		n.addReader()
		n.open().Declare("jobs", true, nil)
		for _, notice := range []func(){func() { time.Sleep(5 * time.Minute) }, func() { n.runCtl("clear_auth_backend_cache") }} {
			response.Store("allow")
			deliveries := n.openAsReader().Deliveries("jobs", true)
			response.Store("not a decision")
			notice()
			time.Sleep(time.Second)
			n.open().Publish("jobs", amqp.Transient, "during the outage")
			client.Take(t, deliveries, 1)
			response.Store("deny")
			notice()
			expectCancelled(t, deliveries, time.Second)
		}
	})
}

// TestRevocationEndsManyConsumers revokes the permission of 10,000 consumers. It logs the time that this takes.
func TestRevocationEndsManyConsumers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := startCluster(t, 1)[0]
		n.addReader()
		var all []<-chan amqp.Delivery
		for i := range 100 {
			ch, queue := n.openAsReader(), fmt.Sprint("q", i)
			ch.Declare(queue, true, nil)
			for range 100 {
				all = append(all, ch.Deliveries(queue, false))
			}
		}
		began := time.Now()
		n.letRead("^$")
		for _, deliveries := range all {
			expectCancelled(t, deliveries, revocationLimit()-time.Since(began))
		}
		t.Logf("all clients were told after %v", time.Since(began))
	})
}
