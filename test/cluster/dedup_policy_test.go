package cluster

import (
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/test/harness/testcluster"
)

func TestDeduplicationByPolicy(t *testing.T) { testcluster.Run(t, testDeduplicationByPolicy) }

// The policy also matches a deduplication exchange, which must keep using its own header.
func testDeduplicationByPolicy(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	ch := nodes[0].open()
	ch.Declare("jobs.classic", true, nil)
	ch.Declare("jobs.quorum", true, quorumArguments(3))
	const policy = "policies/%2f/once"
	nodes[0].put(policy, `{"pattern":"^jobs","definition":
		{"message-deduplication":true,"deduplication-header":"message-id","cache-ttl":"1h"}}`)
	awaitSameDefinitions(t, nodes)
	expect := func(ids, want string, queues ...string) {
		t.Helper()
		ch := nodes[1].open()
		defer ch.Close()
		for _, queue := range queues {
			nodes[1].awaitResponse(":15672/api/queues/%2f/"+queue, `"messages_ready":0`, `"state":"running"`)
			for _, id := range strings.Fields(ids) {
				ch.Send("", queue, amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: id})
			}
			var got []string
			for _, d := range ch.Drain(queue) {
				got = append(got, d.MessageId)
			}
			if strings.Join(got, " ") != want {
				t.Fatalf("of the IDs %q, %s has stored %q, want %q", ids, queue, got, want)
			}
		}
	}
	both := []string{"jobs.classic", "jobs.quorum"}
	expect("a a b", "a b", both...)
	expect("a b", "", both...)
	ch.Publish("jobs.classic", amqp.Persistent, "syncs the acknowledgements")
	if _, err := ch.QueuePurge("jobs.classic", false); err != nil {
		t.Fatal(err)
	}
	nodes[0].Kill()
	expect("a c", "c", "jobs.quorum")
	nodes[0].Start()
	expect("a c", "c", "jobs.classic")
	nodes[0].Stop()
	nodes[1].Stop()
	nodes[2].Stop()
	launchCluster(t, nodes)
	expect("a b c d", "d", both...)

	ch = nodes[0].open()
	arguments := amqp.Table{"x-cache-size": 10}
	ch.DurableExchange("jobs", "x-message-deduplication", arguments)
	target := ch.Temporary("jobs", "")
	for _, key := range []string{"1", "2"} {
		ch.Send("jobs", "", amqp.Publishing{MessageId: "a", Headers: amqp.Table{"x-deduplication-header": key},
			Body: []byte(key)})
	}
	expectDeliveries(t, ch, target, "1 2")

	if _, err := nodes[0].Request("DELETE", ":15672/api/"+policy, ""); err != nil {
		t.Fatal(err)
	}
	awaitSameDefinitions(t, nodes)
	expect("a a", "a a", both...)
}
