package queue

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

func content(body string) Content {
	return Content{Route: testRoute, Props: []byte{0x10, 0, 2}, Body: []byte(body)}
}

func TestArenaKeepsContents(t *testing.T) {
	var a arena
	a.init(new(MemoryPool))
	r := rand.New(rand.NewPCG(1, 5))
	live := map[uint64]string{}
	total := int64(0)
	for i := range testkit.Size(20000, 4000, 1000) {
		if r.IntN(2) == 0 || len(live) > 200 {
			for loc, body := range live {
				c := content(body)
				got := a.at(loc, uint32(c.payloadSize()))
				if string(got.Body) != body || !bytes.Equal(got.Props, c.Props) || !bytes.Equal(got.Route, c.Route) {
					t.Fatalf("got a body of %d bytes, want %d", len(got.Body), len(body))
				}
				a.free(loc, uint32(c.payloadSize()))
				total -= int64(c.payloadSize())
				delete(live, loc)
				break
			}
			continue
		}
		c := content(fmt.Sprint(i, strings.Repeat("x", 1<<r.IntN(18))))
		if r.IntN(2) == 0 {
			around := r.IntN(2) * 10 // an AMQP 1.0 message has other sections around its body
			c.Shared = message.NewBody(slices.Concat(make([]byte, around), c.Body, make([]byte, around)))
			c.Body = c.Shared.Bytes()[around:][:len(c.Body)]
		}
		live[a.put(&c)] = string(c.Body)
		total += int64(c.payloadSize())
		if a.liveBytes != total {
			t.Fatalf("live %d, want %d", a.liveBytes, total)
		}
	}
	for loc, body := range live {
		c := content(body)
		a.free(loc, uint32(c.payloadSize()))
	}
	if a.liveBytes != 0 || a.allocated > smallChunkSize {
		t.Fatalf("empty arena has %d live and %d allocated bytes", a.liveBytes, a.allocated)
	}
}

func TestArenaSharesLargeBodies(t *testing.T) {
	var a arena
	a.init(new(MemoryPool))
	c := content(strings.Repeat("x", minSharedBodySize))
	c.Shared = message.NewBody(c.Body)
	loc := a.put(&c)
	if got := a.at(loc, uint32(c.payloadSize())); got.Shared != c.Shared || &got.Body[0] != &c.Body[0] {
		t.Fatal("the body was copied")
	}
	c.Shared = nil
	loc2 := a.put(&c)
	if got := a.at(loc2, uint32(c.payloadSize())); got.Shared != nil || &got.Body[0] == &c.Body[0] {
		t.Fatal("an unshared body was retained instead of copied")
	}
}

// TestArenaIsCompacted checks that a few unacknowledged messages do not pin whole chunks.
func TestArenaIsCompacted(t *testing.T) {
	f := newFixture(t, false, nil)
	g := f.q.NewGetter()
	body := strings.Repeat("x", 1000)
	for i := range 20000 {
		f.publish(fmt.Sprint(i%10, body))
		f.get(g, i%64 != 0)
	}
	s := f.q.Stats()
	if s.Unacked != 313 || s.ArenaBytes > 8*f.q.arena.liveBytes+2<<20 {
		t.Fatalf("%d messages of 1 kB use %d bytes", s.Unacked, s.ArenaBytes)
	}
	g.Release()
	for i, got := range f.drain() {
		equal(t, got, fmt.Sprint(i*64%10, body, "*"))
	}
}

// TestTransientSpillsAtPoolLimit checks that transient messages go to the log once all queues
// together reach the pool's limit, even if each queue is below its own.
func TestTransientSpillsAtPoolLimit(t *testing.T) {
	f := newFixture(t, true, nil)
	other, memory := f.queue(2, true, nil), f.q.opt.Memory
	other.opt.Memory, other.arena.mem = memory, memory
	memory.SetLimit(smallChunkSize + 1) // reached with the second chunk
	for _, q := range []*Queue{f.q, other, f.q, other} {
		b := NewBatch()
		b.Publish(newMessage("m", false), []*Queue{q})
		b.Commit(f.log)
	}
	equal(t, f.log.liveRefs(), 2)
	f.drain()
	equal(t, memory.arenaBytes.Load(), int64(2*smallChunkSize)) // kept for the next message
	f.q.Tick(time.Time{})
	other.Delete(false, false)
	equal(t, memory.arenaBytes.Load(), int64(0))
}

func TestParseContentRejectsGarbage(t *testing.T) {
	c := content("body")
	whole := append(c.appendHead(nil), c.Body...)
	for n := range len(whole) - len(c.Body) {
		if got := parseContent(whole[:n]); got.Route != nil {
			t.Fatalf("truncated payload of %d bytes parsed as %v", n, got)
		}
	}
	huge := append(append([]byte(nil), testRoute...), 0xff, 0xff, 0xff, 0xff)
	if got := parseContent(huge); got.Route != nil {
		t.Fatal("parsed properties that are longer than the payload")
	}
	equal(t, parseContent(whole), c)
	hidden := "hidden"
	c.Hidden = &hidden
	whole = append(c.appendHead(nil), c.Body...)
	got := parseContent(whole)
	equal(t, *got.Hidden, hidden)
	got.Hidden = c.Hidden // equal compares the pointers
	equal(t, got, c)
	equal(t, len(whole), c.payloadSize())
	whole[len(c.Route)+4+len(hiddenMarker)+3] = 0xff // make Hidden longer than the properties
	if got := parseContent(whole); got.Hidden != nil {
		t.Fatalf("hidden: %q", *got.Hidden)
	}
}

// TestTransientSpillsAtArenaLimit checks that messages that do not fit in the arena go to the log
// and are not restored after a restart.
func TestTransientSpillsAtArenaLimit(t *testing.T) {
	f := newFixture(t, true, nil)
	f.q.opt.ArenaBytes = 100
	b := NewBatch()
	for _, body := range []string{"0", "1", strings.Repeat("2", 90), strings.Repeat("3", 90)} {
		b.Publish(newMessage(body, false), []*Queue{f.q})
	}
	b.Commit(f.log)
	equal(t, f.log.liveRefs(), 2)
	f.log.cached = f.log.end
	got := f.drain()
	equal(t, len(got), 4)
	equal(t, got[3], strings.Repeat("3", 90))
	equal(t, f.log.liveRefs(), 0)
	equal(t, f.log.settledRanges(1), "[]") // volatile records need no ControlSettle
	f.q = f.queue(1, true, nil)
	f.log.restore(map[uint64]*Queue{1: f.q}, true)
	f.checkCounts(0, 0)
}

// TestSpilledMessageIsStoredOnce checks that queues with full arenas share one volatile record.
func TestSpilledMessageIsStoredOnce(t *testing.T) {
	f := newFixture(t, true, nil)
	queues := []*Queue{f.q, f.queue(2, true, nil), f.queue(3, true, nil)}
	b := NewBatch()
	for _, q := range queues {
		q.opt.ArenaBytes = 100
	}
	b.Publish(newMessage(strings.Repeat("x", 200), false), queues)
	b.Commit(f.log)
	equal(t, len(f.log.records), 1)
	equal(t, f.log.liveRefs(), 3)
	f.log.cached = f.log.end
	for n, q := range queues {
		f.q = q
		equal(t, f.drain(), "["+strings.Repeat("x", 200)+"]")
		equal(t, f.log.liveRefs(), 2-n)
	}
}
