package crash

import (
	"math/rand/v2"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// verifyQueue reads a whole queue after a restart. It checks each message against the tracker, and
// checks the order of each publisher's messages. It acks about two thirds of the messages, leaves
// the rest for later rounds, and returns the number read.
func verifyQueue(t *testing.T, url, queue string, tr *tracker, generation int, random *rand.Rand) int {
	t.Helper()
	channel := client.Open(t, url)
	count, exists := channel.Ready(queue)
	if !exists {
		t.Fatalf("the durable queue %s no longer exists", queue)
	}
	if err := channel.Confirm(false); err != nil {
		t.Fatal(err)
	}
	deliveries := channel.Deliveries(queue, false)
	c := consumer{channel: channel.Channel, queue: queue, tracker: tr, random: random}
	last := map[string]int{}
	for range count {
		d := client.Take(t, deliveries, 1)[0]
		id, err := parseBody(d.Body)
		if err != nil {
			tr.report("from %s: %v", queue, err)
			continue
		}
		publisher := tr.recordRecovered(id, queue, d.Redelivered, generation)
		if id < last[publisher] {
			tr.report("message %d of %s arrived in %s after %d", id, publisher, queue, last[publisher])
		}
		last[publisher] = id
		c.unacked = append(c.unacked, d)
	}
	if _, err := channel.Channel.QueuePurge(barrierQueue, false); err != nil {
		t.Fatal(err)
	}
	if left, _ := channel.Ready(queue); left != 0 {
		tr.report("%s has %d more messages than it reported", queue, left)
	}
	for n := len(c.unacked) - 1; n >= 0; n-- {
		if random.IntN(3) == 0 {
			continue
		}
		if err := c.ack(n); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.syncAcks(); err != nil {
		t.Fatalf("acks after the restart: %v", err)
	}
	channel.Close()
	return count
}
