package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// TestWorkload publishes 200 messages each for the keys a and b, and reads the workload before and after a consumer
// with a prefetch of 3 has started.
func TestWorkload(t *testing.T) {
	fair := func(more ...any) message.Table {
		return table(append(more, "x-group-by", "header:key", "x-group-mode", "fair")...)
	}
	for name, c := range map[string]struct {
		args          message.Table
		idle, running int
	}{
		"no limits":           {nil, 400, 400},
		"rate":                {table("x-delivery-rate", 100), 100, 1 + 99},
		"rate with a burst":   {table("x-delivery-rate", 10, "x-delivery-burst", 50), 59, 3 + 56},
		"slow rate":           {table("x-delivery-rate", 1, "x-delivery-rate-period", 60000), 1, 1 + 0},
		"concurrency":         {table("x-max-in-flight", 5), 5, 5},
		"concurrency reached": {table("x-max-in-flight", 2, "x-delivery-rate", 9999), 2, 2},
		"single active":       {table("x-single-active-consumer", true), 1, 3},
		"ordered groups":      {table("x-group-by", "header:key"), 2, 2},
		"ordered with a rate": {table("x-group-by", "header:key", "x-group-rate", 10), 2, 2},
		"group concurrency":   {fair("x-group-max-in-flight", 4), 8, 8},
		"group rate":          {fair("x-group-rate", 10), 20, 2 + 18},
		"slow group rate":     {fair("x-group-rate", 1, "x-group-rate-period", 60000), 2, 2 + 0},
		"both group limits":   {fair("x-group-rate", 10, "x-group-max-in-flight", 4), 8, 8},
		"group and own rate":  {fair("x-group-rate", 10, "x-delivery-rate", 5), 5, 1 + 4},
		"no keys":             {table("x-group-by", "header:other", "x-group-rate", 1), 400, 400},
		"stream":              {table("x-queue-type", "stream"), 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, c.args)
			equal(t, f.q.Stats().Workload, 0)
			for i := range 400 {
				f.send("m", "key", string(rune('a'+i%2)))
			}
			equal(t, f.q.Stats().Workload, c.idle)
			f.consume(ConsumerOptions{Prefetch: 3})
			equal(t, f.q.Stats().Workload, c.running)
		})
	}
}

func TestWorkloadOmitsWhatCannotRun(t *testing.T) {
	f := newFixture(t, true, table("x-schedule-header", "at", "x-delayed-retry-min", 60000))
	f.send("later", "at", f.in(time.Minute))
	f.publish("a", "b", "c", "d")
	c, _ := f.consume(ConsumerOptions{Prefetch: 1})
	f.settle(func(b *Batch) { b.Reject(c, 1, 1) })
	equal(t, f.q.Stats().Workload, 3)
	equal(t, f.q.Pause(true), nil)
	equal(t, f.q.Stats().Workload, 1)
	equal(t, f.q.Pause(false), nil)
	f.sched.advance(2 * time.Minute)
	equal(t, f.q.Stats().Workload, 5)
}

// A worker that was scaled to zero must return when the next token is near.
func TestWorkloadAnnouncesSlowToken(t *testing.T) {
	for _, args := range []message.Table{table("x-delivery-rate", 1, "x-delivery-rate-period", 60000),
		table("x-group-by", "routing-key", "x-group-rate", 1, "x-group-rate-period", 60000)} {
		f := newFixture(t, true, args)
		f.publish("a", "b", "c")
		f.get(f.q.NewGetter(), true)
		var got []int
		for _, d := range []time.Duration{58 * time.Second, 1500 * time.Millisecond, time.Hour} {
			f.sched.advance(d)
			got = append(got, f.q.Stats().Workload)
		}
		equal(t, got, "[0 1 1]")
	}
}

func TestWorkloadOfManyGroupsIsEstimated(t *testing.T) {
	const groups = 20 * maxWorkloadSample
	f := newFixture(t, false, table("x-group-by", "header:key", "x-group-mode", "fair", "x-group-rate", 3))
	want := 0
	for i := range groups {
		for range 1 + i%7 {
			f.send("m", "key", fmt.Sprint(i))
		}
		want += min(1+i%7, 3)
	}
	for _, prefetch := range []uint16{groups / 2, 0} { // each delivery throttles a group
		if got := f.q.Stats().Workload; got < want*9/10 || got > want*11/10 {
			t.Errorf("the workload is %d, want about %d", got, want)
		}
		f.consume(ConsumerOptions{Prefetch: prefetch})
	}
}
