package queue

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// TestBrowseRedeliveredFlag checks that a message on its first delivery is not shown as
// redelivered.
func TestBrowseRedeliveredFlag(t *testing.T) {
	for _, kind := range []string{"classic", "quorum"} {
		f := newFixture(t, true, table("x-queue-type", kind, "x-dead-letter-exchange", "x"))
		f.publish("a", "b")
		c, _ := f.consume(ConsumerOptions{Prefetch: 2, Tag: "k"})
		f.settle(func(b *Batch) { b.Nack(c, 1, 1) })
		all := BrowseOptions{Limit: 9, Truncate: -1}
		equal(t, f.browse(all), "[1 unacked a* k 2 unacked b k]")
		f.settle(func(b *Batch) { b.Discard(c, 3, 3) })
		equal(t, f.browse(all), "[2 unacked b k]")
		c.Release()
		equal(t, f.browse(all), "[2 ready b*]")
	}
}

// browse pages through the whole queue and returns each message as "seq state body", followed by
// "*" if it is redelivered and by the consumer tag.
func (f *fixture) browse(o BrowseOptions) (got []string) {
	f.t.Helper()
	for {
		p, err := f.q.Browse(f.t.Context(), o)
		if err != nil {
			f.t.Fatal(err)
		}
		for _, m := range p.Items {
			s := fmt.Sprintf("%d %s %s", m.Seq, m.State, m.Body)
			if m.Redelivered {
				s += "*"
			}
			if m.Consumer != "" {
				s += " " + m.Consumer
			}
			got = append(got, s)
		}
		if p.Next == 0 {
			return got
		}
		if p.Next <= o.After && len(p.Items) > 0 {
			f.t.Fatalf("page after %d does not advance: Next is %d", o.After, p.Next)
		}
		o.After = p.Next
	}
}

func TestBrowse(t *testing.T) {
	f := newFixture(t, true, message.Table{{Name: "x-delayed-retry-min", Value: int64(1000)}})
	f.publish("a", "b", "c", "d")
	f.publishTTL("e", 5000)
	c, _ := f.consume(ConsumerOptions{Prefetch: 2, Tag: "tag"})
	f.settle(func(b *Batch) { b.Nack(c, 2, 2) })
	all := BrowseOptions{Limit: 2, Truncate: -1}
	equal(t, f.browse(all), []string{"1 unacked a tag", "2 delayed b*", "3 unacked c tag", "4 ready d", "5 ready e"})
	for state, want := range map[string]string{StateReady: "[4 ready d 5 ready e]",
		StateUnacked: "[1 unacked a tag 3 unacked c tag]", StateDelayed: "[2 delayed b*]"} {
		equal(t, f.browse(BrowseOptions{Limit: 1, State: state, Truncate: -1}), want)
	}
	equal(t, f.browse(BrowseOptions{Limit: 9, Truncate: -1,
		Match: func(c *Content) bool { return strings.Contains("bd", string(c.Body)) }}), "[2 delayed b* 4 ready d]")
	p, _ := f.q.Browse(t.Context(), BrowseOptions{Limit: 9, Truncate: 0})
	equal(t, []any{p.Scanned, p.Items[0].BodyBytes, len(p.Items[0].Body), p.Items[1].RequeueCount,
		p.Items[1].Due.Equal(f.sched.now.Add(time.Second)), p.Items[4].Expires.Equal(f.sched.now.Add(5 * time.Second))},
		[]any{5, 1, 0, 1, true, true})
	f.checkCounts(2, 2)
}

// TestBrowseLastPage checks that Next is 0 for a page that ends with the queue's last message.
func TestBrowseLastPage(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publish("a", "b")
	for limit, next := range map[int]uint64{1: 1, 2: 0, 3: 0, 0: 0} {
		p, err := f.q.Browse(t.Context(), BrowseOptions{Limit: limit, Truncate: -1})
		equal(t, []any{p.Next, err}, []any{next, nil})
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := f.q.Browse(ctx, BrowseOptions{Limit: 1}); err == nil {
		t.Error("Browse succeeded with a cancelled context")
	}
}

// TestBrowseIsBounded checks that a call is limited by message count, bytes and real time. The
// queue's clock does not move in this test.
func TestBrowseIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, true, nil)
		for range 300 {
			f.publish(strings.Split(strings.Repeat("xxx ", 50), " ")[:50]...)
		}
		nothing := func(*Content) bool { return false }
		p, _ := f.q.Browse(t.Context(), BrowseOptions{Limit: 1, Match: nothing})
		if p.Scanned < maxBrowseScan || p.Scanned >= maxBrowseScan+maxBrowseStep || p.Next != uint64(p.Scanned) {
			t.Errorf("scanned %d messages, next %d", p.Scanned, p.Next)
		}
		p, _ = f.q.Browse(t.Context(), BrowseOptions{Limit: 500, Bytes: 10, Truncate: -1})
		equal(t, []any{len(p.Items), p.Next}, []any{4, 4})
		slow := func(*Content) bool { <-time.After(time.Millisecond); return false }
		p, _ = f.q.Browse(t.Context(), BrowseOptions{Limit: 500, Match: slow})
		equal(t, []any{p.Scanned, p.Next}, []any{maxBrowseStep, maxBrowseStep})
	})
}

// TestBrowseFromDisk checks that browsing reads messages from disk, follows a record that is
// relocated during the read, and omits an unreadable message.
func TestBrowseFromDisk(t *testing.T) {
	f := newFixture(t, true, nil)
	f.publishToDisk(4)
	scanned := 0
	found, _, _, _ := f.q.scan(&BrowseOptions{Limit: 10}, 0, &scanned)
	Relocate([]*Queue{f.q, nil}, found[0].loc, []uint64{1, 1, 9, 1},
		func(live []uint64) uint64 { return f.log.move(found[0].loc, live) })
	f.log.corrupt[found[1].loc] = true
	f.q.readBrowsed(found)
	got := ""
	for _, m := range found {
		got += string(m.Body)
	}
	equal(t, got, "023")
	equal(t, f.browse(BrowseOptions{Limit: 10, Truncate: -1}), "[1 ready 0 3 ready 2 4 ready 3]")
	equal(t, len(f.sched.pageIns), 0)
}

// TestBrowseChangesNothing checks that browsing a queue while it is being consumed changes neither
// the deliveries nor their order or flags.
func TestBrowseChangesNothing(t *testing.T) {
	messages := testkit.Size(20_000, 10_000, 2000)
	run := func(browsing bool) (got []string) {
		f := newFixture(t, true, message.Table{{Name: "x-expires", Value: int64(60_000)}})
		r := rand.New(rand.NewPCG(1, 2))
		c, sink := f.consume(ConsumerOptions{Prefetch: 100})
		after, id, published := uint64(0), uint64(0), 0
		for published < messages || len(got) < messages {
			for n := 0; n < 500 && published < messages; n++ {
				published++
				f.publish(fmt.Sprint(published))
			}
			if browsing {
				p, err := f.q.Browse(t.Context(), BrowseOptions{After: after, Limit: 500, Truncate: 3})
				if err != nil {
					t.Fatal(err)
				}
				after = p.Next
			}
			taken := sink.take()
			if len(taken) == 0 && published == messages {
				break
			}
			got = append(got, taken...)
			id += uint64(len(taken))
			ackTo := id - uint64(r.IntN(3))
			f.settle(func(b *Batch) {
				b.Settle(c, 1, ackTo)
				b.Requeue(c, ackTo+1, id)
			})
			f.sched.runPageIns()
		}
		if f.q.counters.GetsEmpty+f.q.counters.Gets+f.q.counters.GetsNoAck > 0 {
			t.Error("browsing was counted as basic.get")
		}
		return got
	}
	with, without := run(true), run(false)
	if len(with) != len(without) || len(with) < messages {
		t.Fatalf("%d deliveries, %d without browsing", len(with), len(without))
	}
	for i := range with {
		if with[i] != without[i] {
			t.Fatalf("delivery %d is %s, %s without browsing", i, with[i], without[i])
		}
	}
}

// TestHeadProperties checks that HeadProperties returns the oldest message's properties from memory
// or from the log, and nil for a large message.
func TestHeadProperties(t *testing.T) {
	for _, durable := range []bool{false, true} {
		f := newFixture(t, durable, nil)
		equal(t, f.q.HeadProperties(), []byte(nil))
		f.publish("a", strings.Repeat("b", maxHeadMessageSize), "c")
		c, _ := f.consume(ConsumerOptions{})
		for i, want := range [][]byte{{0x10, 0, 1}, nil, {0x10, 0, 1}, nil} {
			equal(t, f.q.HeadProperties(), want)
			f.settle(func(b *Batch) { b.Settle(c, uint64(i+1), uint64(i+1)) })
		}
	}
}
