package broker

import (
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

func TestDelayedMessagesKeepTheirExchange(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		must := func(call func(reply func(error))) {
			t.Helper()
			if err := wait(call); err != nil {
				t.Fatal(err)
			}
		}
		declare := func(reply func(error)) {
			s.DeclareExchange(&ExchangeDeclare{Exchange: "x", Type: "x-delayed-message", AutoDelete: true,
				Arguments: message.Table{{Name: "x-delayed-type", Value: "direct"}}}, reply)
		}
		unbind := func(reply func(error)) { s.UnbindQueue(&QueueUnbind{Exchange: "x", Queue: "q"}, reply) }
		deleteUnused := func(reply func(error)) {
			s.DeleteExchange(&ExchangeDelete{Exchange: "x", IfUnused: true}, reply)
		}
		expectExists := func(when string, want bool) {
			t.Helper()
			if _, got := s.b.Views.Exchange("/", "x"); got != want {
				t.Fatalf("%s: the exchange exists: %t", when, got)
			}
		}
		abandon := func() {
			must(declare)
			bind(t, s, "x", "q", "")
			sendDelayed(t, s.NewPublisher(1, nil), "x", "", "a", int32(5000))
			must(unbind)
		}
		purge := func() {
			advanceTime(time.Hour)
			if err := s.b.PurgeParkedDelayed("/", "x"); err != nil {
				t.Fatal(err)
			}
			advanceTime(maxUnusedInterval)
		}
		declareQueue(t, s, "q")

		abandon()
		for _, state := range []string{"waiting", "parked"} {
			expectExists(state, true)
			if err := wait(deleteUnused); err == nil || !strings.Contains(err.Error(), "it has delayed messages") {
				t.Fatalf("if-unused with a %s message: %v", state, err)
			}
			advanceTime(time.Hour)
		}
		bind(t, s, "x", "q", "")
		advanceTime(time.Hour)
		expectDrained(t, s, "q", "a")
		expectExists("bound again", true)
		must(unbind)
		expectExists("unbound and empty", false)

		abandon()
		purge()
		expectExists("purged", false)

		abandon()
		must(declare)
		purge()
		expectExists("declared again", true)
		must(deleteUnused)
		expectExists("after if-unused", false)
	})
}
