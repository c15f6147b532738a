package server

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"
	"unsafe"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// settableClock is a clock whose wall time can be stepped like a machine's. A step affects neither
// timers nor monotonic readings.
type settableClock struct {
	mu     sync.Mutex // guards the fields below
	now    time.Time  // with a monotonic reading
	timers map[*time.Time]func()
}

// Now implements clocks.Clock.
func (c *settableClock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// AfterFunc implements clocks.Clock.
func (c *settableClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at := c.now.Add(d)
	c.timers[&at] = f
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		_, pending := c.timers[&at]
		delete(c.timers, &at)
		return pending
	}
}

// shiftWallTime steps the wall time only. In the first word of a time.Time, the wall seconds lie
// above 30 bits of nanoseconds; the monotonic reading is in a separate word.
func (c *settableClock) shiftWallTime(by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*(*uint64)(unsafe.Pointer(&c.now)) += uint64(by/time.Second) << 30
}

// advance moves the clock forward, fires the due timers and waits until s is idle.
func (c *settableClock) advance(d time.Duration, s *Server) {
	c.mu.Lock()
	c.now = c.now.Add(d)
	var due []func()
	for at, f := range c.timers {
		if !at.After(c.now) {
			delete(c.timers, at)
			due = append(due, f)
		}
	}
	c.mu.Unlock()
	for _, f := range due {
		f()
	}
	s.Settle()
}

// timeCase describes one message that must become ready in queue q after an hour.
type timeCase struct {
	name     string
	exchange amqp.Table // arguments of exchange x, to which q is bound
	kind     string
	queue    amqp.Table
	headers  amqp.Table
	nack     bool // the hour starts when the message is nacked
	dedup    bool // the message counts as a duplicate for an hour
}

var timeCases = []timeCase{
	{name: "delayed message", kind: "x-delayed-message", exchange: amqp.Table{"x-delayed-type": "fanout"},
		headers: amqp.Table{"x-delay": 3_600_000}},
	{name: "delayed retry", kind: "fanout",
		queue: amqp.Table{"x-queue-type": "quorum", "x-delayed-retry-min": 3_600_000}, nack: true},
	{name: "deduplication of a queue", kind: "fanout",
		queue:   amqp.Table{"x-message-deduplication": true, "x-cache-ttl": 3_600_000},
		headers: amqp.Table{"x-deduplication-header": "k"}, dedup: true},
	{name: "deduplication of an exchange", kind: "x-message-deduplication",
		exchange: amqp.Table{"x-cache-size": 100, "x-cache-ttl": 3_600_000, "x-cache-persistence": "disk"},
		headers:  amqp.Table{"x-deduplication-header": "k"}, dedup: true},
}

// TestClockWrongAtStart starts a node with a wrong system clock and then corrects the clock.
// Messages published afterwards must be neither early nor late, even across a restart.
func TestClockWrongAtStart(t *testing.T) {
	for _, k := range timeCases {
		for _, wrong := range []time.Duration{-48 * time.Hour, 48 * time.Hour} {
			t.Run(fmt.Sprint(k.name, " ", wrong), func(t *testing.T) {
				clock := &settableClock{now: time.Now(), timers: map[*time.Time]func(){}}
				o := Options{DataDir: t.TempDir(), Clock: clock}
				s := startNode(t, o)
				k.declare(t, client.Open(t, s.URL()))
				restart := func() {
					if err := s.Shutdown(t.Context()); err != nil {
						t.Fatal(err)
					}
					s = startNode(t, o)
				}
				clock.shiftWallTime(wrong)
				restart()
				clock.shiftWallTime(-wrong)
				k.begin(t, client.Open(t, s.URL()))
				restart()
				ch := client.Open(t, s.URL())
				clock.advance(59*time.Minute, s)
				k.check(t, ch, false)
				clock.advance(2*time.Minute, s)
				k.check(t, ch, true)
			})
		}
	}
}

// TestTimersCatchUpAfterSuspend checks that deadlines that pass during a system suspend fire on
// resume.
func TestTimersCatchUpAfterSuspend(t *testing.T) {
	for _, k := range timeCases {
		t.Run(k.name, func(t *testing.T) {
			clock := &settableClock{now: time.Now(), timers: map[*time.Time]func(){}}
			s := startNode(t, Options{DataDir: t.TempDir(), Clock: clock})
			ch := client.Open(t, s.URL())
			k.declare(t, ch)
			k.begin(t, ch)
			for range 2 {
				k.check(t, ch, false)
				clock.shiftWallTime(31 * time.Minute)
				s.broker.AdjustForSuspend(31 * time.Minute)
				s.Settle()
			}
			k.check(t, ch, true)
		})
	}
}

func (k *timeCase) declare(t *testing.T, ch *client.Channel) {
	t.Helper()
	_, err := ch.QueueDeclare("q", true, false, false, false, k.queue)
	err = errors.Join(err, ch.ExchangeDeclare("x", k.kind, true, false, false, false, k.exchange),
		ch.QueueBind("q", "", "x", false, nil))
	if err != nil {
		t.Fatal(err)
	}
}

// begin publishes the message.
func (k *timeCase) begin(t *testing.T, ch *client.Channel) {
	t.Helper()
	k.publish(t, ch)
	if !k.nack {
		return
	}
	d, ok, err := ch.Get("q", false)
	if err != nil || !ok {
		t.Fatal(ok, err)
	}
	if err := d.Nack(false, true); err != nil {
		t.Fatal(err)
	}
	k.check(t, ch, false) // the reply proves that the nack was processed
}

func (k *timeCase) publish(t *testing.T, ch *client.Channel) {
	t.Helper()
	ch.PublishTo("x", "", false,
		amqp.Publishing{DeliveryMode: amqp.Persistent, Headers: k.headers})
}

// check verifies that the message is ready if and only if the hour has elapsed.
func (k *timeCase) check(t *testing.T, ch *client.Channel, elapsed bool) {
	t.Helper()
	want := 0
	if k.dedup {
		k.publish(t, ch)
		want = 1 // the first message
	}
	if elapsed {
		want++
	}
	q, err := ch.QueueDeclarePassive("q", true, false, false, false, nil)
	if err != nil || q.Messages != want {
		t.Fatalf("%d messages are ready, want %d: %v", q.Messages, want, err)
	}
}
