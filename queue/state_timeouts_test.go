package queue

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// newTimeoutFixture creates a queue with a consumer timeout of three seconds.
func newTimeoutFixture(t *testing.T) *fixture {
	return newFixture(t, true, table("x-consumer-timeout", int32(3000)))
}

// countTimeouts returns a counter of the timeouts reported for c.
func countTimeouts(c *Consumer) *int {
	n := new(int)
	c.OnTimeout(func(time.Duration) { *n++ })
	return n
}

// advanceInSteps advances the clock by d in increments of step.
func (f *fixture) advanceInSteps(d, step time.Duration) {
	for ; d > 0; d -= step {
		f.sched.advance(step)
	}
}

func TestConsumerTimeoutIsReportedOnce(t *testing.T) {
	f := newTimeoutFixture(t)
	c, _ := f.consume(ConsumerOptions{})
	n := countTimeouts(c)
	f.publish("1")
	f.advanceInSteps(2999*time.Millisecond, time.Millisecond)
	equal(t, *n, 0)
	f.advanceInSteps(200*time.Millisecond, time.Millisecond)
	equal(t, *n, 1)
	f.publish("2")
	f.advanceInSteps(10*time.Second, 10*time.Millisecond)
	equal(t, *n, 1) // not reported again
}

// TestConsumerTimeoutUsesOldestDelivery checks that a consumer that acknowledges every delivery a
// second late does not time out, but one that skips a single delivery does.
func TestConsumerTimeoutUsesOldestDelivery(t *testing.T) {
	f := newTimeoutFixture(t)
	c, _ := f.consume(ConsumerOptions{})
	n := countTimeouts(c)
	id := uint64(0)
	for range 200 { // acks lag by one second
		f.publish("m")
		f.advanceInSteps(50*time.Millisecond, 10*time.Millisecond)
		if id++; id > 20 {
			f.settle(func(b *Batch) { b.Settle(c, id-20, id-20) })
		}
	}
	equal(t, *n, 0)
	f.settle(func(b *Batch) { b.Settle(c, id-18, id-1) }) // skip one delivery
	for range 60 {
		f.advanceInSteps(40*time.Millisecond, 10*time.Millisecond)
		f.publish("m")
		id++
		f.settle(func(b *Batch) { b.Settle(c, id-1, id) })
	}
	equal(t, *n, 1)
}

// TestTimeoutChecksStopWhenIdle checks that the periodic checks stop once nothing is
// unacknowledged.
func TestTimeoutChecksStopWhenIdle(t *testing.T) {
	f := newTimeoutFixture(t)
	c, _ := f.consume(ConsumerOptions{})
	equal(t, len(f.sched.ticks), 0)
	f.publish("1")
	equal(t, len(f.sched.ticks), 1)
	f.settle(func(b *Batch) { b.Settle(c, 1, 1) })
	f.advanceInSteps(time.Second, 10*time.Millisecond)
	equal(t, len(f.sched.ticks), 0)
}

func TestConsumerTimeoutByConsumerKind(t *testing.T) {
	off, short := table("x-consumer-timeout", int32(0)), table("x-consumer-timeout", int32(500))
	for _, c := range []struct {
		name  string
		o     ConsumerOptions
		get   bool // basic.get
		after func(f *fixture, c *Consumer)
		pass  time.Duration
		want  int
	}{
		{name: "get", get: true, pass: 4 * time.Second, want: 1},
		{name: "cancelled", after: func(_ *fixture, c *Consumer) { c.Cancel() }, pass: 4 * time.Second, want: 1},
		{name: "released", after: func(_ *fixture, c *Consumer) { c.Release() }, pass: 4 * time.Second},
		{name: "no-ack", o: ConsumerOptions{NoAck: true}, pass: 4 * time.Second},
		{name: "off for the consumer", o: ConsumerOptions{Arguments: off}, pass: time.Hour},
		{name: "shorter for the consumer", o: ConsumerOptions{Arguments: short}, pass: 600 * time.Millisecond, want: 1},
		{name: "invalid value", o: ConsumerOptions{Arguments: table("x-consumer-timeout", "soon")},
			pass: 4 * time.Second, want: 1},
		{name: "off by policy", pass: time.Hour, after: func(f *fixture, _ *Consumer) {
			f.q.Configure(Settings{ConsumerTimeout: new(time.Duration)})
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newTimeoutFixture(t)
			f.publish("m")
			k := f.q.NewGetter()
			n := countTimeouts(k)
			if c.get {
				f.getN(k, 1)
			} else {
				c.o.Sink = newSink()
				k, _ = f.q.Attach(c.o)
				n = countTimeouts(k)
				k.Start()
			}
			if c.after != nil {
				c.after(f, k)
			}
			f.advanceInSteps(c.pass, 20*time.Millisecond)
			equal(t, *n, c.want)
		})
	}
}

// TestConsumerTimeoutDefaultsToNode checks that a queue without its own timeout uses the node's.
func TestConsumerTimeoutDefaultsToNode(t *testing.T) {
	f := newFixture(t, true, nil)
	o := f.q.Options()
	o.ConsumerTimeout = 30 * time.Minute
	f.q = New(o)
	c, _ := f.consume(ConsumerOptions{})
	var reported time.Duration
	c.OnTimeout(func(d time.Duration) { reported = d })
	f.publish("m")
	f.advanceInSteps(30*time.Minute-time.Second, time.Second)
	equal(t, reported, "0s")
	f.advanceInSteps(time.Minute+2*time.Second, time.Second)
	equal(t, reported, "30m0s")
}

// TestNodeTimeoutChanges checks that a shorter timeout takes effect without waiting for the check
// that was scheduled for the longer one.
func TestNodeTimeoutChanges(t *testing.T) {
	f := newFixture(t, true, nil)
	o := f.q.Options()
	o.ConsumerTimeout = 30 * time.Minute
	f.q = New(o)
	c, _ := f.consume(ConsumerOptions{})
	n := countTimeouts(c)
	f.publish("m")
	f.advanceInSteps(time.Second, 10*time.Millisecond)
	f.q.SetConsumerTimeout(0)
	f.advanceInSteps(time.Hour, time.Second)
	equal(t, *n, 0)
	f.q.SetConsumerTimeout(time.Second)
	f.advanceInSteps(2*time.Second, 10*time.Millisecond)
	equal(t, *n, 1)
}

// TestConsumerTimeoutSharesTimerWithTTL checks that the queue's single timer serves both consumer
// timeouts and message expiry.
func TestConsumerTimeoutSharesTimerWithTTL(t *testing.T) {
	f := newFixture(t, true, append(table("x-consumer-timeout", int32(3000), "x-message-ttl", int32(1000)),
		message.Field{Name: "x-expires", Value: int32(600000)}))
	g := f.q.NewGetter()
	n := countTimeouts(g)
	f.publish("1", "2")
	f.getN(g, 1)
	f.advanceInSteps(time.Second, 10*time.Millisecond)
	f.checkCounts(0, 1)
	f.advanceInSteps(2200*time.Millisecond, 10*time.Millisecond)
	equal(t, *n, 1)
}

// TestTimeoutActionRequeues checks that, with x-consumer-timeout-action set to return, a delivery
// that times out is requeued and counted. Settling it afterwards only frees its prefetch credit.
func TestTimeoutActionRequeues(t *testing.T) {
	for name, settle := range map[string]func(b *Batch, c *Consumer, id uint64){
		"ack":     func(b *Batch, c *Consumer, id uint64) { b.Settle(c, id, id) },
		"nack":    func(b *Batch, c *Consumer, id uint64) { b.Nack(c, id, id) },
		"reject":  func(b *Batch, c *Consumer, id uint64) { b.Discard(c, id, id) },
		"recover": func(b *Batch, c *Consumer, _ uint64) { b.Recover(c) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, table("x-consumer-timeout", int32(3000), "x-consumer-timeout-action", "return"))
			slow, s := f.consume(ConsumerOptions{Prefetch: 1})
			n := countTimeouts(slow)
			f.publish("0", "1")
			equal(t, s.take(), "[0]")
			f.advanceInSteps(2999*time.Millisecond, time.Millisecond)
			f.checkCounts(1, 1)
			f.advanceInSteps(200*time.Millisecond, time.Millisecond)
			f.checkCounts(2, 0)
			equal(t, *n, 0)
			equal(t, s.take(), "[]")
			g := f.q.NewGetter()
			equal(t, f.get(g, false), "0*#1")
			f.settle(func(b *Batch) { settle(b, slow, 1) })
			equal(t, s.take(), "[1]")
			f.checkCounts(0, 2)
			f.settle(func(b *Batch) { b.Settle(g, 1, 1) })
			f.checkCounts(0, 1)
			equal(t, f.q.Stats().Settled, 1)
		})
	}
}

// TestTimeoutRequeueCountsTowardsLimit checks that requeues caused by a timeout count towards the
// delivery limit.
func TestTimeoutRequeueCountsTowardsLimit(t *testing.T) {
	f := newFixture(t, true, table("x-consumer-timeout", int32(1000), "x-consumer-timeout-action", "return",
		"x-queue-type", "quorum", "x-delivery-limit", int32(1), "x-dead-letter-exchange", ""))
	_, s := f.consume(ConsumerOptions{Prefetch: 2})
	f.publish("0")
	f.advanceInSteps(5*time.Second, 10*time.Millisecond)
	equal(t, s.take(), "[0 0*#1]")
	equal(t, f.takeDeadLetters(), "[0 delivery_limit]")
}
