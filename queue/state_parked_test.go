package queue

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

var testRouteID = RouteOf("/", "x", "")

// offer takes the dead letters of q and publishes them to targets. Without one, they wait for testRouteID.
func (f *fixture) offer(q *Queue, targets ...*Queue) (got []string) {
	for tasks := q.TakeTasks(100); len(tasks) > 0; tasks = q.TakeTasks(100) {
		f.settle(func(b *Batch) {
			for i := range tasks {
				task := &tasks[i]
				got, task.WaitsFor = append(got, string(task.Content.Body)), []RouteID{testRouteID}
				b.Publish(newMessage(string(task.Content.Body), true), targets)
				b.FinishDeadLetterIfAccepted(q, task, len(targets) > 0)
			}
		})
	}
	return got
}

// reject publishes messages to an empty queue, and rejects them.
func (f *fixture) reject(bodies ...string) {
	c, _ := f.consume(ConsumerOptions{})
	f.publish(bodies...)
	f.settle(func(b *Batch) { b.Discard(c, 1, uint64(len(bodies))) })
	c.Release()
}

// parked describes each parked message as "body reason/cause", with "!" if it needs a redrive.
func (f *fixture) parked() (got []string) {
	p, _ := f.q.Browse(f.t.Context(), BrowseOptions{State: StateParked, Limit: 100, Truncate: -1})
	for _, m := range p.Items {
		got = append(got, fmt.Sprintf("%s %s/%s", m.Body, m.Parked.Reason, m.Parked.Cause))
		if m.Parked.NeedsRedrive {
			got[len(got)-1] += "!"
		}
	}
	return got
}

func (f *fixture) addRoute() { f.q.opt.Memory.Parking.RouteAdded(testRouteID) }

func TestParkedMessagesAreStoredButNotCounted(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x", "x-max-length", 2, "x-overflow", "reject-publish"))
	f.reject("a", "b")
	f.offer(f.q)
	s := f.q.Stats()
	equal(t, []any{s.Length(), s.DeadLettering(), s.Bytes, s.Persistent, s.Oldest}, "[0 0 0 0 0]")
	equal(t, []any{s.Stored(), s.Parked.Bytes, f.parked()}, "[2 2 [a unroutable/rejected b unroutable/rejected]]")
	if f.q.CheckDelete(DeleteConditions{IfEmpty: true}) == nil {
		t.Error("if-empty ignores parked messages")
	}
	equal(t, f.publishTagged("c", "d"), "[]")
	equal(t, f.q.Stats().Oldest, 3)
	n, _ := f.q.Purge()
	equal(t, []any{n, removals(f.q), f.log.liveRefs(), f.q.state.parked == nil, f.q.opt.Memory.Parking.Queues()},
		"[2 [purged 4/0] 0 true []]")
}

// Only a queue with a byte limit stores where a body starts; see Queue.startMeasuring.
func TestParkedAndReadyBytesAgreeAfterARestart(t *testing.T) {
	for limit, isExact := range map[string]bool{"x-max-length": false, "x-max-length-bytes": true} {
		f := newFixture(t, true, table("x-dead-letter-exchange", "x", limit, 100))
		f.reject("a")
		f.offer(f.q)
		f.publish("b")
		f.crashAndRecover()
		s := f.q.Stats()
		equal(t, []any{s.Parked.Bytes, s.Bytes == 1}, []any{s.Bytes, isExact})
	}
}

func TestParkedMessagesWaitForTheirRouteWithoutPolling(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x"))
	f.reject("a", "b")
	f.offer(f.q)
	f.sched.advance(1000 * time.Hour)
	f.q.opt.Memory.Parking.RouteAdded(RouteOf("/", "another", ""))
	equal(t, []any{f.offer(f.q), len(f.sched.ticks)}, "[[] 0]")
	f.addRoute()
	equal(t, f.offer(f.q), "[a b]")
	f.addRoute()
	equal(t, f.offer(f.q, f.queue(2, true, nil)), "[a b]")
	equal(t, []any{removals(f.q), f.q.Stats().DeadLetters, len(f.q.opt.Memory.Parking.waiters)}, "[[rejected 0/2] 2 0]")
}

func TestRouteThatAppearsDuringAnAttemptIsNoticed(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"binding":  (*fixture).addRoute,
		"settings": func(f *fixture) { f.q.Configure(Settings{DeadLetterExchange: new("y")}) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, table("x-dead-letter-exchange", "x"))
			f.reject("a")
			task := f.q.TakeTasks(1)[0]
			task.WaitsFor = []RouteID{testRouteID}
			change(f)
			f.settle(func(b *Batch) { b.FinishDeadLetterIfAccepted(f.q, &task, false) })
			equal(t, f.offer(f.q), "[a]")
		})
	}
}

func TestLargeSweepsRest(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x", "x-message-ttl", 0))
	const n = 2 * maxPurgeStep
	f.publish(strings.Fields(strings.Repeat("m ", n))...)
	f.offer(f.q)
	f.addRoute()
	equal(t, len(f.offer(f.q)), n)
	f.addRoute()
	equal(t, len(f.offer(f.q)), 0)
	f.sched.advance(time.Duration(n * sweepRest))
	equal(t, len(f.offer(f.q)), n)
	f.q.Parked().Purge()
	equal(t, f.log.liveRefs(), 0)
}

// carryOvers are the ways in which the state of a queue passes through its log.
var carryOvers = map[string]func(*fixture){
	"running":    func(*fixture) {},
	"crash":      func(f *fixture) { f.recoverWith(nil, false) },
	"relocation": func(f *fixture) { f.moveAll(); f.recoverWith(nil, true) },
	"conversion": func(f *fixture) { f.moveWith(nil) },
}

func TestExpiredMessagesMoveOnForAnHour(t *testing.T) {
	for name, carryOver := range carryOvers {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, table("x-dead-letter-exchange", "x"))
			f.publishTTL("old", 0)
			f.reject("rejected")
			f.offer(f.q)
			f.sched.advance(LimitedParkingTime - time.Minute)
			f.publishTTL("new", 0)
			f.offer(f.q)
			carryOver(f)
			f.offer(f.q)
			f.sched.advance(2 * time.Minute)
			f.addRoute()
			equal(t, f.offer(f.q, f.queue(2, true, nil)), "[rejected new]")
			equal(t, f.parked(), "[old unroutable/expired!]")
		})
	}
}

func TestOutageAndAtLeastOnceHaveNoLimits(t *testing.T) {
	for _, atLeastOnce := range []bool{false, true} {
		f := newFixture(t, true, table("x-dead-letter-exchange", "x"))
		f.q.opt.Memory.Parking.SetLimits(1, 1)
		f.setPolicy(map[string]any{KeepDeadLettersKey: atLeastOnce})
		f.publishTTL("m", 0)
		task := f.q.TakeTasks(1)[0]
		if !atLeastOnce {
			task.Obstacle = ParkedTargetDown
		}
		f.settle(func(b *Batch) { b.FinishDeadLetterIfAccepted(f.q, &task, false) })
		if f.setPolicy(map[string]any{KeepDeadLettersKey: false}); atLeastOnce { // turning it off drops nothing
			f.addRoute()
			f.q.Parked().Retry()
			equal(t, f.offer(f.q), "[m]")
		}
		f.sched.advance(100 * LimitedParkingTime)
		f.addRoute()
		equal(t, f.offer(f.q, f.queue(2, true, nil)), "[m]")
	}
}

// limitedSize is what a message with a body of one byte counts towards the limits.
var limitedSize = int64(new(newMessage("m", true)).payloadSize()) + parkedOverhead

func TestOldestExpiredMessagesGiveWay(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x"))
	f.q.opt.Memory.Parking.SetLimits(2*limitedSize, 0)
	f.setPolicy(nil)
	f.reject("r")
	for i := range 500 {
		f.publishTTL(fmt.Sprint(i%10), 0)
		f.offer(f.q, f.fullQueue())
	}
	equal(t, f.parked(), "[r target_full/rejected 8 target_full/expired 9 target_full/expired]")
	equal(t, []any{removals(f.q), f.q.opt.Memory.Parking.Evicted()}, "[[dead_letter_refused 498/0] 498]")
	if n := len(f.q.state.parked.retries[targetSetOf(f.fullQueue().ID())]); n == 0 || n > 10 {
		t.Errorf("%d retries are listed for 3 messages", n)
	}
}

func TestFullTargetDoesNotHoldUpAnother(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x", "x-message-ttl", 0))
	f.publish(strings.Fields(strings.Repeat("stuck ", 10*maxRetryBatch))...)
	f.offer(f.q, f.fullQueue())
	f.publish("m")
	f.offer(f.q, f.queue(2, true, table("x-max-length", 0, "x-overflow", "reject-publish")))
	f.sched.advance(time.Second)
	equal(t, slices.Contains(f.offer(f.q, f.fullQueue()), "m"), true)
}

func TestNewDeadLettersPassARecoveredBacklog(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x", "x-message-ttl", 0))
	f.publish(strings.Fields(strings.Repeat("old ", 1000))...)
	f.offer(f.q)
	f.recoverWith(nil, true)
	f.publish("new")
	got := f.offer(f.q)
	equal(t, []any{slices.Index(got, "new"), strings.Count(fmt.Sprint(got), "old")}, "[0 1000]")
}

func TestQueuesShareTheLimitOfTheNode(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x", "x-message-ttl", 0))
	o := f.q.opt
	o.ID = 2
	first, second := f.q, New(o)
	o.Memory.Parking.SetLimits(0, 3*limitedSize)
	for _, q := range []*Queue{first, first, second, second, second, first} {
		f.q = q
		f.publish("m")
		for _, q := range []*Queue{q, first, second} {
			f.offer(q)
		}
		f.sched.advance(time.Second)
	}
	equal(t, []int{first.Stats().Parked.Messages, second.Stats().Parked.Messages}, "[1 2]")
	first.EndLeadership()
	second.Delete(false, false)
	equal(t, []any{o.Memory.Parking.bytes, len(o.Memory.Parking.spots), len(o.Memory.Parking.waiters)}, "[0 0 0]")
}

func TestParkedMessagesOfTheLargestVHostGiveWay(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x", "x-message-ttl", 0))
	o := f.q.opt
	o.ID, o.VHost = 2, "other"
	quiet, busy := f.q, New(o)
	o.Memory.Parking.SetLimits(0, 3*limitedSize)
	for _, q := range []*Queue{quiet, busy, busy, busy, busy} {
		f.q = q
		f.publish("m")
		for _, q := range []*Queue{q, quiet, busy} {
			f.offer(q)
		}
		f.sched.advance(time.Second)
	}
	equal(t, []int{quiet.Stats().Parked.Messages, busy.Stats().Parked.Messages}, "[1 2]")
}

func TestOnlyAnExplicitDeliveryLimitDrops(t *testing.T) {
	exhaust := func(args ...any) *fixture {
		f := newFixture(t, true, table(append(args, "x-delayed-retry-min", 1, "x-delayed-retry-max", 1)...))
		c, _ := f.consume(ConsumerOptions{})
		f.publish("m")
		for id := range uint64(defaultRetryDeliveryLimit + 1) {
			f.settle(func(b *Batch) { b.Reject(c, id+1, id+1) })
			f.sched.advance(time.Millisecond)
		}
		c.Release()
		return f
	}
	equal(t, removals(exhaust("x-delivery-limit", defaultRetryDeliveryLimit).q), "[delivery_limit 1/0]")
	for name, carryOver := range carryOvers {
		t.Run(name, func(t *testing.T) {
			f := exhaust()
			carryOver(f)
			equal(t, []any{f.drain(), f.offer(f.q), removals(f.q)}, "[[] [] []]")
			equal(t, f.parked(), "[m delivery_limit/delivery_limit]")
			f.setPolicy(map[string]any{"dead-letter-exchange": "x"})
			equal(t, f.publishDeadLetters(f.queue(2, true, nil)), "[m delivery_limit []]")
		})
	}
}

func TestParkedMessageOutlivesItsDeadLetterExchange(t *testing.T) {
	f := newFixture(t, true, nil)
	f.setPolicy(map[string]any{"dead-letter-exchange": "x", KeepDeadLettersKey: true})
	f.reject("m")
	f.offer(f.q, f.fullQueue())
	equal(t, new(f.q.Stats()).Length(), 1)
	f.recoverWith(nil, true)
	equal(t, []any{f.offer(f.q), f.parked(), new(f.q.Stats()).Length()}, "[[] [m unroutable/rejected] 0]")
}

func TestParkedMessagesDoNotKeepTheirQueue(t *testing.T) {
	f := newFixture(t, true, table("x-dead-letter-exchange", "x", "x-expires", 1000))
	f.reject("m")
	f.offer(f.q)
	f.sched.advance(time.Second)
	equal(t, f.q.tasks.expired, true)
	f.q.MarkHadConsumer()
	n, _, err := f.q.Delete(true, false)
	equal(t, []any{n, err, removals(f.q), f.log.liveRefs()}, "[0 <nil> [queue_deleted 1/0] 0]")
}

func TestFailedMessagesOutliveTheirWaitForHistory(t *testing.T) {
	history := map[string]any{"history-stream": "h"}
	for name, giveUp := range map[string]func(*fixture){
		"alarm":              func(f *fixture) { f.q.History().Drop(0, 0) },
		"alarm and crash":    func(f *fixture) { f.q.History().Drop(0, 0); f.recoverWith(history, false) },
		"removed":            func(f *fixture) { f.setPolicy(nil) },
		"removed and moved":  func(f *fixture) { f.setPolicy(nil); f.moveWith(nil) },
		"removed while down": func(f *fixture) { f.recoverWith(nil, true) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, nil)
			f.setPolicy(history)
			f.reject("failed")
			f.publish("done")
			f.drain()
			giveUp(f)
			equal(t, []any{f.parked(), new(f.q.Stats()).Stored()}, "[[failed history_unavailable/rejected] 1]")
			f.setPolicy(map[string]any{"history-stream": "h", "dead-letter-exchange": "x"})
			for _, task := range f.q.TakeTasks(10) {
				equal(t, task.Kind, TaskHistory)
			}
			copies := f.q.History().Pending(10, nil)
			equal(t, []any{len(copies), string(copies[0].Body), copies[0].Result}, "[1 failed rejected]")
			f.q.History().Finish(copies)
			equal(t, []any{f.q.History().Pending(10, nil), f.log.liveRefs(), f.q.state.parked == nil}, "[[] 0 true]")
		})
	}
}
