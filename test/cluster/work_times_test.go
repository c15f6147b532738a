package cluster

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// awaitTimes waits until the node reports these counts for a queue, none of them in the lowest two buckets.
func (n *node) awaitTimes(queue string, waited, processed int) {
	n.t.Helper()
	type histogram struct {
		Counts []int
		Sum    float64
	}
	has := func(h histogram, want int) bool {
		count := 0
		for _, c := range h.Counts {
			count += c
		}
		return len(h.Counts) == 12 && count == want && h.Counts[0]+h.Counts[1] == 0 && h.Sum >= 0.1*float64(want)
	}
	eventually(n.t, fmt.Sprintf("%s has %d waiting and %d processing times", queue, waited, processed), func() bool {
		var q struct {
			Times struct {
				Bounds           []float64
				Wait, Processing histogram
			} `json:"time_histograms"`
		}
		body, err := n.Request("GET", ":15672/api/queues/%2f/"+queue, "")
		return err == nil && json.Unmarshal(body, &q) == nil && len(q.Times.Bounds) == 11 &&
			has(q.Times.Wait, waited) && has(q.Times.Processing, processed)
	})
}

func TestTimeHistograms(t *testing.T) { testcluster.Run(t, testTimeHistograms) }

func testTimeHistograms(t *testing.T) {
	const pause = 200 * time.Millisecond
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	home, ch := nodes[0], nodes[1].open()
	process := func(d amqp.Delivery) {
		time.Sleep(pause)
		if err := d.Ack(false); err != nil {
			t.Fatal(err)
		}
	}
	home.put("policies/%2f/times", `{"pattern":"classic|quorum","definition":{"time-histograms":true}}`)
	home.open().Declare("plain", true, amqp.Table{"x-max-in-flight": 1})
	for queue, arguments := range map[string]amqp.Table{"classic": nil, "quorum": quorumArguments(3)} {
		home.open().Declare(queue, true, arguments)
		awaitSameDefinitions(t, nodes)
		ch.Publish(queue, amqp.Persistent, "get", "no-ack get", "no-ack consumer")
		time.Sleep(pause)
		held := ch.Pull(queue)
		if _, ok, err := ch.Get(queue, true); !ok {
			t.Fatalf("%s is empty: %v", queue, err)
		}
		consumer := nodes[2].open()
		client.Take(t, consumer.Deliveries(queue, true), 1)
		consumer.Close()
		process(held)
		for _, n := range nodes {
			n.awaitTimes(queue, 3, 1)
		}
	}
	home.awaitResponse(":15692/metrics/per-object",
		`rabbitmq_queue_wait_seconds_bucket{vhost="/",queue="quorum",le="0.025"} 0`,
		`rabbitmq_queue_wait_seconds_bucket{vhost="/",queue="quorum",le="7200"} 3`)
	const detailed = ":15692/metrics/detailed?family=queue_work_metrics"
	home.awaitResponse(detailed, `rabbitmq_detailed_queue_processing_seconds_count{vhost="/",queue="classic"} 1`)
	if strings.Contains(string(home.get(detailed)), `"plain",le=`) ||
		strings.Contains(string(home.get(":15672/api/queues/%2f/plain")), "time_histograms") {
		t.Error("a queue without the setting has histograms")
	}
	if _, err := ch.QueueDelete("classic", false, false, false); err != nil {
		t.Fatal(err)
	}
	home.awaitResponse(":15692/metrics", `rabbitmq_queue_wait_seconds_bucket{le="+Inf"} 6`,
		"rabbitmq_queue_processing_seconds_count 2\n")

	// The next leader knows when a message was published, but not when it was delivered.
	ch.Publish("quorum", amqp.Persistent, "held", "ready")
	held := ch.Pull("quorum")
	home.Kill()
	process(held)
	process(client.Take(t, ch.Deliveries("quorum", false), 1)[0])
	nodes[2].awaitTimes("quorum", 1, 1)
}
