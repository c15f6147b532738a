package server

import (
	"testing"
	"testing/synctest"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

// TestDeadLetterWaitsForRemoteQueue checks that a dead-lettered or delayed message waits while its
// target queue's node is down, and cannot be consumed in the meantime.
func TestDeadLetterWaitsForRemoteQueue(t *testing.T) {
	for name, k := range map[string]struct {
		exchange, key string
		m             amqp091.Publishing
	}{
		"dead letter": {"", "a.q", amqp091.Publishing{Expiration: "100"}},
		"delayed":     {"later", "a.q", amqp091.Publishing{Headers: amqp091.Table{"x-delay": 100}}},
		"no duplicate of itself": {"", "a.once", amqp091.Publishing{Expiration: "100",
			Headers: amqp091.Table{"x-deduplication-header": "k"}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := newBrokerPair(t)
				_, here := a.client(t)
				_, there := b.client(t)
				here.DurableExchange("later", "x-delayed-message",
					amqp091.Table{"x-delayed-type": "direct"})
				here.DurableExchange("once", "x-message-deduplication",
					amqp091.Table{"x-cache-size": 10})
				for q, args := range map[string]amqp091.Table{"b.dead": nil,
					"a.q":    {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "b.dead"},
					"a.once": {"x-dead-letter-exchange": "once"}} {
					here.Declare(q, true, args)
				}
				here.Bind("b.dead", "a.q", "later")
				here.Bind("b.dead", "", "once")
				k.m.Body = []byte("m")
				here.PublishTo(k.exchange, k.key, true, k.m)
				a.link.Break()
				time.Sleep(10 * time.Second)
				if _, ok, err := here.Get(k.key, true); ok || err != nil {
					t.Fatalf("a consumer gets the message: %v, %v", ok, err)
				}
				got := there.Deliveries("b.dead", true)
				a.link.Heal()
				if d := <-got; string(d.Body) != "m" {
					t.Errorf("got %q", d.Body)
				}
				synctest.Wait()
				if q, _ := a.Views.Queue("/", k.key); q.Stats.Leaving > 0 {
					t.Errorf("%d messages are still leaving", q.Stats.Leaving)
				}
			})
		})
	}
}
