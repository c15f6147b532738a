package broker

import (
	"testing"

	"github.com/leveretmq/leveret/queue"
)

// The log has records of a queue whose definition arrives only after startup. The queue must
// continue after their sequence numbers, without delivering them.
func TestAppliedQueueSkipsOrphans(t *testing.T) {
	there, here := newMember(t, true), newMember(t, false)
	firstSeq := map[string]uint64{"orphans": 100_001, "batch": 15, "deleted": 1, "none": 1}
	for name := range firstSeq {
		there.must(there.client("guest", "/").declare(QueueDeclare{Queue: name, Durable: true}))
	}
	there.awaitStored()
	id := func(name string) uint64 { return there.vhosts["/"].queues[name].def.ID }
	here.Recovery.ReplayRecord(4096, 10, 0, id("orphans"), 100_000, nil)
	here.Recovery.ReplayRecord(4196, 10, 0, id("deleted"), 5, nil)
	here.Recovery.ReplayRecord(4296, 10, 0, id("batch"), 5, []byte{7, 10, 0, 0, 0}) // a stream's batch of 10 messages
	here.Recovery.Control(queue.ControlTombstone, id("deleted"), 0, 0)
	here.must(here.ApplyChanges(there.metaLog.since(0)))

	p := here.client("guest", "/").NewPublisher(1, discardReturns{})
	for name, want := range firstSeq {
		here.must(publishTo(p, "", name))
		page, err := here.vhosts["/"].queues[name].Browse(t.Context(), queue.BrowseOptions{Limit: 10})
		if err != nil || len(page.Items) != 1 || page.Items[0].Seq != want {
			t.Errorf("the queue %s has %+v (%v), want one message with the sequence number %d", name, page.Items, err, want)
		}
	}
}
