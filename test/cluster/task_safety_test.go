package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestJobsDecideOneAtATime lets two redrives of one task reach its queue while the history stream does not respond.
func TestJobsDecideOneAtATime(t *testing.T) { testcluster.Run(t, testJobsDecideOneAtATime) }

func testJobsDecideOneAtATime(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	n, sources := nodes[1], []string{"dead", "dead2"}
	nodes[2].open().Declare("h", true, streamWithReplicas(1))
	ch := n.open()
	ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-id-by": "message-id", "x-history-stream": "h",
		"x-dead-letter-exchange": "amq.fanout"})
	for _, name := range sources {
		ch.Declare(name, true, quorumType)
		ch.Bind(name, "", "amq.fanout")
	}
	submitOrders(n, 1, nil)
	settleOrders(n, false)
	awaitUnresolved(n, 1)
	time.Sleep(time.Second) // the queue learns that the stream has the entry

	nodes[2].Freeze()
	for _, name := range sources {
		if _, err := n.Request("POST", ":15672/api/leveret/queues/%2F/"+name+"/redrive", "{}"); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(200 * time.Millisecond)
	nodes[2].Thaw()
	for _, name := range sources {
		n.awaitResponse(":15672/api/leveret/queues/%2F/"+name+"/redrive", `"state":"done"`)
	}
	expectOneRunEach(t, settleOrders(n, true), 1)
}

// TestEventAmendsOnlyItsUsersRun sends the events of a worker that had an earlier run of a task, but not the last one.
func TestEventAmendsOnlyItsUsersRun(t *testing.T) { testcluster.Run(t, testEventAmendsOnlyItsUsersRun) }

func testEventAmendsOnlyItsUsersRun(t *testing.T) {
	n := startOrderCluster(t)[2]
	n.put("users/other", `{"password":"other","tags":""}`)
	n.put("permissions/%2F/other", `{"configure":".*","write":".*","read":".*"}`)
	other := client.Open(t, strings.Replace(n.URL(), "guest:guest", "other:other", 1))
	other.Exchange("celeryev", "topic")
	submitOrders(n, 2, amqp.Table{"task": "shop.charge"})
	for range 2 {
		if err := other.Pull("q").Reject(false); err != nil {
			t.Fatal(err)
		}
	}
	awaitUnresolved(n, 2)
	expectOutput(n, "replay h --id 0", "Replayed: 1.")
	expectOneRunEach(t, settleOrders(n, true), 1)
	awaitUnresolved(n, 1)

	other.Send("celeryev", "task.multi",
		amqp.Publishing{Body: []byte(`[{"type":"task-failed","uuid":"0"},{"type":"task-succeeded","uuid":"1"}]`)})
	n.awaitResponse(":15672/api/leveret/tasks/%2F?q=1", `"status":"succeeded"`)
	expectOutput(n, "find_task 0", "Task 0: finished")
}

func TestReplaySendsTheLastRetry(t *testing.T) {
	for _, restart := range []bool{false, true} {
		for first, name := range []string{"in order", "retry first"} {
			t.Run(fmt.Sprintf("%s, restart=%t", name, restart), func(t *testing.T) {
				testcluster.Run(t, func(t *testing.T) { testReplaySendsTheLastRetry(t, first, restart) })
			})
		}
	}
}

// The worker, the queue's leader and the stream's leader are on three nodes. Run first is acknowledged first.
func testReplaySendsTheLastRetry(t *testing.T, first int, restart bool) {
	nodes := startOrderCluster(t)
	n := nodes[2]
	ch := n.open()
	ch.Exchange("celeryev", "topic")
	deliveries, err := ch.Consume("q", "worker", false, false, false, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	var runs []amqp.Delivery
	for retries := range 2 {
		ch.Send("", "q", amqp.Publishing{MessageId: "t", DeliveryMode: amqp.Persistent,
			Body: fmt.Append(nil, "run ", retries), Headers: amqp.Table{"task": "shop.charge", "retries": retries}})
		runs = append(runs, <-deliveries)
		if time.Sleep(time.Second); restart && retries == 0 { // the next leader does not know when it was delivered
			nodes[1].Restart()
			time.Sleep(15 * time.Second)
		}
	}
	for i, event := range []string{"task-retried", "task-failed"} {
		if err := runs[(first+i)%2].Ack(false); err != nil {
			t.Fatal(err)
		}
		ch.Send("celeryev", "task.multi", amqp.Publishing{Body: []byte(`{"type":"` + event + `","uuid":"t"}`)})
		time.Sleep(time.Second)
	}
	awaitUnresolved(n, 1)
	n.awaitResponse(":15672/api/leveret/tasks/%2F?q=t", `"event":"retried"`)
	expectOutput(n, "replay h --result failed", "Replayed: 1.")
	if body := string((<-deliveries).Body); body != "run 1" {
		t.Errorf("the replay has sent %q", body)
	}
}

func TestEventsAfterRestart(t *testing.T) { testcluster.Run(t, testEventsAfterRestart) }

func testEventsAfterRestart(t *testing.T) {
	n := startOrderCluster(t)[2]
	n.Restart()
	submitOrders(n, 1, amqp.Table{"task": "shop.charge"})
	settleOrders(n, true)
	ch := n.open()
	ch.Exchange("celeryev", "topic")
	ch.Send("celeryev", "task.failed", amqp.Publishing{Body: []byte(`{"type":"task-failed","uuid":"0"}`)})
	awaitUnresolved(n, 1)
}

// startArchivedHistory returns a node whose history is only in the archive, and has no index. The tasks 0 to 2 have
// failed and have dead letters, and the task 1 has succeeded afterwards.
func startArchivedHistory(t *testing.T) *node {
	nodes := startClusterWith(t, 3, testcluster.StartObjectStore(t).Config("cold"))
	awaitVoters(t, nodes)
	n := nodes[0]
	n.put("policies/%2F/h", `{"pattern":"^h$","apply-to":"queues","definition":
		{"archive":"cold","local-max-length-bytes":1,"stream-max-segment-age":"2s"}}`)
	ch := n.open()
	ch.Declare("h", true, streamWithReplicas(3))
	ch.Declare("dead", true, quorumType)
	ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-id-by": "message-id", "x-history-stream": "h",
		"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	archive := func(entries int) {
		n.awaitArchive("h", "the upload", func(s archiveStatus) bool { return s.Archived == entries })
	}
	submitOrders(n, 3, nil)
	settleOrders(n, false)
	archive(3)
	expectOutput(n, "replay h --id 1", "Replayed: 1.")
	expectOneRunEach(t, settleOrders(n, true), 1)
	archive(4)
	submitTasks(t, ch, "q", "newest") // whose segment stays on the disk
	settleOrders(n, true)
	archive(5)
	n.awaitArchive("h", "local retention", func(s archiveStatus) bool { return s.LocalFirst >= 4 })
	time.Sleep(time.Minute) // the followers delete their segments too

	for _, n := range nodes {
		n.Stop()
		n.removeData(persistence.IndexDir)
	}
	launchCluster(t, nodes)
	n.awaitResponse(":15672/api/leveret/queues/%2F/h/failures", `"items":[]`, `"unindexed":`)
	if got := getJSON[api.Failures](n, "/api/leveret/queues/%2F/h/failures").Unindexed; got < 4 {
		t.Fatalf("%d entries are unindexed, want all of the tasks 0 to 2", got)
	}
	return n
}

func expectRuns(n *node, want ...string) {
	n.t.Helper()
	if ids := settleOrders(n, true); !slices.Equal(ids, want) {
		n.t.Errorf("the tasks %v have run, want %v", ids, want)
	}
}

func TestReplayIndexesTheArchive(t *testing.T) { testcluster.Run(t, testReplayIndexesTheArchive) }

func testReplayIndexesTheArchive(t *testing.T) {
	n := startArchivedHistory(t)
	expectOutput(n, "replay h --result failed", "Replayed: 2.", "1 succeeded")
	expectRuns(n, "0", "2")
}

func TestRedriveIndexesTheArchive(t *testing.T) { testcluster.Run(t, testRedriveIndexesTheArchive) }

func testRedriveIndexesTheArchive(t *testing.T) {
	n := startArchivedHistory(t)
	expectOutput(n, "redrive dead", "Redriven: 2.", "1 succeeded")
	expectRuns(n, "0", "2")
}

// TestAMQP10ErrorReachesHistory rejects tasks with an error, on their queue's node and on another one.
func TestAMQP10ErrorReachesHistory(t *testing.T) { testcluster.Run(t, testAMQP10ErrorReachesHistory) }

func testAMQP10ErrorReachesHistory(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	ch := nodes[0].open()
	ch.Declare("h", true, streamWithReplicas(3))
	ch.Declare("dead", true, quorumType)
	nodes[0].put("policies/%2F/single", `{"pattern":"^single$","definition":{"ha-mode":"exactly","ha-params":1}}`)
	failures := 0
	for _, queue := range []string{"single", "classic", "quorum"} {
		ch.Declare(queue, true, amqp.Table{"x-queue-type": strings.Replace(queue, "single", "classic", 1),
			"x-id-by": "message-id", "x-history-stream": "h", "x-dead-letter-exchange": "",
			"x-dead-letter-routing-key": "dead"})
		for i, n := range nodes[:2] {
			task := amqp10test.Message{ID: fmt.Sprint(queue, i), Body: "charge"}
			n.sender("/queues/" + queue).publish(task)
			worker := n.receiver(queue)
			worker.Grant(1)
			worker.SettleWith(worker.expect(task), wire.State{Code: wire.Rejected,
				Error: &wire.Error{Condition: "shop:declined", Description: "no funds for " + task.ID}})
			failures++
			awaitUnresolved(nodes[2], failures)
			expectOutput(nodes[2], "list_failures h --id "+task.ID, "shop:declined: no funds for "+task.ID)

			reader := n.receiver("dead")
			reader.Grant(1)
			letter := reader.expect(task)
			text := string(letter.Encoded())
			if !strings.Contains(text, "rejected") || strings.Contains(text, "declined") {
				t.Errorf("the dead letter must have its reason, but not the error: %q", text)
			}
			reader.Settle(letter, wire.Accepted)
		}
	}
}

// TestEnableHistoryInCluster runs the command on a node that does not lead the queue, and then loses that node.
func TestEnableHistoryInCluster(t *testing.T) { testcluster.Run(t, testEnableHistoryInCluster) }

func testEnableHistoryInCluster(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	awaitClusterVersion(t, nodes)
	nodes[0].open().Declare("q", true, quorumType)
	nodes[0].put("policies/%2F/limit", `{"pattern":"^q","definition":{"max-length":9}}`)
	const command = "enable_history q --stream h --key-by header:order"
	expectOutput(nodes[1], command, "Stream h: created", "Policy q.history: created", `"max-length":9`)
	expectOutput(nodes[2], command, "Stream h: unchanged", "Policy q.history: unchanged")
	n := nodes[0]
	submitOrders(n, 3, nil)
	settleOrders(n, false)
	awaitUnresolved(n, 3)

	nodes[1].Kill()
	awaitUnresolved(n, 3)
	expectOutput(nodes[2], "find_task order1", "Task 1: failed")
	expectOutput(nodes[2], "replay h --result failed", "Replayed: 3.")
	expectRuns(n, "0", "1", "2")
}

// TestRedriveWaitsForTheEndOfItsDeadLetter redrives a dead letter that a second target has not accepted yet. The
// task's failure is not in the history until then, and would follow the result of the next run.
func TestRedriveWaitsForTheEndOfItsDeadLetter(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startCluster(t, 3)
		awaitVoters(t, nodes)
		n, ch := nodes[1], nodes[1].open()
		ch.Declare("h", true, streamWithReplicas(1))
		ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-id-by": "message-id", "x-history-stream": "h",
			"x-dead-letter-exchange": "amq.fanout"})
		for name, home := range map[string]*node{"dead": n, "slow": nodes[2]} {
			home.open().Declare(name, true, quorumArguments(1))
			ch.Bind(name, "", "amq.fanout")
		}
		submitOrders(n, 1, nil)
		task := ch.Pull("q")
		nodes[2].Freeze()
		if err := task.Reject(false); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		const jobs = ":15672/api/leveret/queues/%2F/dead/redrive"
		if _, err := n.Request("POST", jobs, "{}"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(200 * time.Millisecond)
		if ids := settleOrders(n, true); len(ids) > 0 {
			t.Errorf("the redrive has sent %v before the failure was final", ids)
		}
		nodes[2].Thaw()
		n.awaitResponse(jobs, `"state":"done"`)
		expectOneRunEach(t, settleOrders(n, true), 1)
	})
}
