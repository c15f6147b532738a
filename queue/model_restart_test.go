package queue

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// randomRun applies random operations to a queue. The same seed produces the same operations.
type randomRun struct {
	*fixture
	// maxConsumers limits the number of simultaneous consumers. It is 1 where the requeue order
	// matters. Lost consumers requeue their messages one consumer at a time, whereas recovery after
	// a crash requeues in the order of sending, because the log does not record the consumer. The
	// difference is visible in a quorum queue, and in a queue with a byte limit, which then drops
	// different messages.
	maxConsumers int
	r            *rand.Rand
	consumers    []*runConsumer
	serial       int
	deadBodies   []string
}

type runConsumer struct {
	c    *Consumer
	sink *testSink
	ids  []uint64 // its unacknowledged delivery IDs
}

// newRandomRun creates a queue and applies the given number of random operations to it.
func newRandomRun(t *testing.T, args message.Table, seed uint64, steps, maxConsumers int) *randomRun {
	t.Helper()
	run := &randomRun{fixture: newFixture(t, true, args), maxConsumers: maxConsumers, r: rand.New(rand.NewPCG(seed, 9))}
	for range steps {
		run.step()
	}
	return run
}

func (run *randomRun) step() {
	switch n := run.r.IntN(10); {
	case n < 4:
		run.publishRandom()
	case n == 4 && len(run.consumers) < run.maxConsumers:
		s := newSink()
		c, err := run.q.Attach(ConsumerOptions{Prefetch: uint16(1 + run.r.IntN(3)), Sink: s})
		if err != nil {
			run.t.Fatal(err)
		}
		c.Start()
		run.consumers = append(run.consumers, &runConsumer{c: c, sink: s})
	case n == 5:
		run.sched.advance(time.Duration(run.r.IntN(40)) * time.Millisecond)
	case n == 6 && len(run.consumers) > 0:
		i := run.r.IntN(len(run.consumers))
		run.consumers[i].c.Release()
		run.consumers = slices.Delete(run.consumers, i, i+1)
	case len(run.consumers) > 0:
		run.settleRandom(run.consumers[run.r.IntN(len(run.consumers))])
	}
	run.collectDeadLetters()
}

// publishRandom publishes a message with random properties.
func (run *randomRun) publishRandom() {
	run.serial++
	m := newMessage(fmt.Sprint(run.serial), true)
	if key := run.r.IntN(4); key < 3 {
		m = keyedMessage(fmt.Sprint(run.serial), fmt.Sprint(key))
	}
	m.Persistent, m.Priority, m.TTL = true, uint8(run.r.IntN(4)), -1
	if run.r.IntN(4) == 0 {
		m.TTL = int64(run.r.IntN(100))
	}
	s := Sequence{Epoch: uint64(run.serial / 8 % 2), Number: uint64(run.serial % 8 * (run.serial % 2))}
	run.settle(func(b *Batch) { b.PublishOnce(m, s, []*Queue{run.q}) })
}

// settleRandom settles a random delivery of a consumer in a random way.
func (run *randomRun) settleRandom(c *runConsumer) {
	c.ids = append(c.ids, c.sink.ids...)
	c.sink.take()
	if len(c.ids) == 0 {
		return
	}
	i := run.r.IntN(len(c.ids))
	id := c.ids[i]
	c.ids = slices.Delete(c.ids, i, i+1)
	op := run.r.IntN(4)
	run.settle(func(b *Batch) {
		switch op {
		case 0:
			b.Settle(c.c, id, id)
		case 1:
			b.Nack(c.c, id, id)
		case 2:
			b.Reject(c.c, id, id)
		default:
			b.Discard(c.c, id, id)
		}
	})
}

// collectDeadLetters takes the pending dead letters and records them.
func (run *randomRun) collectDeadLetters() {
	run.deadBodies = append(run.deadBodies, run.takeDeadLetters()...)
}

// expireDue expires everything that is due. A restart does that too but losing consumers does not,
// so both sides of the comparison call it first.
func (run *randomRun) expireDue() {
	run.q.Tick(run.sched.now)
	run.collectDeadLetters()
	run.deadBodies = nil
}

// dropConsumers simulates the loss of the consumers' connection.
func (run *randomRun) dropConsumers() {
	for _, c := range run.consumers {
		c.c.Cancel() // cancel all first, or the others would receive the requeued messages
	}
	for _, c := range run.consumers {
		c.c.Release()
	}
	run.consumers = nil
	run.collectDeadLetters()
}

// outcome drains the queue with basic.get while time advances. It returns the messages with their
// delivery counts, the number of remembered deduplication keys, and the dead letters. It omits what
// a restart may change: redelivered flags, and the time and reason of each dead letter.
func (run *randomRun) outcome() string {
	run.q.Tick(run.sched.now)
	var got []string
	for i := range uint64(4) {
		var round []string
		g := run.q.NewGetter()
		for id := uint64(1); ; id++ {
			body := run.get(g, false)
			if body == "" {
				break
			}
			round = append(round, strings.ReplaceAll(body, "*", ""))
			run.settle(func(b *Batch) { b.Settle(g, id, id) })
		}
		g.Release()
		before := run.q.Stats().Deduplicated
		for key := range 3 {
			run.settle(func(b *Batch) { b.Publish(keyedMessage("again", fmt.Sprint(key)), []*Queue{run.q}) })
		}
		run.sendOnce(Sequence{Number: 2*i + 1})
		got = append(got, fmt.Sprint(round, " known ", run.q.Stats().Deduplicated-before))
		run.sched.advance(60 * time.Millisecond)
	}
	run.collectDeadLetters()
	for i, d := range run.deadBodies {
		run.deadBodies[i], _, _ = strings.Cut(d, " ")
	}
	slices.Sort(run.deadBodies)
	return fmt.Sprint(strings.Join(got, "\n"), "\ndead ", run.deadBodies)
}

// TestRestartMatchesLosingConsumers checks that after a clean restart or a crash at any step, the
// queue behaves as if it had only lost all of its consumers at that step.
//
//tier:slow
func TestRestartMatchesLosingConsumers(t *testing.T) {
	dlx, ttl, length := table("x-dead-letter-exchange", "dlx")[0], table("x-message-ttl",
		int32(80))[0], table("x-max-length", int32(5))[0]
	for _, c := range []struct {
		name  string
		crash int // randomRun.maxConsumers for the crash case
		args  message.Table
	}{
		{"plain", 3, nil},
		{"ttl, length and dead letters", 3, message.Table{dlx, ttl, length}},
		{"rejecting", 3, append(table("x-overflow", "reject-publish"), length, dlx)},
		{"reject-publish-dlx", 3, append(table("x-overflow", "reject-publish-dlx"), length, dlx)},
		{"priorities", 3, append(table("x-max-priority", int32(3)), dlx, ttl)},
		{"expiring anywhere", 3, append(table("x-expire-anywhere", true), dlx, ttl)},
		{"quorum", 1, append(table("x-queue-type", "quorum"), dlx)},
		{"quorum with limit and ttl", 1, append(table("x-queue-type", "quorum", "x-delivery-limit", int32(2)),
			dlx, ttl)},
		{"retry", 3, append(table("x-delayed-retry-min", int32(30), "x-delayed-retry-jitter", int32(20)), dlx)},
		{"retry on quorum, with limit and ttl", 1, append(table("x-queue-type", "quorum", "x-delayed-retry-min",
			int32(30), "x-delivery-limit", int32(3)), dlx, ttl)},
		{"deduplicating", 3, append(table("x-message-deduplication", true), dlx)},
		{"dedup with size window", 3, append(table("x-message-deduplication", true, "x-cache-size", int32(2),
			"x-cache-ttl", int32(90)), dlx, ttl)},
		{"bytes", 1, append(table("x-max-length-bytes", int32(7)), dlx)},
		{"priorities with limit and retry", 3, append(table("x-max-priority", int32(3), "x-delivery-limit",
			int32(3), "x-delayed-retry-min", int32(20)), dlx, ttl)},
		{"quorum with single active, length and ttl", 1,
			append(table("x-queue-type", "quorum", "x-single-active-consumer", true), dlx, ttl, length)},
		{"quorum, expiring anywhere", 1, append(table("x-queue-type", "quorum", "x-expire-anywhere", true,
			"x-delivery-limit", int32(3)), dlx, ttl)},
		{"quorum with at-least-once dead letters", 1, append(table("x-queue-type", "quorum",
			"x-dead-letter-strategy", "at-least-once", "x-overflow", "reject-publish"), dlx, ttl, length)},
		{"deduplicating with retry and priorities", 3, append(table("x-message-deduplication", true,
			"x-max-priority", int32(2), "x-delayed-retry-min", int32(30)), dlx)},
		{"single active", 3, append(table("x-single-active-consumer", true), dlx)},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := range testkit.Seeds[uint64](0, 6, 2) {
				for steps := int(seed % 2); steps < 40; steps += 2 { // other seeds cover the steps in between
					want := outcomeWithoutConsumers(t, c.args, seed, steps, 3)
					compareRestart(t, c.args, seed, steps, 3, true, want)
					if c.crash != 3 {
						want = outcomeWithoutConsumers(t, c.args, seed, steps, c.crash)
					}
					compareRestart(t, c.args, seed, steps, c.crash, false, want)
				}
			}
		})
	}
}

// TestRestartIsInvisibleUnderChangingPolicies runs the same steps on two queues, and restarts or moves only one.
func TestRestartIsInvisibleUnderChangingPolicies(t *testing.T) {
	for seed := range testkit.Seeds[uint64](0, 100, 12) {
		want, got := tracePolicyChanges(t, seed, false), tracePolicyChanges(t, seed, true)
		for i := range want {
			if got[i] != want[i] {
				t.Fatalf("seed %d, with restarts: %s\nwithout:\n%s", seed, got[i], strings.Join(want[max(i-20, 0):i+1], "\n"))
			}
		}
	}
}

// tracePolicyChanges returns what clients see at each step.
func tracePolicyChanges(t *testing.T, seed uint64, restarts bool) (trace []string) {
	r, policy := rand.New(rand.NewPCG(seed, 13)), map[string]any{}
	f := newFixture(t, true, []message.Table{nil, table("x-cache-size", 3), table("x-cache-ttl", 30_500)}[seed%3])
	options := []map[string]any{
		{"message-deduplication": true},
		{"group-by": "header:id"}, {"group-by": "header:key"},
		{"id-by": "header:key"}, {"id-by": "header:id"},
		{"group-rate": int64(1), "group-rate-period": int64(32_000)}, {"group-burst": int64(2)},
		{"group-rate": int64(1), "group-rate-period": int64(16_000)},
		{"delivery-rate": int64(1), "delivery-rate-period": int64(2000), "delivery-burst": int64(3)},
	}
	for step := range 200 {
		var seen any
		switch k := r.IntN(23); {
		case k >= 20:
			seen = f.sendOnce(Sequence{Epoch: r.Uint64N(6), Number: 1 + r.Uint64N(3)})
		case k < 7:
			f.send(fmt.Sprint(step), "key", r.IntN(3), "id", r.IntN(5), dedupHeader, r.IntN(9))
		case k < 11:
			g := f.q.NewGetter()
			seen = []string{f.get(g, false), f.get(g, false)}
			f.settle(func(b *Batch) { b.Settle(g, 1, 2) })
			g.Release()
		case k < 12:
			result, _ := f.q.CancelByID(t.Context(), fmt.Sprint(r.IntN(5)), false)
			seen = []int{result.Cancelled, result.Unindexed}
		case k < 14:
			policy = map[string]any{}
			for _, keys := range options {
				if r.IntN(3) > 0 {
					maps.Copy(policy, keys)
				}
			}
			f.setPolicy(policy)
			seen = policy
		case k < 17:
			f.sched.advance(time.Duration(r.IntN(9)) * time.Second)
		case k < 18:
			f.relocateAll()
		case restarts && k < 19:
			f.recoverWith(policy, true)
		case restarts:
			f.moveWith(policy)
		}
		f.sched.advance(0)
		trace = append(trace, fmt.Sprint(seen, " ready ", f.q.Stats().Ready))
	}
	if _, _, err := f.q.Delete(false, false); err != nil || f.log.liveRefs() != 0 {
		t.Fatalf("seed %d: %d records outlive the queue: %v", seed, f.log.liveRefs(), err)
	}
	return trace
}

// relocateAll moves every live record, as the cleaner does.
func (f *fixture) relocateAll() {
	for _, pos := range slices.Sorted(maps.Keys(f.log.records)) {
		refs := f.log.records[pos].refs
		Relocate([]*Queue{f.q}, pos, refs, func(live []uint64) uint64 { return f.log.move(pos, live) })
	}
}

// outcomeWithoutConsumers returns the outcome of a queue that loses all of its consumers.
func outcomeWithoutConsumers(t *testing.T, args message.Table, seed uint64, steps, maxConsumers int) string {
	t.Helper()
	run := newRandomRun(t, args, seed, steps, maxConsumers)
	run.expireDue()
	run.dropConsumers()
	return run.outcome()
}

// compareRestart checks that a restarted queue has the outcome want.
func compareRestart(t *testing.T, args message.Table, seed uint64, steps, maxConsumers int, clean bool, want string) {
	t.Helper()
	run := newRandomRun(t, args, seed, steps, maxConsumers)
	run.expireDue()
	if clean {
		run.dropConsumers()
	}
	run.restart(clean)
	if got := run.outcome(); got != want {
		t.Fatalf("seed %d, %d steps, clean %v:\n%s\nwithout a restart:\n%s", seed, steps, clean, got, want)
	}
}
