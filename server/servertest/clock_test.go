package servertest_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

var startTime = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

// startWithClock starts a broker with a fake clock and opens a channel.
func startWithClock(t *testing.T) (*servertest.Clock, *client.Channel) {
	t.Helper()
	clock := servertest.NewClock(startTime)
	clock.SetConsumerWait(0) // these tests consume on the goroutine that advances
	began := time.Now()
	t.Cleanup(func() { t.Logf("took %v", time.Since(began)) })
	return clock, client.Open(t, servertest.Start(t, servertest.Options{Clock: clock}).URL())
}

// TestAdvanceExpiresMessageTTL checks that a 24-hour TTL expires to the millisecond, and that
// x-death records that time.
func TestAdvanceExpiresMessageTTL(t *testing.T) {
	clock, ch := startWithClock(t)
	ch.Declare("dead", true, nil)
	ch.Declare("q", true, amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	ch.PublishTo("", "q", false,
		amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte("m"), Expiration: "86400000"})
	clock.Advance(24*time.Hour - time.Millisecond)
	if n := ch.Passive("dead").Messages; n != 0 {
		t.Fatalf("%d dead letters a millisecond early", n)
	}
	clock.Advance(time.Millisecond)
	d, ok, err := ch.Get("dead", true)
	if err != nil || !ok {
		t.Fatalf("no dead letter: %v", err)
	}
	death := d.Headers["x-death"].([]any)[0].(amqp.Table)
	if at := death["time"].(time.Time); !at.Equal(startTime.Add(24 * time.Hour)) {
		t.Errorf("dead-lettered at %v", at)
	}
}

// TestDeadlinesInOrder checks that one Advance fires several deadlines in order, each at its own
// time.
func TestDeadlinesInOrder(t *testing.T) {
	clock, ch := startWithClock(t)
	ch.Declare("dead", true, nil)
	for _, hours := range []int{5, 1, 4, 2, 3} {
		name := fmt.Sprint(hours)
		ch.Declare(name, true, amqp.Table{"x-message-ttl": hours * 3_600_000, "x-dead-letter-exchange": "",
			"x-dead-letter-routing-key": "dead"})
		ch.Publish(name, amqp.Persistent, name)
	}
	dead, err := ch.Consume("dead", "", true, false, false, false, nil) // auto-ack avoids the consumer timeout
	if err != nil {
		t.Fatal(err)
	}
	clock.Advance(5 * time.Hour)
	for hours := 1; hours <= 5; hours++ {
		d := client.Next(t, dead)
		at := d.Headers["x-death"].([]any)[0].(amqp.Table)["time"].(time.Time)
		if string(d.Body) != fmt.Sprint(hours) || !at.Equal(startTime.Add(time.Duration(hours)*time.Hour)) {
			t.Errorf("dead letter %d is %s, dead-lettered at %v", hours, d.Body, at)
		}
	}
}

// TestTenRetries checks that each retry waits a minute longer, until the message is dead-lettered.
func TestTenRetries(t *testing.T) {
	clock, ch := startWithClock(t)
	ch.Declare("dead", true, nil)
	ch.Declare("q", true, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 10, "x-delayed-retry-type": "all",
		"x-delayed-retry-min": 60_000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
	ch.Publish("q", amqp.Persistent, "m")
	work := ch.Deliveries("q", false)
	for n := range 11 {
		d := client.Next(t, work)
		if n > 0 && fmt.Sprint(d.Headers["x-delivery-count"]) != fmt.Sprint(n) {
			t.Errorf("delivery %d has count %v", n, d.Headers["x-delivery-count"])
		}
		if err := d.Nack(false, true); err != nil {
			t.Fatal(err)
		}
		ch.Passive("q") // the reply proves that the nack was processed
		clock.Advance(time.Duration(n+1)*time.Minute - time.Millisecond)
		if n := ch.Passive("q").Messages; n != 0 {
			t.Fatalf("%d messages are ready too early", n)
		}
		clock.Advance(time.Millisecond)
	}
	if d, ok, err := ch.Get("dead", true); err != nil || !ok || d.Headers["x-first-death-reason"] != "delivery_limit" {
		t.Errorf("%v, %v, %v", d.Headers, ok, err)
	}
}

// TestDelayAndTimeout delays one message by a week, while a consumer times out on another.
func TestDelayAndTimeout(t *testing.T) {
	clock := servertest.NewClock(startTime)
	s := servertest.Start(t, servertest.Options{Clock: clock})
	ch := client.Open(t, s.URL())
	ch.DurableExchange("later", "x-delayed-message",
		amqp.Table{"x-delayed-type": "fanout"})
	ch.Declare("q", true, nil)
	ch.Bind("q", "", "later")
	send(t, ch, "later", amqp.Publishing{Body: []byte("week"), Headers: amqp.Table{"x-delay": 7 * 24 * 3_600_000}},
		amqp.Publishing{Body: []byte("now")})
	if n := ch.Passive("q").Messages; n != 1 {
		t.Fatalf("%d messages before the delay, want 1", n)
	}
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	held := client.Next(t, ch.Deliveries("q", false))
	clock.Advance(32 * time.Minute) // the 30-minute timeout is checked once a minute
	if err := <-closed; err == nil || err.Code != amqp.PreconditionFailed {
		t.Fatalf("with %q unacknowledged: %v, want 406", held.Body, err)
	}
	ch = client.Open(t, s.URL())
	clock.Advance(7*24*time.Hour - 32*time.Minute - time.Millisecond)
	if n := ch.Passive("q").Messages; n != 1 {
		t.Fatalf("%d messages, want only the requeued one", n)
	}
	clock.Advance(time.Millisecond)
	if n := ch.Passive("q").Messages; n != 2 {
		t.Fatalf("%d messages after a week", n)
	}
}

func TestAdvanceExpiresUnusedQueue(t *testing.T) {
	clock, ch := startWithClock(t)
	ch.Declare("leased", true, amqp.Table{"x-expires": 3_600_000})
	clock.Advance(time.Hour - time.Millisecond)
	ch.Passive("leased") // a passive declare renews the queue's TTL
	clock.Advance(time.Hour)
	if _, err := ch.QueueDeclarePassive("leased", true, false, false, false, nil); err == nil {
		t.Error("the queue still exists after x-expires")
	}
}

// TestClockAcrossRestart checks that a TTL keeps running across a restart on the same clock.
func TestClockAcrossRestart(t *testing.T) {
	clock, dir := servertest.NewClock(startTime), t.TempDir()
	s := servertest.Start(t, servertest.Options{Dir: dir, Clock: clock})
	ch := client.Open(t, s.URL())
	ch.Declare("dead", true, nil)
	ch.Declare("q", true, amqp.Table{"x-message-ttl": 3_600_000, "x-dead-letter-exchange": "",
		"x-dead-letter-routing-key": "dead"})
	ch.Publish("q", amqp.Persistent, "m")
	clock.Advance(30 * time.Minute)
	if err := s.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	clock.Advance(29 * time.Minute)
	ch = client.Open(t, servertest.Start(t, servertest.Options{Dir: dir, Clock: clock}).URL())
	if n := ch.Passive("q").Messages; n != 1 {
		t.Fatalf("%d messages after the restart", n)
	}
	clock.Advance(time.Minute)
	if n := ch.Passive("dead").Messages; n != 1 {
		t.Fatalf("%d dead letters after an hour", n)
	}
}

// TestDelayByPolicySurvivesRestart checks that a message delayed by a policy is delivered on time
// after a restart, even if the policy was deleted.
func TestDelayByPolicySurvivesRestart(t *testing.T) {
	for name, change := range map[string]string{"kept": "", "gone": "DELETE"} {
		t.Run(name, func(t *testing.T) {
			clock, dir := servertest.NewClock(startTime), t.TempDir()
			s := servertest.Start(t, servertest.Options{Dir: dir, Clock: clock, HTTP: "127.0.0.1:0"})
			ch := client.Open(t, s.URL())
			declareTopology(t, ch, "direct", map[string]amqp.Table{"x": nil})
			apitest.Guest(s.HTTPAddr()).Call(t, "PUT", "policies/%2F/d",
				`{"pattern":"^x$","apply-to":"exchanges","definition":{"delayed":true}}`)
			send(t, ch, "x", amqp.Publishing{Headers: amqp.Table{"x-delay": 3_600_000}})
			if change != "" {
				apitest.Guest(s.HTTPAddr()).Call(t, change, "policies/%2F/d", "")
			}
			if err := s.Shutdown(t.Context()); err != nil {
				t.Fatal(err)
			}
			ch = client.Open(t, servertest.Start(t, servertest.Options{Dir: dir, Clock: clock}).URL())
			clock.Advance(time.Hour - time.Millisecond)
			if n := ch.Passive("x").Messages; n != 0 {
				t.Fatalf("%d messages early", n)
			}
			clock.Advance(time.Millisecond)
			if n := ch.Passive("x").Messages; n != 1 {
				t.Fatalf("%d messages after an hour", n)
			}
		})
	}
}

func TestConcurrentAdvancesAddUp(t *testing.T) {
	clock, _ := startWithClock(t)
	var advances sync.WaitGroup
	for range 4 {
		advances.Go(func() { clock.Advance(time.Hour) })
	}
	advances.Wait()
	if got := clock.Now().Sub(startTime); got != 4*time.Hour {
		t.Errorf("the clock has moved by %v, want 4h", got)
	}
}
