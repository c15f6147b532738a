package queue

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

// link is a consumer with link credit. It records its deliveries, replies and activity in one sequence.
type link struct {
	testSink
	c *Consumer
}

// attachLink attaches and starts a consumer with link credit. A stream is read from its beginning.
func (f *fixture) attachLink(o ConsumerOptions) *link {
	f.t.Helper()
	l := &link{testSink: *newSink()}
	o.Sink, o.Channel, o.Credit = l, l, true
	if _, ok := o.Arguments.Get(offsetArgument); f.q.IsStream() && !ok {
		o.Arguments = append(o.Arguments, table(offsetArgument, "first")...)
	}
	var err error
	if l.c, err = f.q.Attach(o); err != nil {
		f.t.Fatal(err)
	}
	l.c.Start()
	return l
}

func (l *link) SetActive(active bool) { l.got = append(l.got, fmt.Sprint("active=", active)) }

// reply returns a GrantReply that records "name:last/available".
func (l *link) reply(name string) GrantReply {
	return func(last uint64, available int) {
		l.got = append(l.got, fmt.Sprintf("%s:%d/%d", name, last, available))
	}
}

func (l *link) drain(limit uint64) { l.c.Grant(limit, true, l.reply("drained")) }

func (l *link) resume() {
	l.capacity = -1
	l.c.Resume()
}

// forEachQueueType runs test for each queue type, with and without acknowledgements.
func forEachQueueType(t *testing.T, test func(t *testing.T, f *fixture, o ConsumerOptions)) {
	for _, kind := range []string{"classic", "quorum", "stream"} {
		for _, noAck := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s noAck=%v", kind, noAck), func(t *testing.T) {
				test(t, newFixture(t, true, table("x-queue-type", kind)), ConsumerOptions{NoAck: noAck})
			})
		}
	}
}

func TestCreditOfOneYieldsOneDelivery(t *testing.T) {
	forEachQueueType(t, func(t *testing.T, f *fixture, o ConsumerOptions) {
		o.Prefetch, o.Shared, o.Global = 1, true, true // link credit replaces them
		l := f.attachLink(o)
		f.publish("a", "b", "c", "d")
		f.sched.runPageIns()
		equal(t, l.take(), "[]")
		l.c.Grant(1, false, l.reply("echo"))
		equal(t, l.take(), "[a echo:1/3]")
		f.settle(func(b *Batch) { b.Settle(l.c, 1, 1) })
		l.c.Grant(1, false, nil)
		equal(t, l.take(), "[]")
		l.c.Grant(3, false, nil)
		equal(t, l.ids, "[2 3]")
	})
}

func TestDrainUsesUpTheCredit(t *testing.T) {
	forEachQueueType(t, func(t *testing.T, f *fixture, o ConsumerOptions) {
		l := f.attachLink(o)
		l.drain(5)
		equal(t, l.take(), "[drained:0/0]")
		f.publish("a", "b", "c")
		f.sched.runPageIns()
		equal(t, l.take(), "[]")
		l.drain(2)
		equal(t, l.take(), "[a b drained:2/1]")
		l.c.Grant(math.MaxUint64, true, nil)
		f.publish("d")
		f.sched.runPageIns()
		equal(t, l.take(), "[c]")
	})
}

func TestDrainWaitsForTheSinkButEchoDoesNot(t *testing.T) {
	forEachQueueType(t, func(t *testing.T, f *fixture, o ConsumerOptions) {
		f.publish("a", "b", "c")
		l := f.attachLink(o)
		f.sched.runPageIns()
		l.capacity = 1
		l.c.Grant(9, false, func(last uint64, _ int) { l.got = append(l.got, fmt.Sprint("echo:", last)) })
		l.drain(9)
		equal(t, l.take(), "[a echo:1]")
		l.resume()
		equal(t, l.take(), "[b c drained:3/0]")
	})
}

func TestLowerLimitRecallsUnsentMessages(t *testing.T) {
	f := newFixture(t, true, table("x-queue-type", "quorum"))
	f.publish("a", "b", "c", "d")
	l := f.attachLink(ConsumerOptions{})
	l.capacity = 1
	l.c.Grant(4, false, nil)
	_, other := f.consume(ConsumerOptions{})
	l.c.Grant(2, false, nil)
	equal(t, other.take(), "[c d]")
	l.drain(0) // below the last delivery, and the sink is still full
	equal(t, l.take(), "[a drained:1/0]")
	equal(t, other.take(), "[b]")
	f.settle(func(b *Batch) { b.Settle(l.c, 1, 9) })
	other.capacity = 0
	l.c.Grant(2, false, nil)
	l.resume()
	f.publish("e", "f")
	equal(t, l.ids, "[2]")
}

func TestRepliesRunOnceAndInOrder(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("a", "b")
	l := f.attachLink(ConsumerOptions{})
	l.capacity = 0
	l.c.Grant(2, true, l.reply("1"))
	l.c.Grant(5, true, l.reply("2"))
	equal(t, l.take(), "[]")
	l.c.Grant(5, false, nil)
	equal(t, l.take(), "[1:0/0 2:0/0]")
	l.resume()
	f.publish("c") // the superseded drains have left the credit
	equal(t, l.take(), "[a b c]")

	l.capacity = 0
	f.publish("d")
	for range MaxPendingReplies + 2 {
		l.drain(9)
	}
	equal(t, len(l.take()), 2)
	l.c.Cancel()
	l.drain(9)
	equal(t, l.take(), "[]")
	equal(t, len(f.q.awaitingReply), 0)
}

func TestDrainWaitsForBodiesOnDisk(t *testing.T) {
	for _, kind := range []string{"classic", "quorum"} {
		for _, noAck := range []bool{false, true} {
			f := newFixture(t, true, table("x-queue-type", kind))
			want := f.publishToDisk(2*maxPageMessages + 10)
			l := f.attachLink(ConsumerOptions{NoAck: noAck})
			l.drain(10_000)
			equal(t, l.got, "[]")
			f.sched.runPageIns()
			equal(t, l.got, append(want, fmt.Sprintf("drained:%d/0", len(want))))
		}
	}
}

func TestDrainSkipsUnreadableMessages(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publishToDisk(3)
	f.log.corrupt[f.q.state.index.entry(3).loc] = true
	l := f.attachLink(ConsumerOptions{})
	l.drain(9)
	f.sched.runPageIns()
	equal(t, l.got, "[0 1 drained:2/0]")
}

func TestDrainWaitsForStreamReader(t *testing.T) {
	f := newStreamFixture(t)
	for range 40 { // several pages without a match
		f.send(strings.Repeat("x", 50<<10), filterHeader, "other")
	}
	f.log.manualSync = true
	f.send("match", filterHeader, "wanted")
	f.send("skipped", filterHeader, "other")
	filtered := f.attachLink(ConsumerOptions{Arguments: table(filterArgument, "wanted")})
	byTime := f.attachLink(ConsumerOptions{Arguments: table(filterArgument, "wanted", offsetArgument, "1h")})
	filtered.drain(9)
	byTime.drain(9)
	f.sched.runPageIns()
	equal(t, append(filtered.got, byTime.got...), "[]") // the last messages are not durable yet
	f.log.sync()
	f.send("after the drain", filterHeader, "wanted")
	f.sched.runPageIns()
	equal(t, filtered.got, "[match drained:1/0]")
	equal(t, byTime.got, "[match drained:1/0]")
}

func TestStreamForgetsDeliveriesWithLinkCredit(t *testing.T) {
	f := newStreamFixture(t)
	f.publishToDisk(300)
	l := f.attachLink(ConsumerOptions{})
	l.c.Grant(1000, false, nil)
	f.sched.runPageIns()
	cs := f.q.state.consumers[l.c.slot]
	equal(t, []any{len(l.got), cs.outstanding, cs.unacked.isEmpty(), f.q.state.unacked}, "[300 0 true 0]")

	_, err := f.q.Attach(ConsumerOptions{Tag: "t", Credit: true, Sink: newSink(),
		Arguments: table(offsetTrackingArgument, true)})
	if err == nil || !strings.Contains(err.Error(), "not supported with link credit") {
		t.Errorf("offset tracking needs the unacknowledged deliveries, but the error is %v", err)
	}
}

func TestDrainWaitsForPendingCancellation(t *testing.T) {
	f := newFixture(t, true, table("x-id-by", "header:id", "x-cancel-by-publish", true))
	f.send("cancelled", "id", "1")
	f.send("", "x-cancel-id", "1")
	f.send("kept", "id", "2")
	l := f.attachLink(ConsumerOptions{})
	l.drain(9)
	equal(t, l.take(), "[kept]")
	f.q.TakeTasks(1)
	equal(t, l.take(), "[drained:1/0]")
}

func TestRefusedClaimUsesNoDeliveryID(t *testing.T) {
	f := &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(), replicated: true}
	f.q = f.queue(1, true, nil)
	placeholder := f.q.HoldUnclaimed(nil)
	f.q.FinishRestore(true)
	f.publish("a")
	s := newSink()
	c, _ := f.q.Attach(ConsumerOptions{Credit: true, Sink: s})
	c.ResumeAfterID(3)
	equal(t, f.q.Claim(c, 4, 1, placeholder), false)
	c.Start()
	c.Grant(4, false, nil)
	equal(t, s.ids, "[4]")
}

func TestDrainWaitsForStartAndClaims(t *testing.T) {
	f := &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(), replicated: true}
	f.q = f.queue(1, true, nil)
	f.publish("a", "b")
	f.getN(f.q.NewGetter(), 1)
	f.q = f.queue(1, true, nil)
	f.log.replay(map[uint64]*Queue{1: f.q})
	placeholder := f.q.HoldUnclaimed([]uint64{1})
	f.q.FinishRestore(true)
	l := f.attachLink(ConsumerOptions{})
	l.drain(9)
	equal(t, l.take(), "[b]")
	placeholder.Release()
	equal(t, l.take(), "[a* drained:2/0]")

	f.publish("c")
	l.c, _ = f.q.Attach(ConsumerOptions{Credit: true, Sink: l})
	l.drain(9)
	equal(t, l.take(), "[]")
	l.c.Start()
	equal(t, l.take(), "[c drained:1/0]")
}

// A limit can hold messages back for any length of time, so a drain does not wait for them.
func TestDrainEndsWhenMessagesAreHeldBack(t *testing.T) {
	for name, c := range map[string]struct {
		args    message.Table
		prepare func(f *fixture)
		want    string
	}{
		"paused":    {nil, func(f *fixture) { _ = f.q.Pause(true) }, "[drained:0/3]"},
		"in flight": {table("x-max-in-flight", 2), nil, "[a b drained:2/1]"},
		"rate":      {table("x-delivery-rate", 1, "x-delivery-burst", 1), nil, "[a drained:1/2]"},
		"groups":    {table("x-group-by", "header:g"), nil, "[a c drained:2/1]"},
		"scheduled": {table("x-schedule-header", "eta"), nil, "[a b drained:2/0]"},
		"standby": {table("x-single-active-consumer", true),
			func(f *fixture) { f.attachLink(ConsumerOptions{}) }, "[drained:0/3]"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, c.args)
			if c.prepare != nil {
				c.prepare(f)
			}
			f.send("a", "g", "1")
			f.send("b", "g", "1")
			f.send("c", "g", "2", "eta", f.in(time.Minute))
			l := f.attachLink(ConsumerOptions{})
			l.drain(9)
			equal(t, l.take(), c.want)
			f.settle(func(b *Batch) { b.Settle(l.c, 1, 9) })
			_ = f.q.Pause(false)
			f.sched.advance(time.Hour)
			equal(t, l.take(), "[]")
		})
	}
}

func TestConsumerWithoutCreditYieldsToLowerPriority(t *testing.T) {
	f := newFixture(t, true, nil)
	high, low := f.attachLink(ConsumerOptions{Priority: 5}), f.attachLink(ConsumerOptions{})
	low.c.Grant(9, false, nil)
	high.c.Grant(1, false, nil)
	f.publish("a", "b")
	high.c.Grant(2, false, nil)
	f.publish("c", "d")
	equal(t, []any{high.got, low.got}, "[[a c] [b d]]")
}

func TestDirectDeliveryStopsAtTheLimit(t *testing.T) {
	f := newFixture(t, false, nil)
	l := f.attachLink(ConsumerOptions{NoAck: true})
	l.c.Grant(maxOfferMessages+2, false, nil)
	f.publish(make([]string, 3*maxOfferMessages)...)
	equal(t, len(l.take()), maxOfferMessages+2)
	f.checkCounts(2*maxOfferMessages-2, 0)
}

func TestReturnNeverReachesTheDeliveryLimit(t *testing.T) {
	for rules, want := range map[Rules]string{Rules313: "[a*]", Rules43: "[a*+5]"} {
		f := newFixtureWithRules(t, rules, true, table("x-queue-type", "quorum", "x-delivery-limit", 1))
		f.publish("a")
		l := f.attachLink(ConsumerOptions{})
		for id := uint64(1); id <= 5; id++ {
			l.c.Grant(id, false, nil)
			f.settle(func(b *Batch) { b.Return(l.c, id, id) })
		}
		f.crashAndRecover()
		l = f.attachLink(ConsumerOptions{})
		l.c.Grant(1, false, nil)
		equal(t, l.got, want)
	}
}

func TestActiveWatcher(t *testing.T) {
	f := newFixtureWithRules(t, Rules43, true, table("x-queue-type", "quorum", "x-single-active-consumer", true))
	first, second := f.attachLink(ConsumerOptions{}), f.attachLink(ConsumerOptions{})
	f.publish("a", "b")
	first.c.Grant(1, false, nil)
	high := f.attachLink(ConsumerOptions{Priority: 1})
	high.c.Grant(1, false, nil)
	equal(t, []any{first.take(), second.take(), high.take()}, "[[active=true a] [active=false] [active=false]]")
	f.settle(func(b *Batch) { b.Settle(first.c, 1, 1) })
	equal(t, []any{first.take(), second.take(), high.take()}, "[[active=false] [] [active=true b]]")
	high.c.Release()
	equal(t, []any{first.take(), second.take(), high.take()}, "[[active=true] [] []]")

	for _, args := range []message.Table{table("x-queue-type", "quorum"), table("x-single-active-consumer", true)} {
		equal(t, newFixture(t, true, args).attachLink(ConsumerOptions{}).got, "[]")
	}
}

func TestStatusReportsLinkCredit(t *testing.T) {
	f := newFixture(t, true, nil)
	l := f.attachLink(ConsumerOptions{Prefetch: 1})
	describe := func() []any {
		s := l.c.Status()
		return []any{s.LinkCredit, s.LacksLinkCredit(), s.Ready, s.PrefetchExhausted, !s.StalledSince.IsZero()}
	}
	equal(t, describe(), "[0 true false false false]")
	l.c.Grant(3, false, nil)
	f.publish("a")
	equal(t, describe(), "[2 false true false false]")
	l.capacity = 0
	f.publish("b")
	equal(t, describe(), "[2 false false false true]")
	l.c.Grant(1, false, nil)
	equal(t, describe(), "[0 true false false false]")
}
