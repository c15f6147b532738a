package server

import (
	"testing"
	"testing/synctest"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

// TestBackpressureParksOneChannel checks that an unresponsive node blocks only the channel that
// publishes to it.
func TestBackpressureParksOneChannel(t *testing.T) {
	for _, clientDies := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			a, _ := newBrokerPair(t)
			_, admin := a.client(t)
			conn, flood := a.client(t)
			other := client.OpenOn(t, conn)
			for _, name := range []string{"a.local", "b.stalled"} {
				admin.Declare(name, true, nil)
			}
			admin.PublishTo("", "a.local", true, amqp091.Publishing{Body: []byte("held")})
			a.link.DropResponses()
			testkit.Check(t, flood.Channel.Publish("", "b.stalled", false, false,
				amqp091.Publishing{Body: make([]byte, 16<<20)}))
			<-time.After(time.Second)
			parked, err := flood.PublishWithDeferredConfirm("", "a.local", false, false,
				amqp091.Publishing{Body: []byte("parked")})
			testkit.Check(t, err)
			if d, ok, err := other.Get("a.local", false); !ok || err != nil || d.MessageCount != 0 {
				t.Fatalf("the other channel gets a message: %v, with %d more, error %v", ok, d.MessageCount, err)
			}
			if clientDies {
				// A deadline is needed, because connection.close-ok waits for the parked publish.
				_ = conn.CloseDeadline(time.Now().Add(time.Second))
				synctest.Wait()
				if d, ok, err := admin.Get("a.local", true); !ok || err != nil || !d.Redelivered {
					t.Errorf("the delivery of the closed connection was not requeued: %v, %v", ok, err)
				}
			}
			a.link.Break()
			if !clientDies && !parked.Wait() {
				t.Error("the parked publish was not confirmed")
			}
		})
	}
}
