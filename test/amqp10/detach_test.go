package amqp10_test

import (
	"net/url"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit/amqp10test"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/server/servertest"
)

// A queue on another node would assign the message to the detaching link again, if that still had credit, and then
// count the loss of the consumer.
func TestDetachWithCreditLeftCountsNoDelivery(t *testing.T) {
	b := servertest.Start(t, servertest.Options{Compatibility: "4.3", Trial: trial.Options{Elsewhere: true}})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	u, err := url.Parse(b.URL())
	must(err)
	c, err := amqp10test.Dial(u.Host, amqp10test.Options{User: "guest", Password: "guest", Timeout: *replayWait})
	must(err)
	defer c.Close()
	s := c.Begin()
	must(s.Request("PUT", "/queues/q", amqp10test.Map{
		"arguments": amqp10test.Map{"x-queue-type": "quorum", "x-delivery-limit": 1}}))
	sender, err := s.Sender("/queues/q")
	must(err)
	must(sender.Publish(amqp10test.Message{ID: "1"}))
	for range 5 {
		receiver, err := s.Receiver("/queues/q")
		must(err)
		receiver.Grant(10)
		_, err = receiver.Receive()
		must(err)
		receiver.Detach()
	}
}
