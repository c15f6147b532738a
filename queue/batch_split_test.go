package queue

import (
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// TestSplitByLog checks that each queue with its own log gets its own batch, and that no message is
// lost or duplicated.
func TestSplitByLog(t *testing.T) {
	f := newFixture(t, true, nil)
	local, remote := f.queue(2, true, nil), f.proxy(9, newFakePeer())
	logs := map[uint64]*memoryLog{3: newMemoryLog(), 4: newMemoryLog()}
	leaders := map[uint64]*Queue{}
	for id, log := range logs {
		a, _ := ParseArguments("/", "led", nil)
		leaders[id] = New(Options{ID: id, Durable: true, Arguments: a, Log: log, Clock: f.sched, Scheduler: f.sched})
	}
	c, s := f.consume(ConsumerOptions{})
	f.publish("old")
	equal(t, s.take(), "[old]")
	b := NewBatch()
	shared := message.NewBody([]byte("all"))
	m := newMessage("all", true)
	m.Shared, m.Body = shared, shared.Bytes()
	b.Publish(m, []*Queue{f.q, leaders[3], local, leaders[4], remote})
	b.Publish(newMessage("three", true), []*Queue{leaders[3]})
	b.Settle(c, 1, 1)
	b.Publish(newMessage("near", true), []*Queue{local})
	parts := b.SplitByLog(f.log)
	equal(t, len(parts), 3)
	for _, p := range parts {
		log := p.Log()
		if p.Commit(log); !p.Empty() {
			t.Error("a part is not committed")
		}
	}
	equal(t, s.take(), "[all]")
	f.checkCounts(0, 1)
	restored := map[uint64]*Queue{1: f.queue(1, true, nil), 2: f.queue(2, true, nil)}
	f.log.restore(restored, true)
	equal(t, f.browseQueue(restored[1]), "[2 ready all]")
	equal(t, f.browseQueue(restored[2]), "[1 ready all 2 ready near]")
	for id, want := range map[uint64]string{3: "[1 ready all 2 ready three]", 4: "[1 ready all]"} {
		a, _ := ParseArguments("/", "led", nil)
		q := New(Options{ID: id, Durable: true, Arguments: a, Log: logs[id], Clock: f.sched, Scheduler: f.sched})
		logs[id].restore(map[uint64]*Queue{id: q}, true)
		equal(t, f.browseQueue(q), want)
	}
}

// TestSplitByLogKeepsSingleLogBatch checks that a batch with only one log is not split.
func TestSplitByLogKeepsSingleLogBatch(t *testing.T) {
	f := newFixture(t, true, nil)
	b := NewBatch()
	b.Publish(newMessage("m", true), []*Queue{f.q, f.queue(2, true, nil)})
	if parts := b.SplitByLog(f.log); parts != nil {
		t.Errorf("%d parts for one log", len(parts))
	}
	b = NewBatch()
	b.Publish(newMessage("m", true), []*Queue{f.q})
	if parts := b.SplitByLog(newMemoryLog()); len(parts) != 1 || parts[0] != b || b.Log() != f.q.opt.Log {
		t.Error("a batch for one queue with its own log was split")
	}
}
