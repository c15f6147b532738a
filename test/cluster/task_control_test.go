package cluster

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// controlTask sends a request below a queue's messages, and returns the response and any error as text.
func (n *node) controlTask(method, queue, rest, body string) string {
	got, err := n.Request(method, ":15672/api/leveret/queues/%2f/"+queue+"/messages"+rest, body)
	return fmt.Sprint(string(got), " ", err)
}

// TestRescheduleLeavesOneMessage reschedules tasks around their due times, and kills their node meanwhile.
func TestRescheduleLeavesOneMessage(t *testing.T) {
	testcluster.Run(t, testRescheduleLeavesOneMessage)
}

func testRescheduleLeavesOneMessage(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	const tasks = 40
	for _, queue := range []string{"classic", "quorum"} {
		ch := nodes[0].open()
		ch.Declare(queue, true, amqp.Table{"x-queue-type": queue, "x-id-by": "message-id", "x-schedule-header": "eta"})
		start := time.Now().Add(2 * time.Second)
		turn := func(i int) time.Time { return start.Add(time.Duration(i) * time.Millisecond) }
		for i := range tasks {
			ch.Send("", queue, amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: fmt.Sprint(i),
				Headers: amqp.Table{"eta": turn(i).UnixMilli() + []int64{1000, 0, 1, 3}[i%4]}})
		}
		submitTasks(t, ch, queue, "last")
		var requests sync.WaitGroup
		var killed atomic.Bool
		responses, tomorrow := make([]string, tasks), start.Add(24*time.Hour).UnixMilli()
		for i := range tasks {
			requests.Go(func() {
				time.Sleep(time.Until(turn(i)))
				responses[i] = nodes[1].controlTask("POST", queue, fmt.Sprint("/reschedule?id=", i), fmt.Sprintf(`{"at":%d}`, tomorrow))
				if i >= 8 && i%4 == 0 && !killed.Swap(true) {
					nodes[0].Kill()
				}
			})
		}
		requests.Wait()
		expectText(t, strings.Join(responses, ""), `"rescheduled":1`)
		nodes[0].Start()
		nodes[2].awaitTask(queue, "last", "ready")
		for i, response := range responses {
			found := nodes[2].controlTask("GET", queue, fmt.Sprint("?id=", i), "")
			if strings.Count(found, `"seq"`) != 1 ||
				strings.Contains(response, `"rescheduled":1`) && !strings.Contains(found, fmt.Sprint(`"due_at":`, tomorrow)) {
				t.Errorf("%s: after the response %s, task %d is %s", queue, response, i, found)
			}
			nodes[2].mustRun("queues", fmt.Sprint("run_message ", queue, " ", i))
		}
		if got := nodes[2].open().Drain(queue); len(got) != tasks+1 {
			t.Errorf("%s delivers %d messages, want %d", queue, len(got), tasks+1)
		}
	}
}

// TestMarksFollowTheQueue marks what a worker has prefetched while a node is down, and then moves the queue
// to that node, or kills the leader. The worker stays connected.
func TestMarksFollowTheQueue(t *testing.T) { testcluster.Run(t, testMarksFollowTheQueue) }

func testMarksFollowTheQueue(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	awaitVoters(t, nodes)
	nodes[2].open().Declare("history", true, amqp.Table{"x-queue-type": "stream"})
	for _, queue := range []string{"classic", "quorum"} {
		nodes[0].open().Declare(queue, true, amqp.Table{"x-queue-type": queue, "x-id-by": "message-id", "x-history-stream": "history"})
		nodes[1].Kill()
		worker, ids := nodes[2].open(), []string{"acked", "requeued", "rejected", "lost"}
		submitTasks(t, worker, queue, ids...)
		held := client.Take(t, worker.Deliveries(queue, false), len(ids))
		for _, id := range ids {
			expectText(t, nodes[2].controlTask("DELETE", queue, "?held=cancel&id="+id, ""), `"marked":1`)
		}
		nodes[1].Start()
		awaitVoters(t, nodes)
		if queue == "classic" {
			nodes[2].mustRun("queues", "move classic "+nodes[1].name(1))
		} else {
			eventually(t, "all replicas are online", func() bool { return len(nodes[0].queueInfo(queue).Online) == 3 })
			nodes[0].Kill()
		}
		nodes[2].awaitTask(queue, "acked", "unacknowledged")
		expectText(t, nodes[2].controlTask("GET", queue, "?id=acked", ""), `"marked":true`)
		if held[0].Ack(false) != nil || held[1].Reject(true) != nil || held[2].Reject(false) != nil {
			t.Fatal("the worker has lost its channel")
		}
		nodes[2].awaitTask(queue, "acked", "finished acked")
		worker.Close()
		for _, id := range ids[1:] {
			nodes[2].awaitTask(queue, id, "finished cancelled")
		}
		ch := nodes[2].open()
		submitTasks(t, ch, queue, "lost")
		if got := ch.Drain(queue); len(got) != 1 || got[0].Redelivered {
			t.Errorf("%s delivers %v, want only the later message", queue, got)
		}
	}
}
