package cluster

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// findTask returns the distinct states and results of the messages with an ID, because a failover can
// copy a message to the history twice. After an error it returns its text.
func (n *node) findTask(queue, id string) string {
	body, err := n.Request(http.MethodGet, ":15672/api/leveret/queues/%2f/"+queue+"/messages?id="+id, "")
	var found struct {
		Items []struct {
			State   string
			Outcome struct{ Result string }
		}
		History struct{ Error string }
	}
	if err == nil {
		err = json.Unmarshal(body, &found)
	}
	if err != nil {
		return err.Error()
	}
	var states []string
	for _, m := range found.Items {
		states = append(states, strings.TrimSpace(m.State+" "+m.Outcome.Result))
	}
	return strings.Join(slices.Compact(states), ", ") + found.History.Error
}

func (n *node) awaitTask(queue, id, want string) {
	n.t.Helper()
	eventually(n.t, fmt.Sprintf("task %s of queue %s is %q", id, queue, want), func() bool { return n.findTask(queue, id) == want })
}

// submitTasks publishes persistent messages whose ID is also their body, and waits for the confirms.
func submitTasks(t *testing.T, ch *client.Channel, queue string, ids ...string) {
	t.Helper()
	err := ch.Confirm(false)
	confirms := make([]*amqp.DeferredConfirmation, len(ids))
	for i := 0; i < len(ids) && err == nil; i++ {
		confirms[i], err = ch.PublishWithDeferredConfirm("", queue, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: ids[i], Body: []byte(ids[i])})
	}
	if err != nil || slices.ContainsFunc(confirms, func(c *amqp.DeferredConfirmation) bool { return !c.Wait() }) {
		t.Fatalf("the tasks for %s were not confirmed: %v", queue, err)
	}
}

// TestTaskHistorySurvivesFailover finds, cancels and replays through nodes that host neither the queue nor
// its stream, and kills the nodes that do.
//
//tier:race
func TestTaskHistorySurvivesFailover(t *testing.T) {
	testcluster.Run(t, testTaskHistorySurvivesFailover)
}

func testTaskHistorySurvivesFailover(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	nodes[0].put("policies/%2f/ha", `{"pattern":"^mirrored$","definition":{"ha-mode":"all"}}`)
	nodes[1].open().Declare("history", true, amqp.Table{"x-queue-type": "stream", "x-queue-leader-locator": "client-local"})
	queues := map[string]string{"classic": "classic", "mirrored": "classic", "quorum": "quorum"}
	for queue, kind := range queues {
		nodes[0].open().Declare(queue, true, amqp.Table{"x-queue-type": kind, "x-id-by": "message-id", "x-history-stream": "history"})
		ch := nodes[2].open()
		submitTasks(t, ch, queue, "failed", "cancelled", "later")
		if err := ch.Pull(queue).Reject(false); err != nil {
			t.Fatal(err)
		}
		for _, n := range nodes {
			n.awaitTask(queue, "failed", "finished rejected")
			n.awaitTask(queue, "later", "ready")
		}
	}
	eventually(t, "all replicas are in sync", func() bool {
		return len(nodes[0].queueInfo("mirrored").InSync) == 2 && len(nodes[0].queueInfo("quorum").Online) == 3 &&
			len(nodes[0].queueInfo("history").Online) == 3
	})
	for queue := range queues {
		body, err := nodes[2].Request(http.MethodDelete, ":15672/api/leveret/queues/%2f/"+queue+"/messages?id=cancelled", "")
		if err != nil || !strings.Contains(string(body), `"cancelled":1`) {
			t.Fatalf("cancel in %s: %s, %v", queue, body, err)
		}
	}
	nodes[0].Kill()
	nodes[2].awaitTask("mirrored", "cancelled", "finished cancelled")
	nodes[2].awaitTask("quorum", "cancelled", "finished cancelled")
	nodes[0].Start()
	nodes[2].awaitTask("classic", "cancelled", "finished cancelled")

	nodes[1].Kill()
	for queue := range queues {
		nodes[2].awaitTask(queue, "later", "ready")
		ch := nodes[2].open()
		if d := ch.Pull(queue); d.MessageId != "later" || d.Ack(false) != nil {
			t.Fatalf("%s delivers %q", queue, d.MessageId)
		}
		nodes[0].awaitTask(queue, "later", "finished acked")
	}
	_, err := nodes[0].Request(http.MethodPost, ":15672/api/leveret/queues/%2f/history/redrive", `{"filter":{"id":"failed"}}`)
	if err != nil {
		t.Fatal(err)
	}
	for queue := range queues {
		nodes[2].awaitTask(queue, "failed", "ready, finished rejected")
		if d := nodes[2].open().Pull(queue); string(d.Body) != "failed" || d.Headers["x-outcome"] != nil {
			t.Errorf("%s got the body %q and the headers %v", queue, d.Body, d.Headers)
		}
	}
}

// TestPendingHistorySurvivesConversion mirrors a queue whose copies wait for a missing stream, and then
// kills its leader.
func TestPendingHistorySurvivesConversion(t *testing.T) {
	testcluster.Run(t, testPendingHistorySurvivesConversion)
}

func testPendingHistorySurvivesConversion(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	const policy = `{"pattern":"^q$","definition":{"id-by":"message-id","history-stream":"history"%s}}`
	nodes[0].put("policies/%2f/p", fmt.Sprintf(policy, ""))
	ch := nodes[0].open()
	ch.Declare("q", true, nil)
	submitTasks(t, ch, "q", "before", "after")
	if err := ch.Pull("q").Ack(false); err != nil {
		t.Fatal(err)
	}
	ch.Ready("q") // the broker has now processed the acknowledgement
	nodes[0].put("policies/%2f/p", fmt.Sprintf(policy, `,"ha-mode":"all"`))
	eventually(t, "the queue has mirrors", func() bool { return len(nodes[1].queueInfo("q").InSync) == 2 })
	if _, err := nodes[1].Request(http.MethodDelete, ":15672/api/leveret/queues/%2f/q/messages?id=after", ""); err != nil {
		t.Fatal(err)
	}
	nodes[0].Kill()
	eventually(t, "the queue has a new leader", func() bool { return strings.HasPrefix(nodes[1].findTask("q", "before"), "finished") })
	nodes[1].open().Declare("history", true, amqp.Table{"x-queue-type": "stream"})
	nodes[2].awaitTask("q", "before", "finished acked")
	nodes[2].awaitTask("q", "after", "finished cancelled")
}

var historyTasks = flag.Int("history-tasks", 2000, "messages per phase of TestHistoryStreamDown")

// TestHistoryStreamDown checks that consumers continue while the node of an unreplicated history stream
// is down, and that the copies arrive afterwards. It logs their throughput.
func TestHistoryStreamDown(t *testing.T) { testcluster.Run(t, testHistoryStreamDown) }

func testHistoryStreamDown(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[1].open().Declare("history", true,
		amqp.Table{"x-queue-type": "stream", "x-initial-cluster-size": 1, "x-queue-leader-locator": "client-local"})
	nodes[0].open().Declare("q", true, amqp.Table{"x-id-by": "message-id", "x-history-stream": "history"})
	work := func(phase string) (lastID string) {
		ch, ids := nodes[0].open(), make([]string, *historyTasks)
		defer ch.Close()
		for i := range ids {
			ids[i] = phase + strconv.Itoa(i)
		}
		submitTasks(t, ch, "q", ids...)
		ch.Prefetch(1000)
		started, deliveries := time.Now(), ch.Deliveries("q", false)
		for left := len(ids); left > 0; left -= 100 {
			taken := client.Take(t, deliveries, min(left, 100))
			if err := taken[len(taken)-1].Ack(true); err != nil {
				t.Fatal(err)
			}
		}
		t.Logf("stream %s: %.0f messages per second", phase, float64(len(ids))/time.Since(started).Seconds())
		return ids[len(ids)-1]
	}
	nodes[2].awaitTask("q", work("up"), "finished acked")
	nodes[1].Kill()
	last := work("down")
	if got := nodes[2].findTask("q", last); !strings.Contains(got, "unreachable") {
		t.Errorf("with the stream down, the search reports %q", got)
	}
	nodes[1].Start()
	nodes[2].awaitTask("q", last, "finished acked")
}

// TestCancelledTaskStaysCancelled cancels a task that a worker has prefetched, and loses the worker with the leader.
func TestCancelledTaskStaysCancelled(t *testing.T) {
	testcluster.Run(t, testCancelledTaskStaysCancelled)
}

func testCancelledTaskStaysCancelled(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	expect := func(method, path, body, want string) {
		t.Helper()
		got, err := nodes[1].Request(method, ":15672/api/leveret/queues/%2f/"+path, body)
		if err != nil || !strings.Contains(string(got), want) {
			t.Fatalf("%s %s: got %s and %v, want %s", method, path, got, err, want)
		}
	}
	ch := nodes[0].open()
	nodes[1].open().Declare("history", true, amqp.Table{"x-queue-type": "stream"})
	ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-id-by": "message-id", "x-history-stream": "history"})
	submitTasks(t, ch, "q", "held", "other")
	ch.Pull("q")
	expect("DELETE", "q/messages?id=held&held=cancel", "", `"held":1,"unindexed":0,"marked":1}`)

	const delayed = "celery_delayed_delivery"
	if err := errors.Join(ch.ExchangeDeclare(delayed, "topic", true, false, false, false, nil),
		ch.ExchangeBind("amq.topic", "#.q", delayed, false, nil), ch.QueueBind("q", "#.q", "amq.topic", false, nil)); err != nil {
		t.Fatal(err)
	}
	expect("GET", "q/messages?id=countdown", "", `"warning":"Celery`)
	expect("DELETE", "q/messages?id=countdown", "", `"warning":"Celery`)

	nodes[0].Kill()
	nodes[0].Start()
	nodes[1].awaitTask("q", "held", "finished cancelled")
	ch = nodes[1].open()
	if err := ch.Pull("q").Reject(false); err != nil {
		t.Fatal(err)
	}
	nodes[1].awaitTask("q", "other", "finished rejected")
	expect("POST", "history/redrive", `{"filter":{"skip_cancelled":true}}`, `"id"`)
	if d := client.Take(t, ch.Deliveries("q", false), 1)[0]; d.MessageId != "other" {
		t.Errorf("the replay ran the task %q", d.MessageId)
	}
}
