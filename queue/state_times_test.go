package queue

import (
	"fmt"
	"testing"
	"time"
)

// times returns the count and the sum of each histogram.
func (f *fixture) times() string {
	format := func(h TimeHistogram) string {
		count := uint64(0)
		for _, n := range h.Counts {
			count += n
		}
		return fmt.Sprintf("%d in %.1fs", count, h.Sum)
	}
	t := new(f.q.Stats()).Times()
	return "waited " + format(t.Wait) + ", processed " + format(t.Processing)
}

func TestTimeBuckets(t *testing.T) {
	var h TimeHistogram
	for _, d := range []time.Duration{-time.Hour, 25e6, 25e6 + 1, 100e6, 2500e6, 2 * time.Hour, 2*time.Hour + 1} {
		h.observe(d)
	}
	equal(t, []any{h.Counts, int(h.Sum)}, "[[2 2 0 0 1 0 0 0 0 0 1 1] 14402]")
}

func TestTimeColumn(t *testing.T) {
	var c timeColumn
	for _, want := range []int64{7, 0, -1, 1 << 32, -5e17, 5e17} {
		c.set(1, want)
		equal(t, fmt.Sprint(c.get(1)), fmt.Sprint(want, true))
	}
}

func TestTimesOfEachAttempt(t *testing.T) {
	for key, value := range map[string]any{"x-time-histograms": true, "x-history-stream": "h"} {
		f := newFixture(t, true, table(key, value, "x-delayed-retry-min", 60_000))
		f.publish("acked", "discarded", "nacked", "rejected", "lost")
		f.sched.advance(2 * time.Second)
		c, _ := f.consume(ConsumerOptions{})
		before := f.q.Stats()
		f.sched.advance(3 * time.Second)
		f.settle(func(b *Batch) {
			b.Settle(c, 1, 1)
			b.Discard(c, 2, 2)
			b.Nack(c, 3, 3)
			b.Reject(c, 4, 4)
		})
		c.Release()
		equal(t, f.times(), "waited 5 in 10.0s, processed 4 in 12.0s")
		equal(t, before.Times().Processing.Sum, 0) // a snapshot does not change

		f.sched.advance(time.Hour)
		g := f.q.NewGetter()
		f.get(g, false)
		g.GetForProxy(true, func(Delivery, int, bool) {})
		f.get(g, true)
		f.sched.advance(time.Second)
		f.settle(func(b *Batch) { b.Settle(g, 1, 2) })
		f.checkCounts(0, 0)
		equal(t, f.times(), "waited 5 in 10.0s, processed 5 in 13.0s")
	}
}

func TestTimesOfNoAckConsumerNeedNoMemory(t *testing.T) {
	f := newFixture(t, true, table("x-time-histograms", true, "x-schedule-header", "eta"))
	f.consume(ConsumerOptions{NoAck: true})
	f.sched.advance(time.Duration(1e6 - f.sched.now.UnixNano()%1e6)) // due times are whole milliseconds
	for range 100 {
		f.send("now")
		f.send("later", "eta", f.in(999*time.Millisecond))
		f.sched.advance(time.Second)
	}
	equal(t, f.times(), "waited 200 in 0.0s, processed 0 in 0.0s")
	equal(t, len(f.q.work.published.checkpoints)+f.q.state.work.stopwatch.starts.high.n, 0)
}

func TestTimesWaitFromTheDueTime(t *testing.T) {
	policy := map[string]any{TimeHistogramsKey: true, "schedule-header": "eta"}
	for name, meanwhile := range map[string]func(f *fixture){
		"running": func(f *fixture) { f.setPolicy(policy) },
		"restart": func(f *fixture) { f.recoverWith(policy, true) },
		"move":    func(f *fixture) { f.moveWith(policy) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, nil)
			f.setPolicy(policy)
			f.send("waits 100", "eta", f.in(-time.Hour))
			f.send("waits 70", "eta", f.in(30*time.Second))
			f.send("waits 1", "eta", f.in(99*time.Second))
			f.sched.advance(50 * time.Second)
			meanwhile(f)
			f.sched.advance(50 * time.Second)
			f.drain()
			equal(t, f.times(), "waited 3 in 171.0s, processed 0 in 0.0s")
		})
	}
}

func TestTimesThatAreUnknownAreOmitted(t *testing.T) {
	f, on := newFixture(t, true, table("x-schedule-header", "eta")), map[string]any{TimeHistogramsKey: true}
	f.setPolicy(on)
	f.send("counted")
	f.send("falls due while off", "eta", f.in(time.Minute))
	g := f.q.NewGetter()
	f.get(g, false)
	f.setPolicy(nil)
	equal(t, new(f.q.Stats()).MeasuresTimes(), false)
	f.send("published while off")
	f.sched.advance(time.Hour)
	f.setPolicy(on)
	f.settle(func(b *Batch) { b.Settle(g, 1, 1) })
	equal(t, len(f.drain()), 2)
	equal(t, f.times(), "waited 1 in 0.0s, processed 0 in 0.0s")

	f.send("crashed")
	f.recoverWith(on, false)
	equal(t, f.drain(), "[crashed*]")
	equal(t, f.times(), "waited 0 in 0.0s, processed 0 in 0.0s")
}

func TestTimesLeaveAPlainQueueBehind(t *testing.T) {
	f := newFixture(t, true, nil)
	f.setPolicy(map[string]any{TimeHistogramsKey: true})
	f.publish("m")
	f.setPolicy(map[string]any{TimeHistogramsKey: false})
	f.drain()
	equal(t, f.q.plain && f.q.work == nil && f.q.state.work == nil, true)
}

func TestTimesOfATaskThatRunsEarly(t *testing.T) {
	acrossRecoveries(t, []any{"x-time-histograms", true}, func(t *testing.T, f *fixture, rebuild func()) {
		f.send("task", "id", "a", "eta", f.in(2*time.Hour))
		f.sched.advance(time.Hour)
		equal(t, f.reschedule("a", 0), "[1 0 0]")
		rebuild()
		f.sched.advance(3 * time.Second)
		f.drain()
		equal(t, f.times(), "waited 1 in 3.0s, processed 0 in 0.0s")
	})
}
