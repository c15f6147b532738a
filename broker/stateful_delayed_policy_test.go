package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// Any exchange delays messages while a policy enables it. Messages that still wait when the policy
// is removed are routed when they are due, and are not delayed again by a later exchange.
func TestDelayByPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.user("u", "/")
		s := n.client("u", "/").Session
		declare(t, s, "x", "direct", nil)
		declare(t, s, "further", "x-delayed-message", message.Table{{Name: "x-delayed-type", Value: "fanout"}})
		declareQueue(t, s, "q")
		bind(t, s, "x", "q", "k")
		bind(t, s, "further", "q", "")
		p := s.NewPublisher(1, nil)
		sendDelayed(t, p, "x", "k", "before", int32(1000)) // also caches the route
		expectDrained(t, s, "q", "before")

		n.policy("d", "^x$|^$", "exchanges", 0, `{"delayed":true}`)
		sendDelayed(t, p, "x", "k", "a", int32(2000))
		sendDelayed(t, p, "x", "k", "b", int32(1000))
		sendDelayed(t, p, "x", "k", "now", int32(0))
		sendDelayed(t, p, "", "q", "default", int32(1000)) // policies do not apply to the default exchange
		expectDrained(t, s, "q", "now", "default")
		advanceTime(1001 * time.Millisecond)
		headers := expectDrained(t, s, "q", "b")
		if v, _ := headers["b"].Get("x-delay"); v != int32(-1000) {
			t.Errorf("x-delay is %v", v)
		}
		n.policy("d", "^nothing$", "exchanges", 0, `{"delayed":true}`)
		sendDelayed(t, p, "x", "k", "after", int32(1000))
		expectDrained(t, s, "q", "after")
		if got := delayedCount(n.Broker, "x"); got != 1 {
			t.Errorf("%d messages are delayed, want 1", got)
		}
		m := &ExchangeBind{Source: "x", Destination: "further", RoutingKey: "k"}
		if err := wait(func(reply func(error)) { s.BindExchange(m, reply) }); err != nil {
			t.Fatal(err)
		}
		advanceTime(time.Second)
		expectDrained(t, s, "q", "a")
		on := true
		if _, err := n.VHosts.Put(t.Context(), VHostOptions{Name: "/", Delayed: &on}); err != nil {
			t.Fatal(err)
		}
		sendDelayed(t, p, "", "q", "default", int32(1000))
		expectDrained(t, s, "q")
		advanceTime(1001 * time.Millisecond)
		expectDrained(t, s, "q", "default")
		n.policy("d", "^x$", "exchanges", 0, `{"delayed":true}`)
		sendDelayed(t, p, "x", "k", "again", int32(1000))
		advanceTime(999 * time.Millisecond)
		expectDrained(t, s, "q")
		advanceTime(2 * time.Millisecond)
		expectDrained(t, s, "q", "again")
	})
}
