package cluster

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// feature tests one feature of quorum queues across a failover. prepare uses the queue through two
// nodes that do not lead it, and returns the checks to run after the leader is killed.
type feature struct {
	name      string
	arguments amqp.Table
	prepare   func(t *testing.T, queue string, near, far *client.Channel) (afterFailover func(t *testing.T))
}

var features = []feature{ // read-only
	{"priorities", nil, func(_ *testing.T, queue string, near, far *client.Channel) func(*testing.T) {
		publishAll(near, queue, amqp.Publishing{Priority: 1}, "low1", "low2")
		publishAll(near, queue, amqp.Publishing{Priority: 9}, "high1")
		return func(t *testing.T) {
			publishAll(far, queue, amqp.Publishing{Priority: 1}, "low3")
			publishAll(far, queue, amqp.Publishing{Priority: 9}, "high2")
			expectBodies(t, far, queue, "high1 high2 low1 low2 low3")
		}
	}},
	{"time to live", amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "expired", "x-message-ttl": 3_600_000}, func(_ *testing.T, queue string, near, far *client.Channel) func(*testing.T) {
		near.Declare("expired", true, amqp.Table{"x-queue-type": "quorum"})
		publishAll(near, queue, amqp.Publishing{Expiration: "3000"}, "short")
		publishAll(near, queue, amqp.Publishing{}, "long")
		return func(t *testing.T) {
			eventually(t, "the message expires", func() bool { n, _ := far.Ready("expired"); return n == 1 })
			expectBodies(t, far, "expired", "short")
			expectBodies(t, far, queue, "long")
		}
	}},
	{"delivery limit", amqp.Table{"x-delivery-limit": 3, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "tried"}, func(t *testing.T, queue string, near, far *client.Channel) func(*testing.T) {
		near.Declare("tried", true, amqp.Table{"x-queue-type": "quorum"})
		near.Publish(queue, amqp.Persistent, "m")
		requeue := func(t *testing.T, ch *client.Channel, from, to int) {
			for i := from; i <= to; i++ {
				d := ch.Pull(queue)
				if count, _ := d.Headers["x-delivery-count"].(int64); count != int64(i) || d.Redelivered != (i > 0) {
					t.Errorf("after %d requeues: headers %v, redelivered %v", i, d.Headers, d.Redelivered)
				}
				if err := d.Reject(true); err != nil {
					t.Error(err)
				}
			}
		}
		requeue(t, near, 0, 1)
		near.Ready(queue) // a round trip, so that the second reject has arrived
		near.Publish(queue, amqp.Persistent, "other")
		return func(t *testing.T) {
			requeue(t, far, 2, 3)
			eventually(t, "the message is dead-lettered", func() bool { n, _ := far.Ready("tried"); return n == 1 })
			expectBodies(t, far, queue, "other")
		}
	}},
	{"delayed retry", amqp.Table{"x-delayed-retry-min": 8000}, func(t *testing.T, queue string, near, far *client.Channel) func(*testing.T) {
		near.Publish(queue, amqp.Persistent, "m")
		if err := near.Pull(queue).Reject(true); err != nil {
			t.Error(err)
		}
		near.Publish(queue, amqp.Persistent, "other")
		return func(t *testing.T) {
			expectBodies(t, far, queue, "other")
			if d := client.Take(t, far.Deliveries(queue, true), 1)[0]; string(d.Body) != "m" || !d.Redelivered {
				t.Errorf("got %q, redelivered %v; want m, redelivered", d.Body, d.Redelivered)
			}
		}
	}},
	{"deduplication", amqp.Table{"x-message-deduplication": true, "x-cache-size": 10}, func(t *testing.T, queue string, near, far *client.Channel) func(*testing.T) {
		key := func(k string) amqp.Publishing {
			return amqp.Publishing{Headers: amqp.Table{"x-deduplication-header": k}}
		}
		publishAll(near, queue, key("gone"), "gone")
		expectBodies(t, near, queue, "gone")
		publishAll(near, queue, key("here"), "here")
		return func(t *testing.T) {
			publishAll(far, queue, key("gone"), "gone again")
			publishAll(far, queue, key("here"), "here again")
			publishAll(far, queue, key("new"), "new")
			expectBodies(t, far, queue, "here new")
		}
	}},
	{"drop-head", amqp.Table{"x-max-length": 3}, func(_ *testing.T, queue string, near, far *client.Channel) func(*testing.T) {
		near.Publish(queue, amqp.Persistent, "1", "2", "3", "4")
		return func(t *testing.T) {
			far.Publish(queue, amqp.Persistent, "5")
			expectBodies(t, far, queue, "3 4 5")
		}
	}},
	{"reject-publish", amqp.Table{"x-max-length": 3, "x-overflow": "reject-publish"}, func(_ *testing.T, queue string, near, far *client.Channel) func(*testing.T) {
		near.Publish(queue, amqp.Persistent, "1", "2", "3")
		return func(t *testing.T) {
			if publishOne(far, queue, amqp.Publishing{}, "4") {
				t.Error("a full queue accepted a message")
			}
			expectBodies(t, far, queue, "1 2 3")
			far.Publish(queue, amqp.Persistent, "5")
			expectBodies(t, far, queue, "5")
		}
	}},
	{"single active consumer", amqp.Table{"x-single-active-consumer": true}, func(t *testing.T, queue string, near, far *client.Channel) func(*testing.T) {
		first := near.Deliveries(queue, false)
		near.Publish(queue, amqp.Persistent, "1")
		held := client.Take(t, first, 1)[0]
		second := far.Deliveries(queue, false)
		return func(t *testing.T) {
			far.Publish(queue, amqp.Persistent, "2", "3")
			if got := client.Bodies(client.Take(t, first, 2)); got != "2 3" || len(second) > 0 {
				t.Errorf("the active consumer got %s, and the waiting consumer got %d messages", got, len(second))
			}
			if err := held.Ack(false); err != nil {
				t.Error(err)
			}
			near.Close()
			if got := client.Bodies(client.Take(t, second, 2)); got != "2* 3*" {
				t.Errorf("the next consumer got %s", got)
			}
		}
	}},
	{"dead letters", amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead", "x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish"}, deadLetters},
}

// deadLetters rejects messages while the leader is killed. All of them must arrive in the
// dead-letter queue.
func deadLetters(t *testing.T, queue string, near, far *client.Channel) func(*testing.T) {
	const count = 300
	near.Declare("dead", true, amqp.Table{"x-queue-type": "quorum"})
	var bodies []string
	for i := range count {
		bodies = append(bodies, fmt.Sprint(i))
	}
	near.Publish(queue, amqp.Persistent, bodies...)
	near.Prefetch(5)
	deliveries := near.Deliveries(queue, false)
	begun, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for i := range count {
			d, open := <-deliveries
			if !open || d.Reject(false) != nil {
				t.Error("the consumer was closed")
				return
			}
			if i == count/4 {
				close(begun)
			}
			time.Sleep(5 * time.Millisecond) // slow enough for the leader to be killed meanwhile
		}
	}()
	<-begun
	return func(t *testing.T) {
		<-done
		received := map[string]bool{}
		dead := far.Deliveries("dead", true)
		for len(received) < count {
			received[string(client.Take(t, dead, 1)[0].Body)] = true
		}
		if n, _ := near.Ready(queue); n != 0 {
			t.Errorf("%d messages remain in the source queue", n)
		}
	}
}

// publishAll publishes each body with the properties of template, and waits for each confirm.
func publishAll(ch *client.Channel, queue string, template amqp.Publishing, bodies ...string) {
	for _, body := range bodies {
		publishOne(ch, queue, template, body)
	}
}

// publishOne publishes a persistent message and reports whether it was confirmed.
func publishOne(ch *client.Channel, queue string, template amqp.Publishing, body string) bool {
	template.Body, template.DeliveryMode = []byte(body), amqp.Persistent
	if ch.Confirm(false) != nil {
		return false
	}
	c, err := ch.PublishWithDeferredConfirm("", queue, true, false, template)
	return err == nil && c.Wait()
}

// expectBodies drains a queue and compares the bodies with want, ignoring the redelivered flag.
func expectBodies(t *testing.T, ch *client.Channel, queue, want string) {
	t.Helper()
	if got := strings.ReplaceAll(client.Bodies(ch.Drain(queue)), "*", ""); got != want {
		t.Errorf("%s has %q, want %q", queue, got, want)
	}
}

// TestQueueFeaturesSurviveFailover checks that each feature of quorum queues keeps its state and
// its behaviour when the leader is killed.
//
//tier:race
func TestQueueFeaturesSurviveFailover(t *testing.T) {
	testcluster.Run(t, testQueueFeaturesSurviveFailover)
}

func testQueueFeaturesSurviveFailover(t *testing.T) {
	nodes := startClusterWith(t, 3, "compatibility = 4.3\n")
	home := nodes[0].open()
	checks := make([]func(*testing.T), len(features))
	var all sync.WaitGroup
	for i, f := range features {
		if f.arguments == nil {
			f.arguments = amqp.Table{}
		}
		f.arguments["x-queue-type"] = "quorum"
		home.Declare(f.name, true, f.arguments)
		near, far := nodes[1].open(), nodes[2].open()
		all.Go(func() { checks[i] = f.prepare(t, f.name, near, far) })
	}
	all.Wait()
	if led := strings.Count(string(nodes[1].get(":15672/api/queues?columns=leader")), `"leader":"n0@`); led < len(features) {
		t.Fatalf("the node to be killed leads only %d queues", led)
	}
	nodes[0].Kill()
	killed := time.Now()
	for i, f := range features {
		checks[i](t)
		t.Logf("checked %s %v after the kill", f.name, time.Since(killed).Round(time.Millisecond))
	}
}
