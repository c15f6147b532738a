package cluster

import (
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestDeleteUnavailableQueues checks that queues whose node is down can be deleted and declared
// again, but cannot be deleted with if-empty. It also checks that a mirrored auto-delete queue is
// deleted when it loses its leader and its only consumer together.
func TestDeleteUnavailableQueues(t *testing.T) { testcluster.Run(t, testDeleteUnavailableQueues) }

func testDeleteUnavailableQueues(t *testing.T) {
	nodes := startCluster(t, 3)
	lost, survivor := nodes[2], nodes[0]
	survivor.put("vhosts/other", "")
	survivor.put("permissions/other/guest", `{"configure":".*","write":".*","read":".*"}`)
	survivor.put("policies/%2f/one", `{"pattern":"^mirrored$","definition":{"ha-mode":"exactly","ha-params":1}}`)
	survivor.put("policies/%2f/all", `{"pattern":"^all-","definition":{"ha-mode":"all"}}`)
	single := amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}
	queues := map[string]amqp.Table{"classic": nil, "mirrored": nil, "quorum": single, "stream": streamWithReplicas(1), "all-counted": nil}
	for name, arguments := range queues {
		lost.open().Declare(name, true, arguments)
		publishRange(lost, name, 0, 3)
	}
	lost.put("queues/other/quorum", `{"durable":true,"arguments":{"x-queue-type":"quorum","x-quorum-initial-group-size":1}}`)
	subscriber := lost.open()
	for _, name := range []string{"all-used", "all-never-used"} {
		if _, err := subscriber.QueueDeclare(name, false, true, false, false, nil); err != nil {
			t.Fatal(err)
		}
	}
	subscriber.Deliveries("all-used", false)
	publishRange(lost, "all-used", 0, 1) // the confirm proves that the consumer's registration is committed too
	publishRange(lost, "all-never-used", 0, 1)

	lost.Kill()
	if _, err := survivor.open().QueueDelete("classic", false, true, false); replyCode(err) != amqp.NotFound {
		t.Errorf("queue.delete with if-empty returned %v, want 404", err)
	}
	if _, err := survivor.Request(http.MethodDelete, ":15672/api/queues/%2f/mirrored", ""); err != nil {
		t.Error(err)
	}
	if output, err := survivor.ctl("delete_queue classic"); err != nil || !strings.Contains(output, "number of messages is unknown") {
		t.Error(err, output)
	}
	if _, err := survivor.Request(http.MethodDelete, ":15672/api/vhosts/other", ""); err != nil {
		t.Error(err)
	}
	for name, want := range map[string]int{"quorum": 0, "stream": 0, "all-counted": 3} {
		if n, err := survivor.open().QueueDelete(name, false, false, false); err != nil || n != want {
			t.Errorf("deleting %s reported %d messages, want %d: %v", name, n, want, err)
		}
	}
	eventually(t, "the abandoned queue is deleted", func() bool { _, exists := survivor.open().Ready("all-used"); return !exists })
	if n, exists := survivor.open().Ready("all-never-used"); n != 1 || !exists {
		t.Errorf("the queue that never had a consumer has %d messages; it exists: %v", n, exists)
	}
	for name, arguments := range queues {
		survivor.open().Declare(name, true, arguments)
	}
	lost.Start()
	for name, arguments := range queues {
		if q := lost.open().Declare(name, true, arguments); q.Messages != 0 {
			t.Errorf("%d messages of the deleted queue %s have reappeared", q.Messages, name)
		}
	}
}
