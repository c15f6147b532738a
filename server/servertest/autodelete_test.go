package servertest_test

import (
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

// basic.get does not count as a consumer, so closing its channel does not delete an auto-delete
// queue.
func TestGetKeepsAutoDeleteQueue(t *testing.T) {
	s := servertest.Start(t)
	ch := client.Open(t, s.URL())
	if _, err := ch.QueueDeclare("stays", false, true, false, false, nil); err != nil {
		t.Fatal(err)
	}
	publish(t, ch, "stays", 1)
	if _, ok, err := ch.Get("stays", false); !ok || err != nil {
		t.Fatalf("get: %t, %v", ok, err)
	}
	if err := ch.Channel.Close(); err != nil {
		t.Fatal(err)
	}
	q, err := client.Open(t, s.URL()).QueueDeclarePassive("stays", false, true, false, false, nil)
	if err != nil || q.Messages != 1 {
		t.Fatalf("%d messages, %v; want the requeued message", q.Messages, err)
	}
}
