package cluster

import (
	"strconv"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestMoveKeepsScheduleAndGroups moves a queue there and back while it has a scheduled message and
// a blocked group, and reads their state with the CLI on a third node.
func TestMoveKeepsScheduleAndGroups(t *testing.T) { testcluster.Run(t, testMoveKeepsScheduleAndGroups) }

func testMoveKeepsScheduleAndGroups(t *testing.T) {
	nodes := startClusterWith(t, 3, singleCopies)
	home, observer := nodes[0], nodes[1]
	home.open().Declare("q", true, amqp.Table{"x-schedule-header": "at", "x-group-by": "header:k", "x-max-in-flight": 5})
	ch, due := observer.open(), time.Now().Add(time.Hour).UnixMilli()
	ch.Send("", "q", amqp.Publishing{Body: []byte("later"), Headers: amqp.Table{"k": "a", "at": due}})
	for _, body := range []string{"a1", "a2", "b1"} {
		ch.Send("", "q", amqp.Publishing{Body: []byte(body), Headers: amqp.Table{"k": body[:1]}})
	}
	deliveries := ch.Deliveries("q", false)
	held := client.Take(t, deliveries, 2)
	for _, to := range []int{2, 0} {
		home.startMove("q", nodes[to].name(to))
		if at := home.awaitMoveEnd("q"); at != nodes[to].name(to) {
			t.Fatalf("the queue is on %s, want %s", at, nodes[to].name(to))
		}
		eventually(t, "the consumer has its deliveries again", func() bool {
			output, _ := observer.tool("ctl", "-s list_queues messages_unacknowledged messages_scheduled "+
				"messages_ready messages_deliverable max_in_flight groups_blocked")
			return output == "2\t1\t1\t2\t5\t1\n"
		})
		expectText(t, observer.mustRun("queues", "list_scheduled q --formatter json"), strconv.FormatInt(due, 10), "later")
		expectText(t, observer.mustRun("queues", "list_groups q --blocked"), "\na\t1\t1\tin_flight\t")
		expectText(t, string(observer.get(":15672/api/leveret/queues/%2f/q/explain")), `"groups_blocked"`, `"scheduled"`)
	}
	if err := held[0].Ack(false); err != nil {
		t.Fatal(err)
	}
	if d := client.Take(t, deliveries, 1)[0]; string(d.Body) != "a2" || d.Redelivered {
		t.Errorf("the next delivery is %q, redelivered: %v", d.Body, d.Redelivered)
	}
	expectText(t, observer.mustRun("ctl", "purge_queue q"), `scheduled messages of queue "q" (messages: 1)`)
}
