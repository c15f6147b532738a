package cluster

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestWorkPendingHistorySurvives finishes messages while the node of their history stream is down. The pending copies
// must survive the conversion to a mirrored queue, a leader kill and the restore of all nodes, and their messages must
// not be delivered again.
func TestWorkPendingHistorySurvives(t *testing.T) { testcluster.Run(t, testWorkPendingHistorySurvives) }

func testWorkPendingHistorySurvives(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	nodes[2].open().Declare("history", true, amqp.Table{"x-queue-type": "stream", "x-initial-cluster-size": 1})
	ch := nodes[0].open()
	ch.Declare("dead", true, nil)
	queues := map[string]amqp.Table{"classic": {}, "quorum": quorumArguments(3)}
	for queue, arguments := range queues {
		maps.Copy(arguments, amqp.Table{"x-history-stream": "history",
			"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
		ch.Declare(queue, true, arguments)
	}
	awaitSameDefinitions(t, nodes)
	nodes[2].backUp()
	nodes[2].Kill()

	want := map[string]bool{}
	for queue := range queues {
		ch.Publish(queue, amqp.Persistent, "acked", "rejected")
		if acked, rejected := ch.Pull(queue), ch.Pull(queue); acked.Ack(false) != nil || rejected.Reject(false) != nil {
			t.Fatalf("cannot settle the messages of %s", queue)
		}
		want[queue+" acked acked"], want[queue+" rejected rejected"] = true, true
	}
	eventually(t, "both dead letters have arrived", func() bool { return nodes[0].backlog("dead") == 2 })
	eventually(t, "the policy is set", func() bool {
		_, err := nodes[0].Request("PUT", ":15672/api/policies/%2f/ha", `{"pattern":"^classic$","definition":{"ha-mode":"all"}}`)
		return err == nil
	})
	eventually(t, "the classic queue has a mirror", func() bool { return len(nodes[0].queueInfo("classic").InSync) > 0 })
	nodes[0].Kill()
	nodes[0].Start()
	for queue := range queues {
		nodes[1].open().Publish(queue, amqp.Persistent, "waiting")
	}
	nodes[0].backUp()
	nodes[1].backUp()
	loseDisks(nodes[0], nodes[1])
	nodes[2].removeData("")
	follow(t, "operate/backup-and-recovery.md", "Restore all nodes of a cluster", "", nodes...)

	ch = nodes[1].open()
	ch.Prefetch(window)
	for queue := range queues {
		if d := client.Take(t, ch.Deliveries(queue, false), 1)[0]; string(d.Body) != "waiting" {
			t.Errorf("%s has delivered the finished message %q again", queue, d.Body)
		}
	}
	copies := ch.Subscribe("history", "", false, amqp.Table{"x-stream-offset": "first"})
	for seen := map[string]bool{}; len(seen) < len(want); { // a failover may duplicate a copy
		d := client.Take(t, copies, 1)[0]
		outcome, _ := d.Headers["x-outcome"].(amqp.Table)
		got := fmt.Sprintf("%v %s %v", outcome["queue"], d.Body, outcome["result"])
		if seen[got] = true; !want[got] {
			t.Fatalf("the history has the queue, body and result %q", got)
		}
	}
}

// TestWorkHistoryYieldsToAlarms checks that finished messages do not hold the space that an alarm waits for.
func TestWorkHistoryYieldsToAlarms(t *testing.T) { testcluster.Run(t, testWorkHistoryYieldsToAlarms) }

func testWorkHistoryYieldsToAlarms(t *testing.T) {
	n := startCluster(t, 1)[0]
	request := func(method, path string) string {
		body, err := n.Request(method, ":15672/api/"+path, "")
		if err != nil {
			t.Fatal(err)
		}
		return string(body)
	}
	ch := n.open()
	ch.Declare("history", true, amqp.Table{"x-queue-type": "stream"})
	ch.Declare("q", true, amqp.Table{"x-history-stream": "history"})
	large := strings.Repeat("x", 1<<20)
	ch.Publish("q", amqp.Persistent, large, "2", large, "small")
	finishDuring := func(alarm, want string) {
		request("PUT", "leveret/alarms/"+alarm)
		if err := ch.Pull("q").Ack(false); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(want, `"pending":1`) {
			time.Sleep(12 * time.Second) // longer than a large copy lasts
		}
		eventually(t, want, func() bool { return strings.Contains(request("GET", "queues/%2f/q"), want) })
		request("DELETE", "leveret/alarms/"+alarm)
	}
	finishDuring("disk", `"pending":0,"copied":0,"dropped":1`)
	finishDuring("memory", `"pending":0,"copied":1,"dropped":1`)
	request("DELETE", "queues/%2f/history")
	finishDuring("memory", `"pending":0,"copied":1,"dropped":2`)
	finishDuring("disk", `"pending":1,"copied":1,"dropped":2`)
}
