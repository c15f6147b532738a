package quorum

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

// publishOnce publishes messages with their numbers as sequences.
func (a *annotator) publishOnce(numbers ...uint64) *queue.PendingWrite {
	b := queue.NewBatch()
	for _, n := range numbers {
		b.PublishOnce(newMessage(n, 10), queue.Sequence{Producer: 7, Epoch: 1 << 63, Number: n}, []*queue.Queue{a.q})
	}
	b.Commit(nil)
	wait(50 * time.Millisecond)
	return b.PendingWrite()
}

func TestResendThroughAnotherNodeIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := bootThreeWithoutClients()
		first := tc.leader().id
		a := annotatorAt(t, tc.at(first))
		a.publishOnce(1)
		a.ack(a.get("1"))
		fs := tc.crash(first)
		a = annotatorAt(t, tc.at(1+first%3))
		a.publishOnce(1, 3)
		checkAnnotated(t, "after a failover", tc.leaderQueue(), "3")

		a.ack(a.get("3"))
		for range 100 { // makes the cleaner move the producer's record, and the first node need a snapshot
			a.publish(9, 4000)
			a.ack(a.get("9"))
		}
		tc.boot(first, fs)
		tc.awaitConvergence()
		tc.transfer(tc.leader().id, first)
		q := tc.leaderQueue()
		a.publishOnce(1, 2, 3)
		checkAnnotated(t, "after a snapshot", q, "2")
		if tc.leader().id != first {
			t.Error("the replica that has caught up is not the leader")
		}

		tc.cutPower()
		annotatorAt(t, tc.at(1)).publishOnce(1, 2, 3, 4)
		checkAnnotated(t, "after a power cut", tc.leaderQueue(), "2, 4")
		tc.expectRecords(t, "with one producer", 2+1)
		if n := tc.at(1).node.Messages(testQueueID); n != 2 {
			t.Errorf("the replica reports %d messages, want 2", n)
		}

		last := tc.leader().id
		tc.crash(1 + last%3)
		tc.crash(1 + (last+1)%3)
		a = annotatorAt(t, tc.at(last))
		a.publishOnce(5)
		if _, _, done := a.publishOnce(5).Result(); done {
			t.Error("a duplicate was confirmed before its original was committed")
		}
		if tc.crash(last); len(tc.violations) > 0 {
			t.Errorf("%q", tc.violations)
		}
	})
}

func TestProducersSurviveCleaningAndBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, dir := memfs.New(), filepath.Join(t.TempDir(), "data")
		own := openAnnotated(t, fs, 1)
		a := newAnnotator(t, own.queues[testQueueID])
		a.publishOnce(1)
		a.ack(a.get("1"))
		churn(own)
		backup := backupOf(t, fs, own.Log)
		_ = own.Close()
		if err := persistence.Restore(dir, backup); err != nil {
			t.Fatal(err)
		}
		own = openAnnotated(t, persistence.OS(dir), 2)
		newAnnotator(t, own.queues[testQueueID]).publishOnce(1, 2)
		checkAnnotated(t, "after a restore", own.queues[testQueueID], "2")
		_ = own.Close()
	})
}
