package cluster

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// startOrderCluster starts three nodes, which lead the history h, the queue q and its dead-letter queue.
func startOrderCluster(t *testing.T) []*node {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	nodes[0].open().Declare("h", true, streamWithReplicas(3))
	nodes[2].open().Declare("dead", true, quorumArguments(3))
	eventually(t, "the policy is set", func() bool { // once the cluster version is committed
		_, err := nodes[0].Request("PUT", ":15672/api/policies/%2F/q", `{"pattern":"^q$","definition":{
			"id-by":"message-id","key-by":"header:order","history-stream":"h","task-events":"celeryev",
			"dead-letter-exchange":"","dead-letter-routing-key":"dead"}}`)
		return err == nil
	})
	nodes[1].open().Declare("q", true, quorumArguments(3))
	awaitSameDefinitions(t, nodes)
	return nodes
}

// submitOrders publishes the tasks 0 to count-1, each with the key "order" and its number.
func submitOrders(n *node, count int, headers amqp.Table) {
	ch := n.open()
	for i := range count {
		m := amqp.Publishing{MessageId: fmt.Sprint(i), DeliveryMode: amqp.Persistent, Body: []byte("charge"),
			Headers: amqp.Table{"order": fmt.Sprint("order", i)}}
		for name, value := range headers {
			m.Headers[name] = value
		}
		ch.Send("", "q", m)
	}
	eventually(n.t, "the tasks are queued", func() bool { return n.backlog("q") == count })
}

// settleOrders acknowledges or rejects all ready tasks, and returns their IDs.
func settleOrders(n *node, succeeds bool) (ids []string) {
	ch := n.open()
	for {
		d, ok, err := ch.Get("q", false)
		if err == nil && ok && succeeds {
			err = d.Ack(false)
		} else if err == nil && ok {
			err = d.Reject(false)
		}
		if err != nil {
			n.t.Fatal(err)
		} else if !ok {
			return ids
		}
		ids = append(ids, d.MessageId)
	}
}

func awaitUnresolved(n *node, want int) {
	n.t.Helper()
	eventually(n.t, fmt.Sprint(want, " failures are unresolved"), func() bool {
		var groups api.FailureGroups
		body, err := n.Request("GET", ":15672/api/leveret/queues/%2F/h/failures/groups", "")
		return err == nil && json.Unmarshal(body, &groups) == nil && groups.Total == want
	})
}

func expectOutput(n *node, args string, want ...string) {
	n.t.Helper()
	out, err := n.tool("queues", args)
	if slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(out, text) }) || err != nil {
		n.t.Fatalf("%s printed %q, %v; want %q", args, out, err, want)
	}
}

func expectOneRunEach(t *testing.T, ids []string, count int) {
	t.Helper()
	slices.Sort(ids)
	if ran := len(ids); ran != count || len(slices.Compact(ids)) != count {
		t.Fatalf("%d runs of %d tasks, want each of %d once", ran, len(slices.Compact(ids)), count)
	}
}

// TestRecoveryRunsEachTaskOnce replays and redrives the same failures at once, and again after each leader has failed.
func TestRecoveryRunsEachTaskOnce(t *testing.T) { testcluster.Run(t, testRecoveryRunsEachTaskOnce) }

func testRecoveryRunsEachTaskOnce(t *testing.T) {
	const tasks = 150 // more than one batch
	nodes := startOrderCluster(t)
	n := nodes[2]
	submitOrders(n, tasks, nil)
	settleOrders(n, false)
	awaitUnresolved(n, tasks)
	expectOutput(n, "replay h --result failed", "Replayed: 150.") // too early
	expectOneRunEach(t, settleOrders(n, false), tasks)
	eventually(t, "each task has two dead letters", func() bool { return n.backlog("dead") == 2*tasks })
	expectOutput(n, "find_task order7", "Task 7: failed", "replayed (by ", "user guest", "dead_lettered (from q, reason rejected)")
	expectOutput(n, "redrive dead --dry-run", "would redrive: 150.", "150 superseded")

	var jobs sync.WaitGroup
	for _, args := range []string{"replay h --result failed", "redrive dead"} {
		jobs.Go(func() {
			if out, err := n.tool("queues", args); err != nil {
				t.Errorf("%s: %s, %v", args, out, err)
			}
		})
	}
	jobs.Wait()
	nodes[1].Kill()
	awaitUnresolved(n, tasks)
	expectOutput(n, "replay h --result failed --dry-run", "would replay: 0.", "150 waiting")
	expectOutput(n, "replay h --result failed", "Replayed: 0.")
	nodes[1].Start()
	awaitVoters(t, nodes)

	expectOneRunEach(t, settleOrders(n, true), tasks)
	awaitUnresolved(n, 0)
	nodes[0].Kill()
	awaitUnresolved(n, 0)
	expectOutput(n, "replay h --result failed", "Replayed: 0.", "150 succeeded")
	expectOutput(n, "redrive dead", "Redriven: 0.", "150 succeeded")
	expectOutput(n, "find_task 7", "Task 7: succeeded")
	expectOutput(n, "replay h --id 7 --repeat", "Replayed: 3.")
}

// TestReplayCountsPendingHistory redrives dead letters while the success of their tasks is not in the stream yet.
func TestReplayCountsPendingHistory(t *testing.T) { testcluster.Run(t, testReplayCountsPendingHistory) }

func testReplayCountsPendingHistory(t *testing.T) {
	n := startOrderCluster(t)[2]
	submitOrders(n, 2, nil)
	settleOrders(n, false)
	awaitUnresolved(n, 2)
	expectOutput(n, "replay h --id 0", "Replayed: 1.")
	if _, err := n.Request("DELETE", ":15672/api/queues/%2F/h", ""); err != nil {
		t.Fatal(err)
	}
	settleOrders(n, true)
	expectOutput(n, "redrive dead", "Redriven: 1.", "1 succeeded")
	if ids := settleOrders(n, true); !slices.Equal(ids, []string{"1"}) {
		t.Errorf("the redrive ran %v", ids)
	}
	found := getJSON[api.TaskSearch](n, "/api/leveret/tasks/%2F?q=0")
	if len(found.Items) != 1 || len(found.Unsearched) != 1 || found.Unsearched[0].Queue != "h" {
		t.Errorf("without the stream, the search found %+v", found)
	}
}

// TestEventsAmendTheHistory sends Celery's events before and after the acknowledgement, and during a failover.
func TestEventsAmendTheHistory(t *testing.T) { testcluster.Run(t, testEventsAmendTheHistory) }

func testEventsAmendTheHistory(t *testing.T) {
	nodes := startOrderCluster(t)
	n := nodes[2]
	events := n.open()
	if err := events.ExchangeDeclare("celeryev", "topic", true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	send := func(body string) { events.Send("celeryev", "task.multi", amqp.Publishing{Body: []byte(body)}) }
	failed := func(id int) string {
		return fmt.Sprintf(`{"type":"task-failed","uuid":"%d","hostname":"celery@w1","exception":"KeyError('order %[1]d')",`+
			`"traceback":"Traceback:\n  line 7"}`, id)
	}
	submitOrders(n, 5, amqp.Table{"task": "shop.charge"})
	first := n.open().Pull("q")
	send(failed(0))
	time.Sleep(3 * time.Second)
	if err := first.Ack(false); err != nil {
		t.Fatal(err)
	}
	settleOrders(n, true)
	awaitUnresolved(n, 1)

	nodes[0].Kill()
	send(`[7, {"type":"task-failed","uuid":4}, ` + failed(1) + `,` + failed(2) + `,` + failed(99) +
		`, {"type":"task-succeeded","uuid":"3"}]`)
	send(`[` + failed(4))
	send("\x82\xa4type") // MessagePack
	n.awaitLogged("event_serializer")
	awaitUnresolved(n, 3)
	expectOutput(n, "list_failures h --groups", "\t3\tq\tshop.charge\tKeyError('order #')")
	expectOutput(n, "find_task 1", "Task 1: failed", "raised (by celery@w1, error KeyError('order 1'))", "  line 7")
	expectOutput(n, "find_task 3", "Task 3: succeeded")
	expectOutput(n, "find_task 4", "Task 4: finished")
	expectOutput(n, "list_tasks h --totals", "shop.charge\t5\t2\t3\t0\t")

	expectOutput(n, "dismiss_failures h --id 2", "Dismissed: 1.")
	awaitUnresolved(n, 2)
	group := getJSON[api.FailureGroups](n, "/api/leveret/queues/%2F/h/failures/groups").Items[0].ID
	expectOutput(n, "replay h --group "+group, "Replayed: 2.", "1 dismissed")
	expectOneRunEach(t, settleOrders(n, true), 2)
	awaitUnresolved(n, 0)
	expectOutput(n, "replay h --all", "Replayed: 0.")
	expectOutput(n, "replay h --result dismissed", "Replayed: 1.")
}

func TestReplayWarnsBeforeItPushesTasksOut(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := startCluster(t, 1)[0]
		ch := n.open()
		ch.Declare("h", true, amqp.Table{"x-queue-type": "stream"})
		ch.Declare("q", true, amqp.Table{"x-id-by": "message-id", "x-history-stream": "h", "x-max-length": 2})
		submitOrders(n, 2, nil)
		settleOrders(n, false)
		awaitUnresolved(n, 2)
		ch.Publish("q", amqp.Persistent, "waiting")
		expectOutput(n, "replay h --result failed", `"q" will exceed max-length and remove its oldest messages (messages: 1)`)
	})
}
