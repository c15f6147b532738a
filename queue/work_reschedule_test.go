package queue

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue/selector"
)

func newTaskFixture(t *testing.T, args ...any) *fixture {
	return newFixtureWithRules(t, Rules43, true, table(append(args, "x-id-by", "header:id", "x-schedule-header", "eta")...))
}

func isStored(uint64) error { return nil }

// reschedule returns the numbers of rescheduled, unchanged and held messages.
func (f *fixture) reschedule(id string, at int64) []int {
	f.t.Helper()
	r, err := Reschedule(f.t.Context(), f.q, id, at, isStored)
	equal(f.t, err, nil)
	return []int{r.Rescheduled, r.Unchanged, r.Held}
}

// only returns the one message with an ID.
func (f *fixture) only(id string) BrowsedMessage {
	f.t.Helper()
	r, _ := f.q.Find(f.t.Context(), id, 10, -1)
	equal(f.t, len(r.Items), 1)
	return r.Items[0]
}

// acrossRecoveries runs a test for both queue types, and each way in which a queue is rebuilt.
func acrossRecoveries(t *testing.T, args []any, test func(t *testing.T, f *fixture, rebuild func())) {
	for name, rebuild := range map[string]func(f *fixture){
		"running":    func(*fixture) {},
		"restart":    func(f *fixture) { f.recoverWith(nil, true) },
		"compaction": func(f *fixture) { f.relocateAll(); f.recoverWith(nil, true) },
		"move":       func(f *fixture) { f.moveWith(nil) },
	} {
		for _, kind := range []string{"classic", "quorum"} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				f := newTaskFixture(t, append([]any{"x-queue-type", kind}, args...)...)
				test(t, f, func() { rebuild(f) })
			})
		}
	}
}

func TestRescheduleReplacesTheMessage(t *testing.T) {
	args := []any{"x-history-stream", "h", "x-message-deduplication", true, "x-group-by", "header:key"}
	acrossRecoveries(t, args, func(t *testing.T, f *fixture, rebuild func()) {
		published := f.sched.now.UnixMilli()
		f.send("task", "id", "a", "key", "k", "eta", f.in(time.Hour), dedupHeader, "a")
		f.send("second", "id", "b", "key", "k")
		later := f.in(3 * time.Hour)
		equal(t, []any{f.reschedule("a", later), f.reschedule("b", later), f.reschedule("c", 0)},
			"[[1 0 0] [0 1 0] [0 0 0]]")
		equal(t, []any{f.q.Stats().Published, f.q.Stats().Settled, f.log.liveRefs()}, "[2 0 2]")
		rebuild()
		f.sched.advance(2 * time.Hour)
		f.send("duplicate", "id", "a", dedupHeader, "a")
		m := f.only("a")
		header, _ := selector.DueTime(m.Props, "eta")
		equal(t, []any{m.State, m.Due.UnixMilli(), header}, []any{StateScheduled, later, later})
		equal(t, f.reschedule("a", 0), "[1 0 0]")
		rebuild()
		equal(t, f.drain(), "[second task]")
		f.sched.advance(2 * time.Hour)
		copies := f.q.History().Pending(9, nil)
		equal(t, []any{f.drain(), len(copies), copies[1].PublishedAt.UnixMilli() - published}, "[[] 2 0]")
	})
}

func TestRescheduleKeepsTheExpiration(t *testing.T) {
	for _, c := range []struct {
		args                  []any
		expiration, due, want time.Duration // in minutes from the publication; the first due time is 10
	}{
		{nil, 60, 20, 60}, {nil, 60, 90, 60}, {nil, 8, 6, 8},
		{[]any{"x-message-ttl", 120_000}, 0, 20, 22}, {[]any{"x-message-ttl", 120_000}, 60, 20, 22},
		{[]any{"x-message-ttl", 120_000}, 60, 59, 60},
	} {
		acrossRecoveries(t, c.args, func(t *testing.T, f *fixture, rebuild func()) {
			start, due, m := f.sched.now, f.in(c.due*time.Minute), newMessage("task", true)
			p := message.Properties{Flags: message.FlagHeaders, Headers: table("id", "a", "eta", f.in(10*time.Minute))}
			if c.expiration > 0 {
				m.TTL = int64(c.expiration) * 60_000
				p.Flags, p.Expiration = p.Flags|message.FlagExpiration, fmt.Sprint(m.TTL)
			}
			m.Props = p.Append(nil)
			f.settle(func(b *Batch) { b.Publish(m, []*Queue{f.q}) })
			for _, at := range []int64{f.in(7 * time.Minute), due} {
				f.sched.advance(2 * time.Minute)
				rebuild()
				equal(t, f.reschedule("a", at), "[1 0 0]")
			}
			equal(t, f.only("a").Expires.Sub(start).Round(time.Second), c.want*time.Minute)
			f.sched.advance(2 * time.Hour)
			equal(t, []any{f.drain(), f.log.liveRefs()}, "[[] 0]")
		})
	}
}

func TestRescheduleIgnoresLaterSettings(t *testing.T) {
	f := newTaskFixture(t, "x-max-priority", 5, "x-group-by", "header:key", "x-group-mode", "fair")
	f.send("low", "id", "b", "key", "k")
	m := withHeaders(newMessage("urgent", false), table("id", "a", "key", "k", "eta", f.in(time.Hour), "x-cancel-id", "b"))
	m.Priority = 3
	f.settle(func(b *Batch) { b.Publish(m, []*Queue{f.q}) })
	f.setPolicy(map[string]any{"max-length": int64(1), "overflow": "reject-publish", "group-max-length": int64(1),
		"cancel-by-publish": true})
	equal(t, []any{f.send("refused"), f.reschedule("a", 0), f.log.liveRefs()}, "[false [1 0 0] 1]")
	equal(t, f.drain(), "[urgent low]")
}

func TestRescheduleLeavesTheKeyCacheAlone(t *testing.T) {
	args := []any{"x-message-deduplication", true, "x-cache-size", 2}
	acrossRecoveries(t, args, func(t *testing.T, f *fixture, rebuild func()) {
		f.send("first", dedupHeader, "b")
		f.send("task", "id", "a", "eta", f.in(time.Hour), dedupHeader, "a")
		f.reschedule("a", 0)
		rebuild()
		f.send("duplicate", dedupHeader, "a")
		f.send("duplicate", dedupHeader, "b")
		equal(t, f.drain(), "[first task]")
	})
}

func TestWaitingTimeStartsWithTheRun(t *testing.T) {
	acrossRecoveries(t, []any{"x-time-histograms", true}, func(t *testing.T, f *fixture, rebuild func()) {
		f.send("task", "id", "a", "eta", f.in(2*time.Hour))
		f.sched.advance(time.Hour)
		f.reschedule("a", 0)
		rebuild()
		f.sched.advance(time.Minute)
		f.drain()
		stats := f.q.Stats()
		equal(t, int(stats.Times().Wait.Sum), 60)
	})
}

func TestRunRetryNow(t *testing.T) {
	acrossRecoveries(t, []any{"x-delayed-retry-min", 3_600_000}, func(t *testing.T, f *fixture, rebuild func()) {
		fail := func() {
			c := f.q.NewGetter()
			defer c.Release()
			f.get(c, false)
			equal(t, f.reschedule("a", 0), "[0 0 1]")
			f.settle(func(b *Batch) { b.Reject(c, 1, 1) })
		}
		f.send("task", "id", "a")
		fail()
		equal(t, []any{f.reschedule("a", f.in(time.Minute)), f.reschedule("a", 0)}, "[[0 1 0] [1 0 0]]")
		rebuild()
		m := f.only("a")
		equal(t, []any{m.State, m.Seq, m.RequeueCount}, "[ready 1 1]")
		fail()
		f.sched.advance(90 * time.Minute) // the first delay must not end the second
		equal(t, f.only("a").State, StateDelayed)
	})
}

func TestRescheduleRaces(t *testing.T) {
	for name, race := range map[string]func(t *testing.T, f *fixture){
		"crash before the sync": func(t *testing.T, f *fixture) {
			f.reschedule("a", 0)
			f.log.crash()
			f.crashAndRecover()
			equal(t, f.only("a").State, StateScheduled)
		},
		"crash after the sync": func(t *testing.T, f *fixture) {
			f.reschedule("a", 0)
			f.log.sync()
			f.log.crash()
			f.crashAndRecover()
			equal(t, f.only("a").State, StateReady)
		},
		"late timer": func(t *testing.T, f *fixture) {
			f.sched.now = f.sched.now.Add(2 * time.Hour)
			equal(t, []any{f.reschedule("a", f.in(time.Hour)), f.drain()}, "[[0 1 0] [task]]")
		},
		"shovel": func(t *testing.T, f *fixture) {
			equal(t, []any{f.q.ReserveDelayed(1), f.reschedule("a", 0), f.drain()}, "[true [0 0 1] []]")
		},
		"published cancellation": func(t *testing.T, f *fixture) {
			f.send("", "x-cancel-id", "a")
			equal(t, f.reschedule("a", 0), "[0 0 1]")
			f.q.runCancellations()
			equal(t, f.log.liveRefs(), 0)
		},
		"search and cancellation": func(t *testing.T, f *fixture) {
			var other sync.WaitGroup
			defer other.Wait()
			other.Go(func() {
				for range 1000 {
					_, _ = Reschedule(t.Context(), f.q, "a", f.in(time.Hour), isStored)
				}
			})
			for range 500 {
				f.only("a")
			}
			r, _ := f.q.CancelByID(t.Context(), "a", false)
			equal(t, r.Cancelled, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTaskFixture(t, "x-cancel-by-publish", true)
			f.log.manualSync = true
			f.send("task", "id", "a", "eta", f.in(time.Hour))
			f.log.sync()
			race(t, f)
		})
	}
}

func TestRescheduleWaitsForTheLog(t *testing.T) {
	f := newTaskFixture(t)
	for range 3 {
		f.send(strings.Repeat("x", maxUnstoredCopies/2), "id", "a", "eta", f.in(time.Hour))
	}
	r, err := Reschedule(t.Context(), f.q, "a", 0, func(uint64) error { return checksumError{} })
	equal(t, []any{r.Rescheduled, err, f.log.liveRefs()}, "[2 bad checksum 3]")
}

func TestRescheduleAfterTheHeaderHasChanged(t *testing.T) {
	f := newFixture(t, true, table("x-id-by", "header:id"))
	f.setPolicy(map[string]any{"schedule-header": "eta"})
	f.send("task", "id", "a", "eta", f.in(time.Hour))
	f.setPolicy(nil)
	_, err := Reschedule(t.Context(), f.q, "a", 0, isStored)
	equal(t, strings.Contains(fmt.Sprint(err), "schedule-header"), true)
	f.setPolicy(map[string]any{"schedule-header": "other"})
	f.reschedule("a", f.in(time.Minute))
	equal(t, f.only("a").Due.UnixMilli(), f.in(time.Minute))
}

func TestCancelHeldRemovesUnsentMessage(t *testing.T) {
	f, sink := newTaskFixture(t), &testSink{capacity: 1}
	for _, id := range []string{"a", "b", "c", "d"} {
		f.send(id, "id", id)
	}
	c, _ := f.consume(ConsumerOptions{Sink: sink, Prefetch: 3})
	r, _ := f.q.CancelByID(t.Context(), "b", true)
	sink.capacity = -1
	c.Resume()
	equal(t, []any{r.Cancelled, r.HeldCount, sink.take()}, "[1 0 [a c d]]")
	f.settle(func(b *Batch) { b.Settle(c, 1, 3) })
	equal(t, f.log.liveRefs(), 0)
}

func TestPublishedCancellationMarks(t *testing.T) {
	for held, want := range map[any]bool{true: true, "true": true, false: false, "no": false} {
		f := newTaskFixture(t, "x-cancel-by-publish", true)
		c := f.q.NewGetter()
		for _, held := range []any{held, false} { // the first request does not cover the second message
			f.send("task", "id", "a")
			f.get(c, false)
			f.send("", "x-cancel-id", "a", "x-cancel-held", held)
		}
		f.q.runCancellations()
		r, _ := f.q.Find(t.Context(), "a", 9, 0)
		equal(t, []bool{r.Items[0].Marked, r.Items[1].Marked}, []bool{want, false})
	}
}
