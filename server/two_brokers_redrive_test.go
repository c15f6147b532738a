package server

import (
	"context"
	"testing"
	"testing/synctest"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
)

// TestRedriveToRemoteQueue moves messages to a queue on the other node. They cannot be consumed
// while they are being moved, and are ready again if that node fails.
func TestRedriveToRemoteQueue(t *testing.T) {
	nothing := func(*pairedBroker) {}
	for name, k := range map[string]struct {
		before, during                func(a *pairedBroker)
		copies                        bool
		moved, refused, left, arrived int
	}{
		"success": {before: nothing, during: nothing, moved: 3, arrived: 3},
		"copies": {before: nothing, during: nothing, copies: true, moved: 3, left: 3,
			arrived: 3},
		"target node down": {before: func(a *pairedBroker) { a.link.Break() }, during: nothing,
			refused: 3, left: 3},
		"target fails before it replies": {before: func(a *pairedBroker) { a.link.DropResponses() },
			during: func(a *pairedBroker) { a.link.Break() }, refused: 3, left: 3, arrived: 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := newBrokerPair(t)
				_, here := a.client(t)
				here.DurableExchange("both", "fanout", nil)
				for _, q := range []string{"a.dead", "a.too", "b.q"} {
					here.Declare(q, true, nil)
					if q != "a.dead" {
						here.Bind(q, "", "both")
					}
				}
				for range 3 {
					here.PublishTo("", "a.dead", true, amqp091.Publishing{Body: []byte("m")})
				}
				k.before(a)
				u, err := a.Auth.Login(context.Background(),
					broker.LoginAttempt{User: "guest", Password: "guest", Loopback: true})
				testkit.Check(t, err)
				s, err := a.OpenSession(broker.SessionOptions{User: u, VHost: "/"})
				testkit.Check(t, err)
				to := "both"
				_, err = s.Redrive("a.dead", broker.RedriveOptions{Exchange: &to, Copy: k.copies})
				testkit.Check(t, err)
				synctest.Wait()
				if job := a.Redrives.List("/", "a.dead")[0]; job.State == "running" {
					if _, ok, err := here.Get("a.dead", true); ok || err != nil {
						t.Errorf("a consumer got a message that is being moved: %v, %v", ok, err)
					}
				}
				k.during(a)
				synctest.Wait()
				if job := a.Redrives.List("/", "a.dead")[0]; job.State != "done" || job.Moved != k.moved ||
					job.Refused != k.refused || job.Missed > 0 {
					t.Errorf("the job is %+v", job)
				}
				for q, want := range map[string]int{"a.dead": k.left, "a.too": k.moved} {
					if v, _ := a.Views.Queue("/", q); v.Stats.Ready != want || v.Stats.Delayed > 0 {
						t.Errorf("%s has %d messages, want %d", q, v.Stats.Ready, want)
					}
				}
				if v, _ := b.Views.Queue("/", "b.q"); v.Stats.Ready != k.arrived {
					t.Errorf("b.q has %d messages, want %d", v.Stats.Ready, k.arrived)
				}
			})
		})
	}
}
