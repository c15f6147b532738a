package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// rejectAll publishes messages to an empty queue, and rejects them.
func rejectAll(t *testing.T, ch *client.Channel, queue string, bodies ...string) {
	t.Helper()
	ch.Publish(queue, amqp.Persistent, bodies...)
	for range bodies {
		if err := ch.Pull(queue).Reject(false); err != nil {
			t.Fatal(err)
		}
	}
}

// awaitParked waits until a queue has parked messages for only one reason, which clients do not count.
func (n *node) awaitParked(queue, reason string, count int) {
	n.t.Helper()
	n.awaitResponse(":15672/api/queues/%2f/"+queue+"?columns=messages,messages_stored,parked_reasons", `"messages":0`,
		fmt.Sprintf(`"messages_stored":%d`, count), fmt.Sprintf(`"parked_reasons":{%q:%d}`, reason, count))
}

// Each kind of route must wake the parked messages, whichever node creates it.
func TestParkedMessagesMoveOnWithTheirRoute(t *testing.T) {
	testcluster.Run(t, testParkedMessagesMoveOnWithTheirRoute)
}

func testParkedMessagesMoveOnWithTheirRoute(t *testing.T) {
	nodes := startCluster(t, 3)
	ch, other := nodes[0].open(), nodes[1].open()
	bind := func(queue, exchange string) {
		other.Declare(queue, true, nil)
		other.Bind(queue, "", exchange)
	}
	for _, kind := range []string{"classic", "quorum"} {
		for name, addRoute := range map[string]func(dlx, target string){
			"exchange": func(dlx, target string) { other.Exchange(dlx, "fanout"); bind(target, dlx) },
			"queue":    func(_, target string) { other.Declare(target, true, nil) },
			"policy": func(dlx, target string) {
				other.Exchange(dlx, "fanout")
				other.Exchange(dlx+".next", "fanout")
				bind(target, dlx+".next")
				nodes[2].put("policies/%2f/"+dlx, fmt.Sprintf(
					`{"pattern":"^%s$","apply-to":"exchanges","definition":{"alternate-exchange":"%s.next"}}`, dlx, dlx))
			},
		} {
			source := kind + "-" + name
			dlx, target := source+"-dlx", source+"-dead"
			if name == "queue" {
				dlx = ""
			}
			ch.Declare(source, true, amqp.Table{"x-queue-type": kind, "x-dead-letter-exchange": dlx,
				"x-dead-letter-routing-key": target})
			rejectAll(t, ch, source, "a", "b")
			nodes[2].awaitParked(source, "unroutable", 2)
			addRoute(dlx, target)
			nodes[2].awaitResponse(":15672/api/queues/%2f/"+source, `"messages_stored":0`)
			expectBodies(t, ch, target, "a b")
		}
	}
}

func TestParkedMessagesSurviveFaults(t *testing.T) {
	testcluster.Run(t, testParkedMessagesSurviveFaults)
}

func testParkedMessagesSurviveFaults(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	ch := nodes[0].open()
	ch.Declare("full", true, amqp.Table{"x-queue-type": "quorum", "x-max-length": 0, "x-overflow": "reject-publish"})
	ch.Declare("refused", true, amqp.Table{"x-queue-type": "quorum", "x-dead-letter-exchange": "",
		"x-dead-letter-routing-key": "full"})
	ch.Declare("cycle", true, amqp.Table{"x-queue-type": "quorum", "x-dead-letter-exchange": "", "x-message-ttl": 0})
	nodes[0].put("policies/%2f/one", `{"pattern":"^(moved|converted)","definition":{"ha-mode":"exactly","ha-params":1}}`)
	ch.Declare("moved", true, amqp.Table{"x-dead-letter-exchange": "missing"})
	ch.Declare("converted", true, amqp.Table{"x-dead-letter-exchange": "missing"})
	ch.Publish("cycle", amqp.Persistent, "a", "b")
	for _, queue := range []string{"refused", "moved", "converted"} {
		rejectAll(t, ch, queue, "a", "b")
	}
	check := func(n *node) {
		n.awaitParked("refused", "target_full", 2)
		n.awaitParked("cycle", "cycle", 2)
		n.awaitParked("converted", "unroutable", 2)
	}
	check(nodes[1])
	nodes[1].put("policies/%2f/ha", `{"pattern":"^converted","priority":1,"definition":{"ha-mode":"all"}}`)
	eventually(t, "both mirrors are in sync", func() bool { return len(nodes[1].queueInfo("converted").InSync) == 2 })
	nodes[1].startMove("moved", nodes[1].name(1))
	nodes[1].awaitMoveEnd("moved")
	nodes[1].awaitParked("moved", "unroutable", 2)
	nodes[0].Kill()
	check(nodes[1])
	nodes[0].Start()
	for _, n := range nodes {
		n.Kill()
	}
	for _, n := range nodes {
		n.Start()
	}
	check(nodes[2])
	nodes[2].mustRun("ctl", "redrive_parked converted")
	expectBodies(t, nodes[2].open(), "converted", "a b")
}

// A target that stays full must not make each restart send the whole backlog to the other targets again.
func TestParkedMessagesReachEachTargetOnce(t *testing.T) {
	for _, size := range []int{1, 3} {
		testcluster.RunCase(t, fmt.Sprint(size, " nodes"), func(t *testing.T) { testEachTargetOnce(t, size) })
	}
}

func testEachTargetOnce(t *testing.T, size int) {
	nodes := startCluster(t, size)
	n, ch := nodes[0], nodes[0].open()
	bind := func(queue string, args amqp.Table) {
		ch.Declare(queue, true, args)
		ch.Bind(queue, "", "amq.fanout")
	}
	restart := func() {
		n.Stop()
		n.Start()
		time.Sleep(time.Minute)
		ch = n.open()
	}
	bind("retry", nil)
	bind("full", amqp.Table{"x-max-length": 1, "x-overflow": "reject-publish"})
	ch.Declare("work", true, amqp.Table{"x-dead-letter-exchange": "amq.fanout"})
	rejectAll(t, ch, "work", "a", "b", "c")
	n.awaitParked("work", "target_full", 2)
	restart()
	expectBodies(t, ch, "retry", "a b c")
	if err := ch.Pull("full").Ack(false); err != nil {
		t.Fatal(err)
	}
	n.awaitParked("work", "target_full", 1)
	restart()
	n.awaitResponse(":15672/api/queues/%2f/retry", `"messages_stored":0`)

	bind("replacement", nil)
	n.mustRun("ctl", "delete_queue full")
	n.awaitResponse(":15672/api/queues/%2f/replacement", `"messages_stored":1`)

	// One of two full targets is replaced.
	for _, name := range []string{"stays", "goes"} {
		bind(name, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	}
	rejectAll(t, ch, "work", "d")
	n.awaitParked("work", "target_full", 1)
	bind("successor", nil)
	n.mustRun("ctl", "delete_queue goes")
	n.awaitResponse(":15672/api/queues/%2f/successor", `"messages_stored":1`)
}

func TestParkedCommands(t *testing.T) { testcluster.Run(t, testParkedCommands) }

func testParkedCommands(t *testing.T) {
	nodes := startCluster(t, 2)
	ch, n := nodes[0].open(), nodes[1]
	ch.Declare("work", true, amqp.Table{"x-dead-letter-exchange": "missing"})
	ch.Declare("failed", true, nil)
	rejectAll(t, ch, "work", "a", "b", "c")
	n.awaitParked("work", "unroutable", 3)
	ch.Publish("work", amqp.Persistent, "ready")
	expectText(t, n.mustRun("ctl", "list_parked"), "queue\twork\t3\t3\t"+`{"unroutable":3}`)
	expectText(t, n.mustRun("ctl", "list_parked work"), "unroutable\trejected\tfalse\twork\tc")
	n.awaitResponse(":15672/api/leveret/queues/%2f/work/messages?state=dead_letter", `"state":"parked"`)
	nodes[0].awaitResponse(":15692/metrics", `rabbitmq_queue_messages_parked{reason="unroutable"} 3`)
	n.expectDoctor(t, "parked_messages", "3 messages: messages are parked", "leveret ctl purge_parked work")
	n.expectExit(69, "redrive_parked work --to typo", "still parked: 3")
	expectText(t, n.mustRun("ctl", "redrive_parked work --to failed --limit 1"), "Redriven: 1.")
	expectBodies(t, ch, "failed", "a")

	ch.Declare("mqtt-subscription-tillqos1", true, nil)
	ch.Publish("mqtt-subscription-tillqos1", amqp.Persistent, "price")
	nodes[0].put("leveret/alarms/disk", "")
	commands := []string{"purge_parked work", "delete_queue mqtt-subscription-tillqos1"}
	for _, command := range commands {
		nodes[0].awaitLogLine("disk alarm", command)
		n.awaitResponse(":15672/api/leveret/attention", "idle_backlog", "delete them with `leveret ctl "+command)
	}
	expectText(t, n.mustRun("ctl", "purge_parked work"), "(messages: 2)", "Deleted: 2.")
	expectBodies(t, ch, "work", "ready")
}

func TestUndeliverableMQTTMessagesAreParked(t *testing.T) {
	testcluster.Run(t, testUndeliverableMQTTMessagesAreParked)
}

func testUndeliverableMQTTMessagesAreParked(t *testing.T) {
	nodes := startClusterWith(t, 2, sessionConfig)
	connect := persistentConnect("small", 600)
	connect.Properties = append(connect.Properties, mqtttest.Int(mqtttest.MaxPacketSize, 100))
	c := nodes[0].connectMQTT5(connect)
	c.Subscribe("firmware", 1)
	c.Close()
	c = nodes[1].connectMQTT5(connect)
	nodes[0].publishMQTT("firmware", strings.Repeat("x", 200), "small")
	expectPayloads(t, c, "small")
	nodes[0].awaitResponse(":15672/api/queues/%2f/mqtt-subscription-smallqos1", `"parked_reasons":{"undeliverable":1}`)

	nodes[0].connectMQTT5(persistentConnect("keeper", 600)).Subscribe("$share/g/jobs", 1)
	worker := nodes[1].connectMQTT5(mqtttest.Packet{ClientID: "worker", CleanStart: true})
	worker.Subscribe("$share/g/jobs", 2)
	sender := nodes[0].connectMQTT5(mqtttest.Packet{ClientID: "sender", CleanStart: true})
	for id := range uint16(2) { // one for each member
		sender.Send(mqtttest.Packet{Type: mqtttest.Publish, Topic: "jobs", QoS: 2, ID: id + 1})
		sender.Expect(mqtttest.Pubrec)
	}
	worker.Expect(mqtttest.Publish)
	worker.Close()
	nodes[0].awaitResponse(":15672/api/queues?name=mqtt-share&page=1", `"parked_reasons":{"undeliverable":1}`)
}

func TestDueMessagesWaitForABinding(t *testing.T) {
	for _, size := range []int{1, 3} {
		testcluster.RunCase(t, fmt.Sprint(size, " nodes"), func(t *testing.T) { testDueMessagesWaitForABinding(t, size) })
	}
}

func testDueMessagesWaitForABinding(t *testing.T, size int) {
	nodes := startCluster(t, size)
	ch, n := nodes[0].open(), nodes[size-1]
	err := ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "direct"})
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"remind", "typo"} {
		ch.Send("later", key, amqp.Publishing{Body: []byte(key), Headers: amqp.Table{"x-delay": 10}})
	}
	awaitParked := func(count int) {
		n.awaitResponse(":15672/api/exchanges/%2f/later", fmt.Sprintf(`"messages_delayed":%d,"messages_parked":%d`, count, count))
	}
	awaitParked(2)
	nodes[0].Stop()
	nodes[0].Start()
	awaitParked(2)
	n.awaitResponse(":15672/api/exchanges/%2f/later", `"parked_reasons":{"unroutable":2}`)
	n.awaitResponse(":15672/api/leveret/attention", "parked_messages", "purge_parked --exchange later")
	ch = n.open()
	ch.Declare("reminders", true, nil)
	ch.Bind("reminders", "remind", "later")
	awaitParked(1)
	expectBodies(t, ch, "reminders", "remind")
	expectText(t, n.mustRun("ctl", "list_parked --exchange later"), "unroutable\ttypo\t4")
	n.mustRun("ctl", "purge_parked --exchange later")
	awaitParked(0)
}

// The state queue of a new cluster does not know which targets already have a standalone node's due message.
func TestPartlyAcceptedDueMessageJoinsACluster(t *testing.T) {
	testcluster.Run(t, testPartlyAcceptedDueMessageJoinsACluster)
}

func testPartlyAcceptedDueMessageJoinsACluster(t *testing.T) {
	nodes := growStandalone(t, func(n *node) {
		ch := n.open()
		err := ch.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "fanout"})
		if err != nil {
			t.Fatal(err)
		}
		for queue, args := range map[string]amqp.Table{"open": nil, "full": {"x-max-length": 1, "x-overflow": "reject-publish"}} {
			ch.Declare(queue, true, args)
			ch.Bind(queue, "", "later")
		}
		ch.Publish("full", amqp.Persistent, "first")
		ch.Send("later", "", amqp.Publishing{Body: []byte("due"), DeliveryMode: amqp.Persistent, Headers: amqp.Table{"x-delay": 10}})
		n.awaitResponse(":15672/api/exchanges/%2f/later", `"parked_reasons":{"target_full":1}`)
		n.Stop()
	})
	time.Sleep(time.Minute)
	ch := nodes[1].open()
	if err := ch.Pull("full").Ack(false); err != nil {
		t.Fatal(err)
	}
	nodes[0].awaitResponse(":15672/api/exchanges/%2f/later", `"messages_delayed":0`)
	expectBodies(t, ch, "full", "due")
	expectBodies(t, ch, "open", "due")
}

func TestInvalidDueTimeCanBeCancelledAndReplayed(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startCluster(t, 3)
		awaitVoters(t, nodes)
		awaitClusterVersion(t, nodes)
		ch := nodes[0].open()
		ch.Declare("done", true, amqp.Table{"x-queue-type": "stream"})
		ch.Declare("jobs", true, amqp.Table{"x-queue-type": "quorum", "x-schedule-header": "due",
			"x-id-by": "header:id", "x-history-stream": "done"})
		for _, id := range []string{"a", "b"} {
			ch.Send("", "jobs", amqp.Publishing{Body: []byte(id), Headers: amqp.Table{"due": "tomorrow", "id": id}})
		}
		nodes[1].awaitParked("jobs", "invalid_due_time", 2)
		out := nodes[1].mustRun("queues", "cancel_message jobs a")
		if !strings.Contains(out, "Current matches: 1") || !strings.Contains(out, "Cancelled: 1") {
			t.Fatal(out)
		}
		nodes[0].Stop()
		nodes[1].awaitParked("jobs", "invalid_due_time", 1)
		nodes[1].mustRun("ctl", "redrive_parked jobs")
		ch = nodes[1].open()
		expectBodies(t, ch, "jobs", "b")
		nodes[1].awaitResponse(":15672/api/leveret/queues/%2f/done/tasks", `"cancelled"`, `"acked"`)
		nodes[1].mustRun("queues", "replay done --id b --result acked")
		expectBodies(t, ch, "jobs", "b")
	})
}

func TestInvalidDueTimeIsParkedUntilItsRedrive(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startCluster(t, 3)
		awaitVoters(t, nodes)
		awaitClusterVersion(t, nodes)
		ch, kinds := nodes[0].open(), []string{"classic", "quorum"}
		for _, kind := range kinds {
			ch.Declare(kind, true, amqp.Table{"x-queue-type": kind, "x-schedule-header": "due"})
			ch.Send("", kind, amqp.Publishing{Body: []byte("a"), DeliveryMode: 2, Headers: amqp.Table{"due": "tomorrow"}})
			nodes[1].awaitParked(kind, "invalid_due_time", 1)
		}
		nodes[0].Stop()
		ch = nodes[1].open()
		for _, kind := range kinds {
			nodes[1].awaitParked(kind, "invalid_due_time", 1)
			nodes[1].mustRun("ctl", "redrive_parked "+kind)
			nodes[1].awaitResponse(":15672/api/queues/%2f/"+kind, `"messages_ready":1`, `"messages_parked":0`)
			expectBodies(t, ch, kind, "a")
		}
	})
}
