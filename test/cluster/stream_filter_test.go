package cluster

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestStreamFilterThroughFailover consumes with a filter expression through another node than the leader's.
func TestStreamFilterThroughFailover(t *testing.T) {
	testcluster.Run(t, testStreamFilterThroughFailover)
}

func testStreamFilterThroughFailover(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	leader, other := nodes[0], nodes[1]
	leader.open().Declare("events", true, streamWithReplicas(3))
	ch := other.open()
	ch.Prefetch(10)
	const sql = "n % 10 = 3"
	deliveries := ch.Subscribe("events", "", false,
		amqp.Table{"x-stream-offset": "first", "x-stream-sql-filter": sql})
	publishAndExpect := func(from int) {
		for n := from; n < from+20; n++ {
			ch.Send("", "events", amqp.Publishing{Headers: amqp.Table{"n": n}, Body: fmt.Append(nil, n)})
		}
		got := client.Take(t, deliveries, 2)
		if string(got[0].Body) != fmt.Sprint(from+3) || string(got[1].Body) != fmt.Sprint(from+13) {
			t.Fatalf("of the messages from %d on, the consumer got %s", from, client.Bodies(got))
		}
	}
	publishAndExpect(0)
	eventually(t, "the HTTP API shows the filter", func() bool {
		return strings.Contains(string(other.get(":15672/api/consumers")), `"x-stream-sql-filter":"`+sql+`"`)
	})

	invalid := other.open()
	invalid.Prefetch(1)
	_, err := invalid.Consume("events", "", false, false, false, false, amqp.Table{"x-stream-sql-filter": "n ="})
	if client.ReplyCode(err) != 406 || !strings.Contains(err.Error(), "at character 4: expected a value") {
		t.Errorf("an invalid filter: got %v", err)
	}

	if name := other.queueInfo("events").Leader; name != allNames(nodes)[0] {
		t.Fatalf("the leader is %s", name)
	}
	leader.Kill()
	publishAndExpect(20)
}
