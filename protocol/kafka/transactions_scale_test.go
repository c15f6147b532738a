package kafka

import (
	"flag"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/quota"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

var wholeJob = flag.Bool("whole-job", false, "run TestFlinkForEightDays with two million IDs")

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// TestFlinkForEightDays takes IDs as a Flink job does by default, on a node with 1 GiB.
//
//tier:slow
func TestFlinkForEightDays(t *testing.T) {
	subtasks, interval := 4, 2*time.Minute
	if *wholeJob {
		subtasks, interval = 32, 10*time.Second
	}
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFixture(t, broker.Options{}, Options{}), t.Context()
		f.broker.Budgets.SetWatermark(1 << 30 * 4 / 10)
		_, code := f.connect().initTransactions()
		c, err := f.server.opt.Transactions.Coordinator(ctx, "/")
		if testkit.Check(t, err); code != codeNone {
			t.Fatal(codeNames[code])
		}
		name := func(subtask, checkpoint int) string { return fmt.Sprintf("orders-sink-%d-%d", subtask, checkpoint) }
		perDay, before := int(24*time.Hour/interval), liveHeap()
		var firstOfDay [8][]txn.Producer
		var heap [8]int64
		for checkpoint := range 8 * perDay {
			day := checkpoint / perDay
			for subtask := range subtasks {
				id := name(subtask, checkpoint)
				p, err := c.Init(ctx, id, time.Hour, txn.NoProducer)
				testkit.Check(t, err)
				testkit.Check(t, c.Add(ctx, id, p, nil))
				testkit.Check(t, c.End(ctx, id, p, true))
				if checkpoint%perDay == 0 {
					firstOfDay[day] = append(firstOfDay[day], p)
				}
			}
			if time.Sleep(interval); (checkpoint+1)%perDay == 0 {
				heap[day] = liveHeap() - before
			}
		}
		for day, producers := range firstOfDay {
			for subtask, p := range producers {
				err := c.End(ctx, name(subtask, day*perDay), p, true)
				if day == 0 && err != txn.ErrProducerID || day > 1 && err != nil {
					t.Errorf("restoring a checkpoint that is %d days old: %v", 8-day, err)
				}
			}
		}
		ids, charged := int64(7*perDay*subtasks), f.broker.Budgets.Quotas.Used(quota.TransactionalIDs, "/")
		t.Logf("%d IDs are charged with %d bytes; the heap after each day: %v", ids, charged, heap)
		const noise = 1 << 20
		if heap[7] > 24*ids+noise || heap[7] > heap[6]*105/100+noise || heap[7] > charged*5/4+noise {
			t.Error("the IDs take too much memory, do not level off, or take more than they are charged")
		}
	})
}
