//go:build !race

package queue

import (
	"fmt"
	"runtime"
	"testing"
	"time"
	"unsafe"

	"github.com/leveretmq/leveret/internal/message"
)

// TestRoundTripAllocatesNothing checks that publish, deliver and ack do not allocate in steady
// state.
func TestRoundTripAllocatesNothing(t *testing.T) {
	for name, log := range map[string]Log{"memory": nil, "log": &nullLog{}} {
		for _, noAck := range []bool{true, false} {
			for _, queues := range []int{1, 10} {
				r := newRoundTrip(log, noAck, queues)
				for range 50 {
					r.run(20)
				}
				if n := testing.AllocsPerRun(200, func() { r.run(20) }); n > 0 {
					t.Errorf("%s noAck=%v queues=%d: %v allocations for %d messages", name, noAck, queues, n, 20*queues)
				}
			}
		}
	}
}

// TestIdleQueueIsSmall checks how much memory a queue keeps after it has been drained.
func TestIdleQueueIsSmall(t *testing.T) {
	r := newRoundTrip(nil, false, 1)
	for range 20 {
		r.run(2000)
	}
	q := r.queues[0]
	if allocated := q.arena.allocated; allocated > smallChunkSize {
		t.Errorf("arena keeps %d bytes", allocated)
	}
	if n := q.state.index.blocks.used; n > 1 {
		t.Errorf("index keeps %d blocks", n)
	}
	if q.Tick(time.Time{}); q.arena.allocated > 0 || q.state.index.blocks.used > 0 {
		t.Errorf("after a Tick, the arena keeps %d bytes and the index %d blocks", q.arena.allocated,
			q.state.index.blocks.used)
	}
	r.run(10)
	r.run(10)
}

// TestStructIsSmall checks that Queue, state and consumerState stay within their allocator size
// classes. The runtime adds an 8-byte header to objects larger than 512 bytes.
func TestStructIsSmall(t *testing.T) {
	for name, size := range map[string][2]uintptr{
		"Queue": {unsafe.Sizeof(Queue{}), 1528}, "state": {unsafe.Sizeof(state{}), 696},
		"consumerState": {unsafe.Sizeof(consumerState{}), 256},
		"Message":       {unsafe.Sizeof(Message{}), 128}, // two cache lines, which every publish copies
	} {
		if size[0] > size[1] {
			t.Errorf("%s is %d bytes, want at most %d", name, size[0], size[1])
		}
	}
}

// TestBacklogIsCheap checks that a message in the log costs about 16 bytes of memory.
func TestBacklogIsCheap(t *testing.T) {
	s := newState(config{TTL: -1}, new(blockPools), nil)
	var fx effects
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	const n = 1 << 20
	for range n {
		s.Apply(&command{Kind: doEnqueue, Loc: 1, Size: 100, TTL: -1}, &fx)
	}
	runtime.ReadMemStats(&after)
	if got := float64(after.TotalAlloc-before.TotalAlloc) / n; got > 17 {
		t.Errorf("%.1f bytes per message, want at most 17", got)
	}
}

// TestStreamAllocatesNothing checks that publish, read and ack do not allocate in steady state, on
// a stream with retention and two readers, one of which has a filter.
func TestStreamAllocatesNothing(t *testing.T) {
	a, err := ParseArguments("/", "q", table("x-queue-type", "stream", segmentArgument, int32(500_000),
		"x-max-length-bytes", int32(1_000_000)))
	if err != nil {
		t.Fatal(err)
	}
	q := New(Options{ID: 1, VHost: "/", Name: "q", Durable: true, Arguments: a, Clock: nullScheduler{},
		Scheduler: nullScheduler{}})
	var consumers []*Consumer
	for _, args := range []message.Table{nil, table(filterArgument, "a", unfilteredArgument, true)} {
		c, err := q.Attach(ConsumerOptions{Prefetch: 100, Arguments: args, Sink: new(benchSink)})
		if err != nil {
			t.Fatal(err)
		}
		c.Start()
		consumers = append(consumers, c)
	}
	b, m, id, targets := NewBatch(), newMessage(string(make([]byte, 128)), true), uint64(0), []*Queue{q}
	run := func() {
		for range 20 {
			b.Publish(m, targets)
		}
		b.Commit(nil)
		for range 2 * len(consumers) { // the messages may span two chunks
			q.PageIn()
		}
		for _, c := range consumers {
			b.Settle(c, id+1, id+20)
		}
		b.Commit(nil)
		id += 20
	}
	for range 500 {
		run()
	}
	if n := testing.AllocsPerRun(200, run); n > 0 {
		t.Errorf("%v allocations for 20 messages", n)
	}
	if got := consumers[1].opt.Sink.(*benchSink).last; got != id {
		t.Errorf("%d deliveries, want %d", got, id)
	}
}

// TestAllocationsOfFeatures checks that publish, deliver and ack do not allocate in steady state
// when optional queue features are enabled.
func TestAllocationsOfFeatures(t *testing.T) {
	limits := table("x-message-ttl", int32(60_000), "x-max-length", int32(1000), "x-max-length-bytes",
		int32(1<<20), "x-dead-letter-exchange", "dlx")
	for _, c := range []struct {
		name string
		args message.Table
	}{
		{"plain", nil},
		{"ttl, limits and dead letters", limits},
		{"rejecting", table("x-max-length", int32(1000), "x-overflow", "reject-publish")},
		{"ten priorities", table("x-max-priority", int32(10))},
		{"single active consumer", table("x-single-active-consumer", true)},
		{"expiring anywhere", append(table("x-expire-anywhere", true), limits...)},
		{"delayed retry", table("x-delayed-retry-min", int32(1000), "x-delivery-limit", int32(5))},
		{"consumer timeout with return", table("x-consumer-timeout", int32(1000), "x-consumer-timeout-action",
			"return")},
		{"quorum", message.Table{quorumArg}},
		{"quorum with limits and delivery limit",
			append(table("x-delivery-limit", int32(5)), append(limits, quorumArg)...)},
		{"quorum with at-least-once dead-lettering", append(table("x-dead-letter-strategy", "at-least-once",
			"x-overflow", "reject-publish"), append(limits, quorumArg)...)},
		{"time histograms", table("x-time-histograms", true)},
		{"deduplicating, messages without keys", table("x-message-deduplication", true)},
	} {
		for name, log := range map[string]Log{"memory": nil, "log": &nullLog{}} {
			m := newMessage(string(make([]byte, 128)), log != nil)
			if n := featureAllocations(t, log, c.args, func(uint64) Message { return m }); n > 0 {
				t.Errorf("%s, %s: %v allocations per message", c.name, name, n)
			}
		}
	}
}

// TestAllocationsOfDedupKeys checks that a message with a deduplication key costs one allocation,
// for the key, which outlives the batch. The key maps must not keep growing.
func TestAllocationsOfDedupKeys(t *testing.T) {
	var ms []Message
	for i := range 4096 {
		ms = append(ms, keyedMessage(string(make([]byte, 128)), fmt.Sprint("key", i)))
	}
	for name, args := range map[string]message.Table{"no window": nil, "window": table("x-cache-size",
		int32(1000)), "time": table("x-cache-ttl", int32(1000), "x-cache-size", int32(1000))} {
		n := featureAllocations(t, &nullLog{}, append(table("x-message-deduplication", true), args...),
			func(n uint64) Message { return ms[n%4096] })
		if n > 1 {
			t.Errorf("%s: %v allocations per message", name, n)
		}
	}
}

// featureAllocations returns the allocations per message for a queue with two consumers of
// different priorities.
func featureAllocations(t *testing.T, log Log, args message.Table, next func(n uint64) Message) float64 {
	t.Helper()
	a, err := ParseArguments("/", "q", args)
	if err != nil {
		t.Fatal(err)
	}
	q := New(Options{ID: 1, VHost: "/", Name: "q", Durable: log != nil, Arguments: a, Log: log,
		Clock: nullScheduler{}, Scheduler: nullScheduler{}, Memory: new(MemoryPool)})
	var consumers [2]*Consumer
	var sinks [2]benchSink
	var settled [2]uint64
	prefetch := uint16(15) // neither consumer can take a whole batch
	if a.SingleActive {
		prefetch = 100
	}
	for i := range consumers {
		if consumers[i], err = q.Attach(ConsumerOptions{Prefetch: prefetch, Priority: int32(i),
			Sink: &sinks[i]}); err != nil {
			t.Fatal(err)
		}
		consumers[i].Start()
	}
	b, targets, n := NewBatch(), []*Queue{q}, uint64(0)
	const messages = 20
	run := func() {
		for range messages {
			m := next(n)
			m.Priority = uint8(n % 11)
			b.Publish(m, targets)
			n++
		}
		b.Commit(log)
		for i, c := range consumers {
			for ; settled[i] < sinks[i].last; settled[i]++ {
				b.Settle(c, settled[i]+1, settled[i]+1)
			}
		}
		b.Commit(log)
	}
	for range 500 {
		run()
	}
	per := testing.AllocsPerRun(200, run) / messages
	if left := n - settled[0] - settled[1]; left > messages || settled[0] == 0 && !a.SingleActive {
		t.Fatalf("%d messages left, %v delivered", left, settled)
	}
	return per
}

func TestGrantNeitherLogsNorAllocates(t *testing.T) {
	f := &fixture{t: t, sched: newTestScheduler(), log: newMemoryLog(), replicated: true}
	f.q = f.queue(1, true, table("x-queue-type", "quorum"))
	l, appends, replies := f.attachLink(ConsumerOptions{}), f.log.appends, 0
	reply := func(uint64, int) { replies++ }
	allocations := testing.AllocsPerRun(100, func() {
		l.c.Grant(5, false, nil)
		l.c.Grant(9, true, reply)
	})
	equal(t, []any{f.log.appends - appends, allocations, replies}, "[0 0 101]")
}
