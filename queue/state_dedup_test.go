package queue

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

func newDedupFixture(t *testing.T, more ...message.Field) *fixture {
	return newFixture(t, true, append(table("x-message-deduplication", true), more...))
}

// keyedMessage returns a message with a deduplication header.
func keyedMessage(body string, key any) Message {
	m := newMessage(body, true)
	p := message.Properties{Flags: message.FlagHeaders, Headers: message.Table{{Name: dedupHeader, Value: key}}}
	m.Props = p.Append(nil)
	return m
}

// publishKeyed publishes one keyed message and returns the log position that its confirm must wait
// for.
func (f *fixture) publishKeyed(body string, key any) uint64 {
	b := NewBatch()
	b.Publish(keyedMessage(body, key), []*Queue{f.q})
	return b.Commit(f.log)
}

// TestDedupKeyIsRemovedWithMessage checks that, without a window, a key is forgotten when its
// message is removed.
func TestDedupKeyIsRemovedWithMessage(t *testing.T) {
	f := newDedupFixture(t)
	first := f.publishKeyed("1", "k")
	second := f.publishKeyed("2", "k")
	if second < first {
		t.Errorf("duplicate is confirmed at position %d, before the original at %d", second, first)
	}
	f.publishKeyed("3", int32(5))
	f.publishKeyed("4", "5") // a string key never equals an integer key
	f.publish("5", "6")      // a message without a key is never a duplicate
	equal(t, f.q.Stats().Deduplicated, 1)
	g := f.q.NewGetter()
	equal(t, f.getN(g, 5), "[1 3 4 5 6]")
	f.publishKeyed("7", "k") // the original is unacked, so its key is still known
	f.checkCounts(0, 5)
	f.settle(func(b *Batch) { b.Settle(g, 1, 5) })
	f.publishKeyed("8", "k")
	equal(t, f.drain(), "[8]")
	equal(t, len(f.q.state.dedup.seen)+len(f.q.state.dedup.keys), 0)
	equal(t, f.log.liveRefs(), 0)
}

// TestDuplicateInOneBatch checks that a duplicate is detected within a single batch.
func TestDuplicateInOneBatch(t *testing.T) {
	f := newDedupFixture(t)
	b := NewBatch()
	b.Publish(keyedMessage("1", "k"), []*Queue{f.q})
	b.Publish(keyedMessage("2", "k"), []*Queue{f.q})
	if b.Commit(f.log) == 0 {
		t.Error("nothing was logged")
	}
	equal(t, f.drain(), "[1]")
}

// TestRepublishedIsNeverDuplicate checks that a message republished by the broker is accepted, so
// that two messages share a key. The key must stay known until both are removed.
func TestRepublishedIsNeverDuplicate(t *testing.T) {
	f := newDedupFixture(t)
	f.publishKeyed("1", "k")
	b := NewBatch()
	m := keyedMessage("2", "k")
	m.Republished = true
	b.Publish(m, []*Queue{f.q})
	b.Commit(f.log)
	equal(t, f.get(f.q.NewGetter(), true), "1")
	f.publishKeyed("3", "k")
	equal(t, f.drain(), "[2]")
	f.publishKeyed("4", "k")
	equal(t, f.drain(), "[4]")
}

// TestDedupWindow checks that a key stays in a size or time window after its message is
// acknowledged.
func TestDedupWindow(t *testing.T) {
	size := message.Field{Name: "x-cache-size", Value: int32(2)}
	ttl := message.Field{Name: "x-cache-ttl", Value: int32(1000)}
	for _, c := range []struct {
		name string
		args []message.Field
		pass time.Duration
		more int // number of other keys published in between
		want string
	}{
		{"inside size window", []message.Field{size}, time.Hour, 1, "[]"},
		{"outside size window", []message.Field{size}, 0, 2, "[again]"},
		{"inside time window", []message.Field{ttl}, 999 * time.Millisecond, 50, "[]"},
		{"outside time window", []message.Field{ttl}, time.Second, 0, "[again]"},
		{"both, by size", []message.Field{size, ttl}, 0, 2, "[again]"},
		{"both, by time", []message.Field{size, ttl}, time.Second, 0, "[again]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newDedupFixture(t, c.args...)
			f.publishKeyed("first", "k")
			for i := range c.more {
				f.publishKeyed("other", fmt.Sprint(i))
			}
			f.drain()
			f.sched.advance(c.pass)
			f.publishKeyed("again", "k")
			equal(t, f.drain(), c.want)
			equal(t, len(f.q.state.dedup.keys), 0)
			if d := f.q.state.dedup; d.window.n != len(d.seen) {
				t.Errorf("window has %d entries for %d keys", d.window.n, len(d.seen))
			}
		})
	}
}

// TestDedupKeysSurviveRestart checks that keys are recovered from the records of their messages.
func TestDedupKeysSurviveRestart(t *testing.T) {
	f := newDedupFixture(t)
	long := strings.Repeat("long", 100)
	f.publishKeyed("1", "k")
	f.publishKeyed("2", long)
	f.publishKeyed("3", "gone")
	g := f.q.NewGetter()
	f.getN(g, 3)
	f.settle(func(b *Batch) { b.Settle(g, 3, 3) })
	g.Release()
	f.moveAll()
	f.restart(true)
	f.publishKeyed("4", "k")
	f.publishKeyed("5", long)
	f.publishKeyed("6", "gone")
	equal(t, f.drain(), "[1* 2* 6]")
	f.publishKeyed("7", "k")
	equal(t, f.drain(), "[7]")
}

// TestDedupWindowAgesDuringDowntime checks that keys keep ageing while the node is down.
func TestDedupWindowAgesDuringDowntime(t *testing.T) {
	f := newDedupFixture(t, message.Field{Name: "x-cache-ttl", Value: int32(10000)})
	f.publishKeyed("1", "k")
	f.sched.now = f.sched.now.Add(6 * time.Second)
	f.restart(true)
	f.publishKeyed("2", "k")
	f.sched.advance(4 * time.Second)
	f.publishKeyed("3", "k")
	equal(t, f.drain(), "[1 3]")
}

func TestDedupKeyFromAClockThatWasAhead(t *testing.T) {
	f := newDedupFixture(t, message.Field{Name: "x-cache-ttl", Value: int32(10000)})
	f.publishKeyed("1", "k")
	f.sched.now = f.sched.now.Add(-720 * time.Hour)
	f.restart(true)
	f.publishKeyed("2", "k")
	f.sched.advance(10 * time.Second)
	f.publishKeyed("3", "k")
	equal(t, f.drain(), "[1 3]")
}

// TestDedupWindowRestoredInPublishOrder checks that recovery orders the window by publish order,
// even if an old record was relocated after newer ones.
func TestDedupWindowRestoredInPublishOrder(t *testing.T) {
	f := newDedupFixture(t, message.Field{Name: "x-cache-size", Value: int32(2)})
	f.publishKeyed("1", "a")
	r := f.log.order[0].(*memoryRecord)
	f.publishKeyed("2", "b")
	f.publishKeyed("3", "c")
	Relocate([]*Queue{f.q}, r.pos, r.refs, func(live []uint64) uint64 { return f.log.move(r.pos, live) })
	f.log.order = f.log.order[1:]
	f.restart(true)
	for i, key := range []string{"b", "c", "a"} {
		f.publishKeyed(fmt.Sprint(4+i), key)
	}
	equal(t, f.drain(), "[1 2 3 6]")
}

// TestRefusedKeyIsNotRemembered checks that a message that a full queue refused can be published
// again.
func TestRefusedKeyIsNotRemembered(t *testing.T) {
	f := newDedupFixture(t, table("x-max-length", int32(1), "x-overflow", "reject-publish")...)
	f.publish("full")
	f.publishKeyed("1", "k")
	f.drain()
	f.publishKeyed("2", "k")
	equal(t, f.drain(), "[2]")
}

// TestDuplicateInAFullQueue checks that a full queue confirms a duplicate instead of refusing it,
// because it has accepted the original.
func TestDuplicateInAFullQueue(t *testing.T) {
	for _, overflow := range []string{"reject-publish", "reject-publish-dlx"} {
		f := newDedupFixture(t, table("x-max-length", int32(1), "x-overflow", overflow,
			"x-dead-letter-exchange", "")...)
		f.publishKeyed("1", "k")
		b := NewBatch()
		b.Publish(keyedMessage("2", "k"), []*Queue{f.q})
		b.Publish(keyedMessage("3", "other"), []*Queue{f.q})
		b.Commit(f.log)
		equal(t, len(b.Refused()), 1)
		equal(t, f.q.Stats().Deduplicated, 1)
		equal(t, f.drain(), "[1]")
	}
}

// TestRecordSharedOnlyWithEqualKeys checks that queues share a record only if the message has the
// same key in all of them.
func TestRecordSharedOnlyWithEqualKeys(t *testing.T) {
	f := newDedupFixture(t)
	qs := []*Queue{f.q, f.queue(2, true, nil), f.queue(3, true, table("x-message-deduplication", true))}
	b := NewBatch()
	b.Publish(keyedMessage("1", "k"), qs)
	b.Publish(keyedMessage("2", "k"), qs)
	b.Commit(f.log)
	equal(t, len(f.log.records), 3)
	for _, want := range []string{"[1]", "[1 2]", "[1]"} {
		f.q = qs[0]
		qs = qs[1:]
		equal(t, f.drain(), want)
	}
}

func TestDedupKey(t *testing.T) {
	props := func(p message.Properties) []byte { return p.Append(nil) }
	headers := message.Table{{Name: "a", Value: "x"}, {Name: dedupHeader, Value: "k"},
		{Name: "mine", Value: "m"}, {Name: "void", Value: nil}}
	all := props(message.Properties{Flags: message.FlagHeaders | message.FlagMessageID, Headers: headers,
		MessageID: "id"})
	for _, c := range []struct {
		header string
		props  []byte
		want   string
	}{
		{"", all, "Sk"},
		{"mine", all, "Sm"},
		{"void", all, ""},
		{"missing", all, ""},
		{dedupProperty, all, "id"},
		{dedupProperty, props(message.Properties{}), ""},
		{"", props(message.Properties{}), ""},
		{"", []byte{0x20, 0, 0, 0, 0, 9, 1}, ""},
	} {
		d := Deduplication{Header: c.header}
		got := d.key(c.props)
		if len(got) > 0 && got[0] == 'S' {
			got = "S" + got[len(got)-1:] // drop the long string's length prefix
		}
		equal(t, got, c.want)
	}
}

func TestDedupArguments(t *testing.T) {
	for _, c := range []struct {
		args message.Table
		want string
	}{
		{table("x-message-deduplication", "yes"),
			"x-message-deduplication' for queue 'n' in vhost 'v': {unacceptable_type,longstr}"},
		{table("x-cache-size", int32(0)), "x-cache-size' for queue 'n' in vhost 'v': {value_zero,0}"},
		{table("x-cache-ttl", int32(-1)), "x-cache-ttl' for queue 'n' in vhost 'v': {value_negative,-1}"},
		{table(dedupHeader, int32(1)), dedupHeader + "' for queue 'n' in vhost 'v': {unacceptable_type,signedint}"},
	} {
		_, err := ParseArguments("v", "n", c.args)
		equal(t, err, "PRECONDITION_FAILED - invalid arg '"+c.want)
	}
}

// reclaim discards the whole log after relocating its live records.
func (f *fixture) reclaim() {
	old := f.log.order
	f.log.order = nil
	for _, o := range old {
		if r, ok := o.(*memoryRecord); ok && f.log.records[r.pos] == r && r.live > 0 {
			Relocate([]*Queue{f.q}, r.pos, r.refs, func(live []uint64) uint64 { return f.log.move(r.pos, live) })
		}
	}
}

// TestDedupKeysOutliveMessageRecords checks that keys survive restarts after their messages'
// records have been reclaimed, until they are evicted from the window.
func TestDedupKeysOutliveMessageRecords(t *testing.T) {
	for _, older := range []bool{false, true} {
		f := newDedupFixture(t, message.Field{Name: "x-cache-ttl", Value: int32(10000)})
		f.publishKeyed("1", "a")
		f.publishKeyed("2", "b")
		equal(t, f.drain(), "[1 2]")
		if older { // simulate a version that wrote no key records
			f.log.order = slices.DeleteFunc(f.log.order, func(o any) bool {
				r, ok := o.(*memoryRecord)
				return ok && r.refs[1] >= auxIndexBase
			})
			f.restart(true)
		}
		for range 2 {
			f.reclaim()
			f.restart(false)
			f.publishKeyed("3", "a")
			f.publishKeyed("4", "b")
			equal(t, f.drain(), "[]")
			f.sched.advance(4 * time.Second)
		}
		f.sched.advance(4 * time.Second)
		f.publishKeyed("5", "a")
		equal(t, f.drain(), "[5]")
		f.publishKeyed("6", "c")
		equal(t, f.drain(), "[6]")
		equal(t, f.log.liveRefs(), 2) // the keys of 5 and 6
		if _, _, err := f.q.Delete(false, false); err != nil {
			t.Fatal(err)
		}
		equal(t, f.log.liveRefs(), 0)
	}
}

func TestDuplicateNeedsSafeOriginal(t *testing.T) {
	window := table("x-cache-size", int32(10))
	transient, expiring := keyedMessage("1", "k"), keyedMessage("1", "k")
	transient.Persistent, expiring.TTL = false, 100
	for name, c := range map[string]struct {
		args     message.Table
		original Message
		rejected bool
	}{
		"transient":               {original: transient},
		"transient with a window": {args: window, original: transient},
		"expired behind the head": {original: expiring},
		"waiting dead letter":     {table("x-dead-letter-exchange", "x"), keyedMessage("1", "k"), true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newDedupFixture(t, c.args...)
			f.publish("head")
			f.settle(func(b *Batch) { b.Publish(c.original, []*Queue{f.q}) })
			if c.rejected {
				g := f.q.NewGetter()
				f.getN(g, 2)
				f.settle(func(b *Batch) { b.Discard(g, 2, 2) })
			}
			f.advanceInSteps(time.Second, time.Second)
			f.publishKeyed("2", "k")
			f.publishKeyed("3", "k")
			if got := f.drain(); !slices.Contains(got, "2") || slices.Contains(got, "3") {
				t.Errorf("delivered %v, want 2 but not its duplicate 3", got)
			}
		})
	}
}

// A queue may store a transient message safely, but its dead letter is transient again.
func TestPersistentMessageIsNoDuplicateOfTransient(t *testing.T) {
	for name, window := range map[string]message.Table{"queued": nil, "window": table("x-cache-size", int32(10))} {
		t.Run(name, func(t *testing.T) {
			f := newDedupFixture(t, append(table("x-queue-type", "quorum"), window...)...)
			f.publishTransient("a1", "a")
			f.publishKeyed("b1", "b")
			f.restart(false)
			f.publishTransient("a2", "a")
			f.publishKeyed("a3", "a")
			f.publishKeyed("a4", "a")
			f.publishTransient("b2", "b")
			equal(t, f.drain(), "[a1*#0 b1*#0 a3#0]")
		})
	}
}

func (f *fixture) publishTransient(body string, key any) {
	m := keyedMessage(body, key)
	m.Persistent = false
	f.settle(func(b *Batch) { b.Publish(m, []*Queue{f.q}) })
}

func TestReturningDeadLetterIsNoDuplicate(t *testing.T) {
	f := newDedupFixture(t, table("x-cache-size", int32(10))...)
	f.publishKeyed("original", "k")
	for body, from := range map[string]string{"other": "another queue", "own": f.q.opt.Name} {
		m := newMessage(body, true)
		m.Props = (&message.Properties{Flags: message.FlagHeaders,
			Headers: table(dedupHeader, "k", "x-death", message.Array{table("queue", from)})}).Append(nil)
		f.settle(func(b *Batch) { b.Publish(m, []*Queue{f.q}) })
	}
	equal(t, f.drain(), "[original own]")
}

func dedupPolicy(header string, ttl time.Duration) map[string]any {
	policy := map[string]any{"message-deduplication": true, DedupHeaderKey: header}
	if ttl > 0 {
		policy[DedupTTLKey] = ttl.Milliseconds()
	}
	return policy
}

func TestDedupPolicyChanges(t *testing.T) {
	for name, meanwhile := range map[string]func(*fixture, map[string]any){
		"running": func(*fixture, map[string]any) {},
		"restart": func(f *fixture, policy map[string]any) { f.recoverWith(policy, true) },
		"move":    (*fixture).moveWith,
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true, nil)
			set := func(policy map[string]any) {
				f.setPolicy(policy)
				meanwhile(f, policy)
			}
			set(dedupPolicy("a", 0))
			f.send("old", "a", 1)
			f.sched.advance(2 * time.Hour)
			f.send("recent", "a", 2)
			set(dedupPolicy("a", time.Hour))
			equal(t, f.drain(), "[old recent]")
			f.send("after the TTL", "a", 1)
			f.send("duplicate", "a", 2)
			equal(t, f.drain(), "[after the TTL]")

			set(dedupPolicy("b", time.Hour))
			f.send("other header", "a", 1, "b", 1)
			equal(t, f.drain(), "[other header]")
			set(dedupPolicy("b", 3*time.Hour))
			f.sched.advance(2 * time.Hour)
			f.send("duplicate", "b", 1)
			set(dedupPolicy("b", time.Minute))
			equal(t, f.log.liveRefs(), 0)
			f.send("lower TTL", "b", 1)
			equal(t, f.drain(), "[lower TTL]")

			f.send("queued", "b", 2)
			set(dedupPolicy("b", 0))
			f.send("no TTL", "b", 1)
			f.send("duplicate", "b", 2)
			equal(t, f.drain(), "[queued no TTL]")
			equal(t, len(f.q.state.dedup.seen)+f.log.liveRefs(), 0)

			set(dedupPolicy("b", time.Hour))
			f.send("last", "b", 3)
			equal(t, f.drain(), "[last]")
			set(nil)
			equal(t, []any{f.q.state.dedup == nil, f.log.liveRefs()}, "[true 0]")
			f.send("no policy", "b", 3)
			equal(t, f.drain(), "[no policy]")
		})
	}
}

func TestDedupPolicySettings(t *testing.T) {
	a, _ := ParseArguments("/", "q", table(dedupHeader, "own", "x-cache-ttl", 5000))
	equal(t, a.WithPolicy(dedupPolicy("a", time.Second)).Dedup, Deduplication{Enabled: true, Header: "own", TTL: 5e9})

	var none Arguments
	old := none.WithPolicy(dedupPolicy(dedupProperty, time.Minute))
	equal(t, old.Dedup.key((&message.Properties{Flags: message.FlagMessageID}).Append(nil)), "")
	stricter := func(policy map[string]any) int { return len(new(none.WithPolicy(policy)).StricterKeys(&old)) }
	equal(t, []int{stricter(nil), stricter(dedupPolicy(dedupProperty, time.Second)),
		stricter(dedupPolicy(dedupProperty, time.Hour)), stricter(dedupPolicy("a", time.Minute))}, "[0 0 1 1]")
}

// A memory alarm blocks publishers, so it would never clear if only a publish evicted keys.
func TestIdleQueueFreesExpiredKeys(t *testing.T) {
	for _, staysOn := range []bool{true, false} {
		f, policy := newFixture(t, true, nil), dedupPolicy("a", time.Hour)
		f.setPolicy(policy)
		f.send("first", "a", 1)
		f.sched.advance(30 * time.Minute)
		f.send("second", "a", 2)
		f.drain()
		policy["message-deduplication"] = staysOn
		f.setPolicy(policy)
		for _, want := range []string{"[1 1]", "[0 0]"} {
			f.sched.advance(31 * time.Minute)
			equal(t, []int{len(f.q.state.dedup.seen), f.log.liveRefs()}, want)
		}
	}
}

func TestConvertKeepsKeysWithoutRecords(t *testing.T) {
	f, policy := newFixture(t, true, nil), dedupPolicy(dedupHeader, time.Hour)
	f.setPolicy(dedupPolicy(dedupHeader, 0))
	f.publishKeyed("before the window", "a")
	f.setPolicy(policy)
	f.publishTransient("transient", "b")
	f.publishKeyed("logged", "c")
	equal(t, f.drain(), "[before the window transient logged]")
	f.sched.advance(40 * time.Minute)
	_, err := f.q.Persist(1)
	equal(t, err, nil)
	f.moveWith(policy)
	for _, want := range []string{"[]", "[a b c]"} { // the keys keep their age
		for _, key := range []string{"a", "b", "c"} {
			f.publishTransient(key, key)
		}
		equal(t, f.drain(), want)
		f.sched.advance(30 * time.Minute)
	}
}
