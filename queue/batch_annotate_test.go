package queue

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/message/convert"
	"github.com/leveretmq/leveret/internal/testkit"
)

// annotationMap encodes alternating keys and values.
func annotationMap(kv ...any) []byte {
	b, start := amqp10.Begin(nil)
	for i := 0; i < len(kv); i += 2 {
		switch b = amqp10.AppendSymbol(b, kv[i].(string)); v := kv[i+1].(type) {
		case string:
			b = amqp10.AppendString(b, v)
		case int64:
			b = amqp10.AppendLong(b, v)
		case uint64:
			b = amqp10.AppendUlong(b, v)
		case time.Time:
			b = amqp10.AppendTimestamp(b, v.UnixMilli())
		}
	}
	return amqp10.EndMap(b, start, len(kv)/2)
}

// annotated formats the body of a message and its headers that start with x-opt-, without that prefix.
func annotated(c Content) string {
	p, err := message.ParseProperties(c.Props)
	if err != nil {
		return err.Error()
	}
	var parts []string
	for _, h := range p.Headers {
		if name, ok := strings.CutPrefix(h.Name, "x-opt-"); ok {
			parts = append(parts, fmt.Sprintf(" %s=%v", name, h.Value))
		}
	}
	slices.Sort(parts)
	return string(c.Body) + strings.Join(parts, "")
}

// fetch returns a copy of the next ready message for the getter g, and its delivery ID or 0.
func (f *fixture) fetch(g *Consumer) (c Content, id uint64) {
	f.q.Get(g, false, func(d Delivery, _ int, _ bool) { c, id = d.Clone(), d.ID })
	f.sched.runPageIns()
	return c, id
}

// modify settles the next ready message with annotations.
func (f *fixture) modify(outcome func(*Batch, *Consumer, uint64, uint64), kv ...any) {
	f.t.Helper()
	g := f.q.NewGetter()
	defer g.Release()
	_, id := f.fetch(g)
	if id == 0 {
		f.t.Fatal("no message is ready")
	}
	f.settle(func(b *Batch) {
		b.Annotate(g, id, annotationMap(kv...))
		outcome(b, g, id, id)
	})
}

// browseAnnotated formats all messages with annotated.
func (f *fixture) browseAnnotated() (all []string) {
	f.t.Helper()
	for o := (BrowseOptions{Limit: 500, Truncate: -1}); ; {
		page, err := f.q.Browse(f.t.Context(), o)
		if err != nil {
			f.t.Fatal(err)
		}
		for _, m := range page.Items {
			all = append(all, annotated(m.Content))
		}
		if o.After = page.Next; o.After == 0 {
			return all
		}
	}
}

// contentSink is a Sink that formats its deliveries with annotated.
type contentSink struct{ testSink }

func (s *contentSink) Deliver(ds []Delivery) int {
	for _, d := range ds {
		s.got = append(s.got, annotated(d.Content)+formatCounts(d.Props))
	}
	return len(ds)
}

func TestAnnotationsAreMerged(t *testing.T) {
	f, s := newQuorum(t, 10), new(contentSink)
	c, _ := f.q.Attach(ConsumerOptions{Sink: s})
	c.Start()
	f.send("m", "x-opt-a", "published", "x-opt-kept", "published")
	first := annotationMap("x-opt-a", "1", "x-opt-b", "1")
	f.settle(func(b *Batch) {
		b.Annotate(c, 1, first)
		clear(first)
		b.Return(c, 1, 1)
	})
	f.settle(func(b *Batch) {
		b.Annotate(c, 2, annotationMap("x-opt-b", "overwritten"))
		b.Annotate(c, 2, annotationMap("x-opt-b", int64(2)))
		b.Reject(c, 2, 2)
	})
	equal(t, s.take(), "[m a=published kept=published m a=1 b=1 kept=published m a=1 b=2 kept=published#1]")
	equal(t, f.log.liveRefs(), 2)
	f.settle(func(b *Batch) { b.Settle(c, 3, 3) })
	f.publish("next")
	equal(t, []any{s.take(), f.log.liveRefs(), f.q.annotations.bytes}, "[[next] 1 0]")
}

func TestAnnotationsReachTheEnvelope(t *testing.T) {
	encoded := append(amqp10.AppendDescriptor(nil, amqp10.SectionMessageAnnotations), annotationMap("x-opt-a", "0")...)
	bare := amqp10.AppendBinary(amqp10.AppendDescriptor(nil, amqp10.SectionData), "body")
	encoded = append(encoded, bare...)
	var parsed amqp10.Message
	if err := parsed.Parse(encoded); err != nil {
		t.Fatal(err)
	}
	f, m := newQuorum(t, -1), newMessage("", true)
	_, m.Props, m.Native, m.Body, _ = convert.AppendEnvelope(nil, encoded, &parsed)
	f.settle(func(b *Batch) { b.Publish(m, []*Queue{f.q}) })
	f.modify((*Batch).Return, "x-opt-a", uint64(7))
	f.restart(false)
	c, _ := f.fetch(f.q.NewGetter())
	out, at, body := convert.AppendDelivery(nil,
		&convert.Stored{Route: c.Route, Props: c.Props, Native: c.Native, Body: c.Body})
	pair := amqp10.AppendUlong(amqp10.AppendSymbol(nil, "x-opt-a"), 7)
	got := slices.Concat(out[:at], body, out[at:])
	if !bytes.Contains(got, pair) || bytes.Count(got, []byte("x-opt-a")) != 1 || !bytes.HasSuffix(got, bare) {
		t.Errorf("the consumer gets %q", got)
	}
}

func TestOnlyQuorumQueuesKeepAnnotations(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("m")
	f.modify((*Batch).Return, "x-opt-a", "1", deliveryTimeKey, f.in(time.Hour))
	f.checkCounts(1, 0)
	equal(t, []any{f.browseAnnotated(), f.q.annotations == nil}, "[[m] true]")

	f = newFixture(t, true, table("x-queue-type", "stream"))
	c, _ := f.attachReader()
	f.publish("m")
	f.settle(func(b *Batch) { b.Annotate(c, 1, annotationMap("x-opt-a", "1")) })
	equal(t, []any{f.browseAnnotated(), f.q.annotations == nil}, "[[m] true]")
}

func TestInvalidAnnotationsAreIgnored(t *testing.T) {
	f := newQuorum(t, -1)
	f.publish("m", "other")
	g, valid := f.q.NewGetter(), annotationMap("x-opt-a", "1")
	f.fetch(g)
	f.settle(func(b *Batch) {
		for _, invalid := range [][]byte{nil, valid[:len(valid)-1], amqp10.AppendString(nil, "s"), annotationMap()} {
			b.Annotate(g, 1, invalid)
		}
		b.Annotate(g, 0, valid)
		b.Annotate(g, 2, valid)
		b.Return(g, 1, 1)
		b.Annotate(g, 1, valid)
	})
	equal(t, []any{f.browseAnnotated(), f.q.annotations == nil}, "[[m other] true]")
}

func TestAnnotationsReachDeadLetterAndHistory(t *testing.T) {
	for _, onDisk := range []bool{false, true} {
		f := newQuorum(t, -1, table("x-dead-letter-exchange", "dlx", "x-history-stream", "h",
			"x-id-by", "header:x-opt-id")...)
		f.send("m", "x-opt-id", "task")
		f.modify((*Batch).Return, "x-opt-a", "1", "x-opt-id", "changed")
		f.modify((*Batch).Discard, "x-opt-why", "bad")
		if onDisk {
			f.log.cached = f.log.end
		}
		const want = "m a=1 id=changed why=bad"
		tasks := f.q.TakeTasks(10)
		equal(t, annotated(tasks[0].Content), want)
		f.settle(func(b *Batch) { b.FinishDeadLetter(f.q, tasks[0].Seq) })
		f.crashAndRecover()
		found, _ := f.q.Find(t.Context(), "task", 1, -1)
		equal(t, annotated(found.Items[0].Content), want)
		finished := f.q.History().Pending(10, nil)
		equal(t, []string{finished[0].ID, annotated(finished[0].Content)}, []string{"task", want})
		f.q.History().Finish(finished)
		equal(t, f.log.liveRefs(), 0)
	}
}

func TestBrowseMatchesAnnotations(t *testing.T) {
	f := newQuorum(t, -1)
	f.publish("a", "b")
	f.modify((*Batch).Return, "x-opt-a", "1")
	page, _ := f.q.Browse(t.Context(), BrowseOptions{Limit: 5,
		Match: func(c *Content) bool { return annotated(*c) == "a a=1" }})
	equal(t, len(page.Items), 1)
}

func TestAnnotationsEndWithTheirMessage(t *testing.T) {
	for name, remove := range map[string]func(f *fixture){
		"purge":   func(f *fixture) { f.q.Purge() },
		"delete":  func(f *fixture) { _, _, _ = f.q.Delete(false, false) },
		"expiry":  func(f *fixture) { f.sched.advance(time.Minute) },
		"discard": func(f *fixture) { f.modify((*Batch).Discard, "x-opt-a", "2") },
	} {
		t.Run(name, func(t *testing.T) {
			f := newQuorum(t, -1)
			f.publishTTL("m", 1000)
			f.modify((*Batch).Return, "x-opt-a", "1")
			remove(f)
			equal(t, f.log.liveRefs(), 0)
			f.restart(false)
			f.publish("next")
			equal(t, []any{f.browseAnnotated(), f.log.liveRefs()}, "[[next] 1]")
		})
	}
}

func TestAnnotationsWithoutLog(t *testing.T) {
	f := newFixture(t, true, nil)
	o := f.queue(2, true, message.Table{quorumArg}).Options()
	o.Log = nil
	f.q = New(o)
	f.publish("m")
	f.modify((*Batch).Return, "x-opt-a", "1")
	equal(t, []any{f.browseAnnotated(), f.drain(), f.log.appends}, "[[m a=1] [m*#0] 0]")
}

// droppedReports takes the queue's tasks, and returns the causes of the TaskReportAnnotations.
func (f *fixture) droppedReports() (causes []error) {
	for _, task := range f.q.TakeTasks(10) {
		if task.Kind == TaskReportAnnotations {
			causes = append(causes, task.Err)
		}
	}
	return causes
}

func TestAnnotationLimitOfMessage(t *testing.T) {
	f := newQuorum(t, -1)
	f.publish("m")
	overhead := len(annotationMap("x-opt-a", strings.Repeat("a", 1000))) - 1000
	full := strings.Repeat("a", MaxAnnotationBytes-overhead)
	f.modify((*Batch).Return, "x-opt-a", full)
	equal(t, f.droppedReports(), "[]")
	f.modify((*Batch).Return, "x-opt-b", "1")
	equal(t, f.droppedReports(), []error{errAnnotationLimit})
	f.modify((*Batch).Return, "x-opt-a", full+"a", deliveryTimeKey, f.in(time.Second))
	equal(t, []any{f.droppedReports(), f.q.Stats().Delayed, f.browseAnnotated()[0] == "m a="+full}, "[[] 1 true]")
	f.sched.advance(annotationReportInterval)
	f.modify((*Batch).Return, "x-opt-b", "1")
	equal(t, len(f.droppedReports()), 1)
	f.modify((*Batch).Return, "x-opt-a", "short", "x-opt-b", "1")
	equal(t, f.browseAnnotated(), "[m a=short b=1]")
}

func TestAnnotationLimitOfQueue(t *testing.T) {
	f := newQuorum(t, -1)
	f.publish("a", "b")
	f.modify((*Batch).Nack, "x-opt-a", "1")
	used := f.q.annotations.bytes
	f.restart(true)
	equal(t, f.q.annotations.bytes, used)
	f.q.annotations.bytes = MaxQueueAnnotationBytes
	f.modify((*Batch).Nack, "x-opt-b", "1")
	f.modify((*Batch).Nack, "x-opt-a", "2") // memory use stays the same
	equal(t, []any{f.browseAnnotated(), len(f.droppedReports())}, "[[a a=2 b] 1]")
}

func TestUnreadableAnnotationsAreKept(t *testing.T) {
	f := newQuorum(t, -1)
	f.publish("m")
	f.modify((*Batch).Return, "x-opt-a", "1")
	f.log.busy = map[uint64]bool{f.q.annotations.bySeq[1].loc: true}
	f.restart(true)
	if causes := f.droppedReports(); len(causes) != 1 || !errors.Is(causes[0], errBusy) {
		t.Errorf("reported %v", causes)
	}
	equal(t, f.browseAnnotated(), "[m]")
	f.log.busy = nil
	f.restart(true)
	equal(t, f.browseAnnotated(), "[m a=1]")
}

// TestStrayAnnotationsAreSettled covers a log that has lost a settlement and a message.
func TestStrayAnnotationsAreSettled(t *testing.T) {
	f := newQuorum(t, -1)
	f.publish("a", "b")
	for _, v := range []string{"1", "1", "2"} {
		f.modify((*Batch).Nack, "x-opt-a", v)
	}
	f.log.order = slices.DeleteFunc(f.log.order, func(o any) bool {
		r, _ := o.(*memoryRecord)
		c, _ := o.(memoryControl)
		return c.kind == ControlSettle || r != nil && r.refs[1] == 2
	})
	f.restart(false)
	equal(t, []any{f.browseAnnotated(), f.log.liveRefs()}, "[[a a=2] 2]")
}

// TestAnnotationsMatchModel mixes annotations with restarts, relocation, and the features that depend on
// sequence numbers or have records of their own.
//
//tier:slow
func TestAnnotationsMatchModel(t *testing.T) {
	variants := []message.Table{nil, table("x-group-by", "header:g"),
		table("x-group-by", "header:g", "x-group-mode", "fair"),
		table("x-message-deduplication", true, "x-cache-size", int32(5))}
	for seed := range testkit.Seeds[uint64](0, 24, 12) {
		rng := rand.New(rand.NewPCG(seed, 0))
		f := newFixtureWithRules(t, Rules(seed%3), true, append(message.Table{quorumArg}, variants[seed%4]...))
		want := map[string]string{} // the formatted annotations by body
		for step := range 400 {
			switch n := rng.IntN(20); {
			case n < 6:
				body := fmt.Sprintf("%03d", step)
				f.send(body, "g", fmt.Sprint(rng.IntN(4)), dedupHeader, body)
				want[body] = ""
			case n == 6:
				f.moveAll()
			case n == 7:
				f.restart(rng.IntN(2) == 0)
			default:
				g := f.q.NewGetter()
				if c, id := f.fetch(g); id != 0 {
					body := string(c.Body)
					equal(t, annotated(c), body+want[body])
					want[body] = fmt.Sprint(" n=", step)
					f.settle(func(b *Batch) {
						b.Annotate(g, id, annotationMap("x-opt-n", int64(step)))
						if n < 12 {
							b.Discard(g, id, id)
							delete(want, body)
						} else {
							b.Reject(g, id, id)
						}
					})
				} else if len(want) > 0 {
					t.Fatalf("seed %d: none of %d messages is ready", seed, len(want))
				}
				g.Release()
			}
		}
		equal(t, len(f.drain()), len(want))
		equal(t, f.log.liveRefs(), f.q.keys.count())
	}
}

func TestDeliveryTime(t *testing.T) {
	for name, c := range map[string]struct {
		value func(now time.Time) any
		delay time.Duration
	}{
		"timestamp": {func(now time.Time) any { return now.Add(time.Minute) }, time.Minute},
		"long":      {func(now time.Time) any { return now.UnixMilli() + 20 }, 20 * time.Millisecond},
		"ulong":     {func(now time.Time) any { return uint64(now.UnixMilli() + 5000) }, 5 * time.Second},
		"past":      {func(now time.Time) any { return now.Add(-time.Minute) }, 0},
		"too late":  {func(now time.Time) any { return now.UnixMicro() }, 0},
		"negative":  {func(time.Time) any { return int64(-1 << 63) }, 0},
		"huge":      {func(time.Time) any { return uint64(1<<64 - 1) }, 0},
		"string":    {func(time.Time) any { return "tomorrow" }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := newQuorum(t, -1)
			f.publish("m")
			f.sched.advance(time.Hour)
			f.modify((*Batch).Return, deliveryTimeKey, c.value(f.sched.now))
			if c.delay > 0 {
				f.sched.advance(c.delay - time.Millisecond)
				f.checkCounts(0, 0)
				f.sched.advance(time.Millisecond)
			}
			f.checkCounts(1, 0)
			equal(t, len(f.sched.ticks), 0)
		})
	}
}

// TestDeliveryTimeOverridesOneRetry also checks that the stored annotation does not affect later requeues.
func TestDeliveryTimeOverridesOneRetry(t *testing.T) {
	f := newRetryFixture(t, quorumArg)
	c, s := f.consume(ConsumerOptions{})
	f.publish("a", "b")
	f.settle(func(b *Batch) {
		b.Annotate(c, 1, annotationMap(deliveryTimeKey, f.sched.now.Add(time.Hour)))
		b.Reject(c, 1, 2)
	})
	f.sched.advance(time.Second)
	equal(t, s.take(), "[a b b*#1]")
	f.settle(func(b *Batch) { b.Settle(c, 3, 3) })
	f.sched.advance(time.Hour - time.Second)
	equal(t, s.take(), "[a*#1]")
	f.settle(func(b *Batch) { b.Reject(c, 4, 4) })
	f.checkCounts(0, 0)
	f.sched.advance(2 * time.Second)
	equal(t, s.take(), "[a*#2]")
}

func TestDeliveryTimeOutlastsDelayedRetry(t *testing.T) {
	for name, turnOff := range map[string]func(f *fixture){
		"policy":  func(f *fixture) { f.q.Configure(Settings{}) },
		"restart": func(f *fixture) { f.restartWith(false, "x-queue-type", "quorum") },
		"relocation": func(f *fixture) {
			f.moveAll()
			f.restartWith(true, "x-queue-type", "quorum")
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newRetryFixture(t, quorumArg)
			f.publish("a", "b")
			f.modify((*Batch).Reject, deliveryTimeKey, f.sched.now.Add(time.Hour))
			f.modify((*Batch).Reject)
			turnOff(f)
			equal(t, f.drain(), "[b*#1]")
			f.sched.advance(time.Hour - time.Millisecond)
			f.checkCounts(0, 0)
			f.sched.advance(time.Millisecond)
			equal(t, f.drain(), "[a*#1]")
		})
	}
}

func TestDeliveryTimeYieldsToExpiryAndDeliveryLimit(t *testing.T) {
	f := newQuorum(t, 0, table("x-dead-letter-exchange", "dlx")...)
	f.publishTTL("expires", 1000)
	f.publish("fails")
	f.modify((*Batch).Return, deliveryTimeKey, f.in(time.Hour))
	f.modify((*Batch).Reject, deliveryTimeKey, f.in(time.Hour))
	f.sched.advance(time.Second)
	tasks := f.q.TakeTasks(10)
	equal(t, []string{tasks[0].Reason, tasks[1].Reason}, "[delivery_limit expired]")
}

func TestSplitBatchKeepsAnnotations(t *testing.T) {
	f, other := newQuorum(t, -1), newQuorum(t, -1)
	b := NewBatch()
	for i, f := range []*fixture{f, other} {
		f.publish("m")
		g := f.q.NewGetter()
		f.fetch(g)
		b.Annotate(g, 1, annotationMap("x-opt-queue", int64(i)))
		b.Return(g, 1, 1)
	}
	for _, part := range slices.Backward(b.SplitByLog(f.log)) {
		part.Commit(part.Log())
	}
	equal(t, []any{f.browseAnnotated(), other.browseAnnotated()}, "[[m queue=0] [m queue=1]]")
}
