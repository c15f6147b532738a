package servertest_test

import (
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

// raceRounds is how often a test repeats an Advance that races with the broker's work, because a
// single attempt could pass by luck.
const raceRounds = 100

// TestAdvanceRightAfterNack advances the clock past the whole retry delay immediately after the
// client sends a nack.
func TestAdvanceRightAfterNack(t *testing.T) {
	clock, ch := startWithClock(t)
	ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": -1,
		"x-delayed-retry-min": 1000, "x-delayed-retry-max": 1000})
	ch.Publish("q", amqp.Persistent, "m")
	work := ch.Deliveries("q", false)
	for range raceRounds {
		if err := client.Next(t, work).Nack(false, true); err != nil {
			t.Fatal(err)
		}
		clock.Advance(time.Second)
	}
}

// TestAdvancePastConsumerTimeout checks that one Advance first times out a consumer and then
// expires the requeued message, each at its own time.
func TestAdvancePastConsumerTimeout(t *testing.T) {
	clock := servertest.NewClock(startTime)
	clock.SetConsumerWait(0) // each round has a new consumer that never acknowledges
	s := servertest.Start(t, servertest.Options{Clock: clock})
	ch := client.Open(t, s.URL())
	consumers, err := amqp.Dial(s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer consumers.Close()
	ch.Declare("dead", true, nil)
	ch.Declare("q", true, amqp.Table{"x-message-ttl": 3_600_000, "x-dead-letter-exchange": "",
		"x-dead-letter-routing-key": "dead"})
	for range raceRounds {
		began := clock.Now()
		work := client.OpenOn(t, consumers)
		ch.Publish("q", amqp.Persistent, "m")
		closed := work.NotifyClose(make(chan *amqp.Error, 1))
		client.Next(t, work.Deliveries("q", false))
		clock.Advance(3 * time.Hour)
		if err := <-closed; err == nil || err.Code != amqp.PreconditionFailed {
			t.Fatal(err)
		}
		d, ok, err := ch.Get("dead", true)
		if err != nil || !ok {
			t.Fatalf("no dead letter: %v", err)
		}
		if at := d.Headers["x-death"].([]any)[0].(amqp.Table)["time"].(time.Time); !at.Equal(began.Add(time.Hour)) {
			t.Fatalf("dead-lettered after %v", at.Sub(began))
		}
	}
}

// TestAdvancePacesRedrive checks that a redrive with rate 1 moves one message per second of the
// fake clock.
func TestAdvancePacesRedrive(t *testing.T) {
	clock := servertest.NewClock(startTime)
	s := servertest.Start(t, servertest.Options{Clock: clock, HTTP: "127.0.0.1:0"})
	ch := client.Open(t, s.URL())
	ch.Declare("from", true, nil)
	ch.Declare("to", true, nil)
	for range 10 {
		ch.Publish("from", amqp.Persistent, "m")
	}
	apitest.Guest(s.HTTPAddr()).Call(t, "POST", "leveret/queues/%2F/from/redrive", `{"rate":1,"to":{"exchange":"","routing_key":"to"}}`)
	for moved := 1; moved <= 10; moved++ {
		clock.Advance(0)
		if n := ch.Passive("to").Messages; n != moved {
			t.Fatalf("%d messages moved after %d s", n, moved-1)
		}
		clock.Advance(time.Second)
	}
}
