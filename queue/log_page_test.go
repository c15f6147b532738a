package queue

import (
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// publishToDisk publishes n messages and evicts them from the log's cache.
func (f *fixture) publishToDisk(n int) (want []string) {
	for i := range n {
		f.publish(fmt.Sprint(i))
		want = append(want, fmt.Sprint(i))
	}
	f.log.cached = f.log.end
	return want
}

func TestPageInBacklog(t *testing.T) {
	for _, noAck := range []bool{true, false} {
		f := newFixture(t, true, nil)
		want := f.publishToDisk(5000)
		c, s := f.consume(ConsumerOptions{NoAck: noAck})
		for len(f.sched.pageIns) > 0 {
			f.sched.runPageIns()
		}
		equal(t, s.got, want)
		f.settle(func(b *Batch) { b.Settle(c, 1, 5000) })
		f.checkCounts(0, 0)
		if f.log.reads > 6000 {
			t.Fatalf("%d reads for 5000 messages", f.log.reads)
		}
		if f.q.pages.cached != nil {
			t.Fatal("an empty queue keeps pages")
		}
	}
}

// TestReadAhead checks that the next page is requested when half of the current page has been used.
func TestReadAhead(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publishToDisk(3000)
	c, s := f.consume(ConsumerOptions{NoAck: true})
	s.capacity = 600
	f.sched.pageIns = nil
	f.q.PageIn()
	equal(t, len(s.got), 600)
	equal(t, len(f.sched.pageIns), 1)
	f.sched.runPageIns()
	s.capacity = 1200
	c.Resume() // served from the cached pages
	equal(t, len(s.got), 1800)
}

func TestGetFromDisk(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publishToDisk(3)
	g := f.q.NewGetter()
	var got []string
	done := func(d Delivery, n int, ok bool) { got = append(got, fmt.Sprintf("%s/%d/%v", d.Body, n, ok)) }
	f.q.Get(g, false, done)
	equal(t, got, "[]")
	f.sched.runPageIns()
	equal(t, got, "[0/2/true]")
	f.q.Get(g, true, done)
	f.sched.runPageIns()
	equal(t, got, "[0/2/true 1/1/true]")
}

// Many waiting getters must not make one read exceed the size of a page.
func TestManyGetsFromDisk(t *testing.T) {
	const n = 3 * maxPageMessages
	for _, args := range []message.Table{nil, table("x-group-by", "header:key")} {
		f := newFixture(t, true, args)
		want, got := f.publishToDisk(n), []string{}
		for range n {
			f.q.Get(f.q.NewGetter(), true, func(d Delivery, _ int, _ bool) { got = append(got, string(d.Body)) })
		}
		f.sched.pageIns = f.sched.pageIns[1:]
		if f.q.PageIn(); f.log.reads != maxPageMessages {
			t.Errorf("%v: one page-in read %d messages", args, f.log.reads)
		}
		f.sched.runPageIns()
		equal(t, got, fmt.Sprint(want))
	}
}

func TestGetterReleasedWhileReading(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publishToDisk(1)
	g := f.q.NewGetter()
	f.q.Get(g, true, func(Delivery, int, bool) { t.Fatal("callback of a released getter was called") })
	g.Release()
	f.sched.runPageIns()
	equal(t, f.drain(), "[0]")
}

func TestDeletedWhileReading(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publishToDisk(1)
	calls := 0
	f.q.Get(f.q.NewGetter(), true, func(_ Delivery, _ int, ok bool) {
		if calls++; ok {
			t.Fatal("got a message from a deleted queue")
		}
	})
	f.q.Delete(false, false)
	f.sched.runPageIns()
	equal(t, calls, 1)
}

// TestRecordMovesWhileReading checks that a read that fails because the cleaner moved the record is
// retried at the new position.
func TestRecordMovesWhileReading(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publishToDisk(3)
	_, s := f.consume(ConsumerOptions{})
	var r pageRead
	f.q.planPageIn(&r)
	for _, pos := range r.locs {
		Relocate([]*Queue{f.q, nil}, pos, []uint64{1, r.seqs[0], 9, 1}, func(live []uint64) uint64 {
			equal(t, live, []uint64{1, r.seqs[0]})
			return f.log.move(pos, live)
		})
		break
	}
	r.read(f.log)
	equal(t, len(r.failed), 1)
	f.q.runPass(func(w *workspace) { f.q.finishPageIn(w, &r) })
	f.sched.runPageIns()
	equal(t, s.take(), "[0 1 2]")
	equal(t, f.q.Stats().Corrupt, 0)
}

// TestCorruptBodyIsWithheld checks that a corrupt message is reported and is neither delivered nor
// settled. Consumers and getters must still receive the other messages in order.
func TestCorruptBodyIsWithheld(t *testing.T) {
	for _, get := range []bool{false, true} {
		f := newFixture(t, true, nil)
		first := f.publish("0")
		f.publishToDisk(0)
		f.publish("1", "2")
		f.log.cached = f.log.end
		f.log.corrupt[first] = true
		if get {
			equal(t, f.get(f.q.NewGetter(), true), "1")
			equal(t, f.get(f.q.NewGetter(), true), "2")
		} else {
			_, s := f.consume(ConsumerOptions{NoAck: true})
			f.sched.runPageIns()
			equal(t, s.take(), "[1 2]")
		}
		f.checkCounts(0, 0)
		tasks := f.q.TakeTasks(9)
		if len(tasks) != 1 || tasks[0].Kind != TaskReportCorrupt || tasks[0].Seq != 1 || tasks[0].Err != errCorrupt {
			t.Fatalf("%+v", tasks)
		}
		equal(t, f.log.liveRefs(), 1)
		equal(t, f.q.Stats().Leaving, 1)
	}
}

func TestCorruptDeadLetter(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", ""))
	pos := f.publish("0")
	f.publishTTL("1", 0)
	f.q.Tick(f.sched.now)
	f.log.cached, f.log.corrupt[pos] = f.log.end, true
	g := f.q.NewGetter()
	f.q.runPass(func(w *workspace) { // deliver the message without reading it
		f.q.apply(w, &command{Kind: doCheckout, Slot: g.slot})
		f.q.apply(w, &command{Kind: doSent, Slot: g.slot, To: 1})
	})
	f.settle(func(b *Batch) { b.Discard(g, 1, 1) })
	tasks := f.q.TakeTasks(9)
	equal(t, []TaskKind{tasks[0].Kind}, "[4]")
	equal(t, f.log.liveRefs(), 2) // message "1" is still in the log
}

// TestDeleteWhileReadingDeadLetters checks that deleting a queue while its dead letters are being
// read drops them without reporting corruption.
func TestDeleteWhileReadingDeadLetters(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", ""))
	c, s := f.consume(ConsumerOptions{})
	f.publish("0")
	pos := f.publish("1")
	s.take()
	f.settle(func(b *Batch) { b.Discard(c, 1, 2) })
	f.log.cached, f.log.corrupt[pos] = f.log.end, true // as if the space had been reused
	f.log.beforeRead = func() {
		f.log.beforeRead = nil
		if _, _, err := f.q.Delete(false, false); err != nil {
			t.Fatal(err)
		}
	}
	// Only the dead letter that was already being read is returned.
	if tasks := f.q.TakeTasks(9); len(tasks) != 1 || tasks[0].Kind != TaskDeadLetter || tasks[0].Seq != 1 {
		t.Fatalf("%+v", tasks)
	}
	equal(t, f.q.Stats().Corrupt, 0)
}
