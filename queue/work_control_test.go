package queue

import (
	"maps"
	"slices"
	"testing"
	"time"
)

func TestCancelHeldOvertakesGetFromDisk(t *testing.T) {
	f := newTaskFixture(t)
	f.send("cancelled", "id", "a")
	f.send("next", "id", "b")
	f.log.cached = f.log.end
	var got []any
	c := f.q.NewGetter()
	f.q.Get(c, false, func(d Delivery, _ int, _ bool) { got = append(got, d.ID, string(d.Body)) })
	r, _ := f.q.CancelByID(t.Context(), "a", true)
	f.sched.runPageIns()
	f.settle(func(b *Batch) { b.Settle(c, 1, 1) })
	equal(t, []any{got, r.Cancelled, f.log.liveRefs()}, "[[1 next] 1 0]")
}

func TestUnfinishedSeesMessageDuringReschedule(t *testing.T) {
	f := newTaskFixture(t)
	f.send("task", "id", "a", "eta", f.in(time.Hour))
	original, done := f.q.state.index.entry(1).loc, make(chan struct{})
	f.log.beforeRead = func() {
		f.log.beforeRead = nil
		go func() {
			defer close(done)
			_, _ = Reschedule(t.Context(), f.q, "a", 0, isStored)
		}()
		select {
		case <-done:
			delete(f.log.records, original)
		case <-time.After(20 * time.Millisecond): // it waits for the search
		}
	}
	found, _ := Presences(t.Context(), f.q, []string{"a"})
	<-done
	equal(t, []any{found["a"].Waiting, f.drain()}, "[true [task]]")
}

func TestCopyKeepsItsKeyWhenTheCacheIsRemoved(t *testing.T) {
	policy := map[string]any{DedupTTLKey: int64(60_000)}
	for name, rebuild := range map[string]func(f *fixture){
		"running": func(*fixture) {},
		"restart": func(f *fixture) { f.recoverWith(policy, true) },
		"move":    func(f *fixture) { f.moveWith(policy) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newTaskFixture(t, "x-message-deduplication", true)
			f.setPolicy(policy)
			f.send("task", "id", "a", "eta", f.in(time.Hour), dedupHeader, "a")
			f.reschedule("a", 0)
			rebuild(f)
			f.send("cached", dedupHeader, "a")
			f.setPolicy(nil)
			f.send("queued", dedupHeader, "a")
			equal(t, f.drain(), "[task]")
		})
	}
}

// In the log, the copy directly follows the relocated original, which has the same time.
func TestCopyKeepsItsPublishTimeAfterCompaction(t *testing.T) {
	f := newTaskFixture(t, "x-history-stream", "h")
	published := f.sched.now.UnixMilli()
	f.send("task", "id", "a", "eta", f.in(3*time.Hour))
	f.sched.advance(time.Hour)
	f.send("other", "id", "b", "eta", f.in(time.Hour))
	pos := slices.Sorted(maps.Keys(f.log.records))[0]
	Relocate([]*Queue{f.q}, pos, f.log.records[pos].refs, func(live []uint64) uint64 { return f.log.move(pos, live) })
	f.log.order = f.log.order[1:] // the old segment is deleted
	f.reschedule("a", 0)
	f.recoverWith(nil, true)
	equal(t, []any{f.drain(), f.q.History().Pending(1, nil)[0].PublishedAt.UnixMilli() - published}, "[[task] 0]")
}

type returningSink struct{ testSink }

func (s *returningSink) ReturnCredit() { s.credit++ }

func TestCancelHeldReturnsTheChannelCredit(t *testing.T) {
	f, sink := newTaskFixture(t), &returningSink{testSink{credit: 1}}
	f.send("cancelled", "id", "a")
	c, _ := f.q.Attach(ConsumerOptions{Sink: sink})
	c.SharePrefetch()
	c.Start()
	equal(t, sink.credit, 0)
	r, _ := f.q.CancelByID(t.Context(), "a", true)
	equal(t, []int{r.Cancelled, sink.credit}, "[1 1]")
	sink.capacity = -1
	c.Resume()
	f.publish("first", "second")
	equal(t, sink.take(), "[first]")
}
