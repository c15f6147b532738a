package quorum

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// publishWithID publishes message n with its number as the message ID.
func (a *annotator) publishWithID(n uint64) {
	m := newMessage(n, 10)
	m.Props = (&message.Properties{Flags: message.FlagDeliveryMode | message.FlagMessageID, DeliveryMode: 2,
		MessageID: fmt.Sprint(n)}).Append(nil)
	a.commit(func(b *queue.Batch) { b.Publish(m, []*queue.Queue{a.q}) })
}

// expectRecords checks how many records each replica has.
func (tc *testCluster) expectRecords(t *testing.T, when string, want int) {
	t.Helper()
	wait(time.Second)
	for i, s := range tc.awaitConvergence() {
		got := 0
		s.each(func(uint64, record) { got++ })
		if err := tc.at(uint64(i + 1)).log.Audit(); err != nil || got != want {
			t.Errorf("%s: node %d has %d records, want %d: %v", when, i+1, got, want, err)
		}
	}
}

func (tc *testCluster) cutPower() {
	var disks [4]*memfs.FS
	for id := uint64(1); id <= 3; id++ {
		disks[id] = tc.crash(id)
	}
	for id := uint64(1); id <= 3; id++ {
		tc.boot(id, disks[id])
	}
	tc.leaderQueue()
}

// TestEvictedKeysAreRemovedFromReplicas checks that the records of a deduplication window do not
// accumulate. An annotation record lies between the keys, and must outlive them.
func TestEvictedKeysAreRemovedFromReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.noClients = true
		setWindow := func(size int64) {
			tc.arguments = message.Table{{Name: "x-message-deduplication", Value: true},
				{Name: "x-deduplication-header", Value: "message-id"}, {Name: "x-cache-size", Value: size}}
		}
		setWindow(10)
		for id := uint64(1); id <= 3; id++ {
			tc.boot(id, memfs.New())
		}
		wait(time.Second)
		a := annotatorAt(t, tc.at(1))
		for n := uint64(1); n <= 30; n++ {
			a.publishWithID(n)
			if id := a.get(fmt.Sprint(n)); n != 25 {
				a.ack(id)
			} else {
				a.requeue(id, "x-opt-a", 1)
				a.get("25 a=1")
			}
		}
		tc.expectRecords(t, "with a full window", 10+2)

		// A leader that finds more keys than its window holds is in the same position as the first
		// leader after an upgrade from a build that never removed them.
		setWindow(2)
		tc.cutPower()
		tc.expectRecords(t, "with surplus keys", 2+2)
		tc.cutPower()
		tc.expectRecords(t, "after a power cut", 2+2)

		a = annotatorAt(t, tc.at(1))
		for _, n := range []uint64{29, 30, 28} {
			a.publishWithID(n)
		}
		checkAnnotated(t, "after duplicates", tc.leaderQueue(), "25 a=1, 28")
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
		if len(tc.violations) > 0 {
			t.Errorf("%q", tc.violations)
		}
	})
}
