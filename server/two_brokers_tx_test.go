package server

import (
	"errors"
	"testing"
	"testing/synctest"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

// TestTransactionAcrossNodes moves a message between queues on different nodes in a transaction.
// Whenever the other node fails, the message ends up in one queue or in both.
func TestTransactionAcrossNodes(t *testing.T) {
	for name, k := range map[string]struct {
		from, to      string
		before        func(a *pairedBroker) // runs before the commit
		during        func(a *pairedBroker)
		fails         bool
		left, arrived int // messages in from and to
	}{
		"success, to the other node":   {from: "a.q", to: "b.q", arrived: 1},
		"success, from the other node": {from: "b.q", to: "a.q", arrived: 1},
		"the other node is down":       {"a.q", "b.q", func(a *pairedBroker) { a.link.Break() }, nil, true, 1, 0},
		"the other node fails before it replies": {"a.q", "b.q", func(a *pairedBroker) { a.link.DropResponses() },
			func(a *pairedBroker) { a.link.Break() }, true, 1, 1},
		"the acknowledgement is lost": {"b.q", "a.q", func(a *pairedBroker) { a.link.Break() }, nil, true, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := newBrokerPair(t)
				conn, here := a.client(t)
				for _, q := range []string{"a.q", "b.q"} {
					here.Declare(q, true, nil)
				}
				here.PublishTo("", k.from, true, amqp091.Publishing{Body: []byte("m")})
				tx := client.OpenOn(t, conn)
				testkit.Check(t, tx.Tx())
				d, ok, err := tx.Get(k.from, false)
				if err != nil || !ok {
					t.Fatal("basic.get returned no message:", err)
				}
				tx.Send("", k.to,
					amqp091.Publishing{Body: d.Body})
				testkit.Check(t, d.Ack(false))
				if k.before != nil {
					k.before(a)
				}
				done := make(chan error, 1)
				go func() { done <- tx.TxCommit() }()
				if synctest.Wait(); k.during != nil {
					if q, _ := a.Views.Queue("/", k.from); q.Stats.Unacked != 1 {
						t.Errorf("%d messages are unacked while the remote write is pending, want 1", q.Stats.Unacked)
					}
					k.during(a)
				}
				err = <-done
				if e := new(amqp091.Error); k.fails != (errors.As(err, &e) && e.Code == amqp091.PreconditionFailed) {
					t.Errorf("the commit returns %v", err)
				}
				synctest.Wait()
				for q, want := range map[string]int{k.from: k.left, k.to: k.arrived} {
					n := a
					if q[0] == 'b' {
						n = b
					}
					if v, _ := n.Views.Queue("/", q); v.Stats.Ready != want || v.Stats.Unacked != 0 {
						t.Errorf("%s has %d messages and %d unacked, want %d", q, v.Stats.Ready, v.Stats.Unacked, want)
					}
				}
			})
		})
	}
}
