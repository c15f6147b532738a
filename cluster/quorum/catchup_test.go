package quorum

import (
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/queue"
)

// TestFetchFailsIfReplicaIsBehindManifest checks that a replica refuses to serve a manifest that is
// ahead of its own state, as after a restart or a replacement. The follower would treat every
// omitted message as settled.
func TestFetchFailsIfReplicaIsBehindManifest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		tc.stopClients()
		v, err := r.manifest()
		if err != nil || len(v.ranges) == 0 {
			t.Fatalf("the leader's manifest has %d ranges: %v", len(v.ranges), err)
		}
		request := func(index uint64) error {
			prefix := binary.AppendUvarint(binary.AppendUvarint([]byte{fetchContents}, testQueueID), index)
			_, err := r.n.HandleFetch(binary.AppendUvarint(prefix, v.ranges[0].from))
			return err
		}
		if err := request(v.index); err != nil {
			t.Error(err)
		}
		if request(v.index+1) == nil {
			t.Error("the replica served contents for an index that it has not applied")
		}
		r.remove()
		if request(v.index) == nil {
			t.Error("a removed replica served contents")
		}
		if _, err := r.manifest(); err == nil {
			t.Error("a removed replica served a manifest")
		}
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

// TestReplicaDownSinceDeclareDoesNotLead covers a node that was down when the queue was declared,
// after all other original replicas have been replaced. Its replica must not consider itself the
// whole group.
func TestReplicaDownSinceDeclareDoesNotLead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		tc.queue.Replicas = []Replica{{Node: 1, ID: 21, Added: true}, {Node: 2, ID: 12}, {Node: 3, ID: 23, Added: true}}
		tc.boot(2, memfs.New())
		wait(20 * time.Second)
		if tc.leader() != nil {
			t.Error("a replica without any of the queue's state became the leader")
		}
		tc.crash(2)
	})
}

// TestCatchUpFreesSpaceOnFullDisk covers a lagging follower whose disk is full of messages that
// have since been consumed. The manifest lets it free that space and catch up.
//
//tier:slow
func TestCatchUpFreesSpaceOnFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The test proposes messages that bypass the leader's queue. A client's entries could collide with
		// them, and its consumer could get messages that no client has published.
		tc := newTestCluster(1)
		tc.noClients = true
		for id := uint64(1); id <= 3; id++ {
			tc.boot(id, memfs.New())
		}
		wait(time.Second)
		r := tc.leader().node.replica(testQueueID)
		far := 1 + r.n.opts.NodeID%3
		// propose waits until the entry is applied, so the next entry sees the numbers that it has used.
		propose := func(encode func(data []byte, next uint64) []byte) {
			r.withRaft(func() { _ = r.raw.Propose(encode(batchID{}.append(nil), r.state.nextSeq)) })
			wait(10 * time.Millisecond)
		}
		fill := func() {
			for range 400 {
				propose(func(data []byte, next uint64) []byte {
					for i := range uint64(10) {
						data = (&op{kind: opStore, x: next + i, content: content{body: make([]byte, 600)}}).append(data)
					}
					return data
				})
			}
		}
		settleAll := func(data []byte, next uint64) []byte {
			return (&op{kind: queue.ControlSettle, x: 1, y: next - 1}).append(data)
		}
		applied := func(r *replica) uint64 {
			r.mu.Lock()
			defer r.mu.Unlock()
			return r.applied
		}
		fill()
		fs := tc.crash(far)
		propose(settleAll)
		fill()
		left := atomic.Int64{}
		left.Store(4) // free segments on the disk
		fs.SetFault(func(_ int, op, _ string) error {
			if op == "allocate" && left.Add(-1) < 0 {
				return fmt.Errorf("allocate: %w", syscall.ENOSPC)
			}
			return nil
		})
		tc.boot(far, fs)
		wait(3 * time.Second)
		behind := tc.at(far).node.replica(testQueueID)
		if applied(behind) >= applied(r) {
			t.Fatal("the follower caught up, so its disk was not full")
		}
		propose(settleAll)
		wait(20 * time.Second)
		if got, want := applied(behind), applied(r); got != want {
			t.Errorf("the replica has applied %d of %d", got, want)
		}
		for id := uint64(1); id <= 3; id++ {
			tc.crash(id)
		}
	})
}

// Raft sends nothing to a follower until it learns the result of its snapshot.
//
//tier:slow
func TestUndeliverableSnapshotIsSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, r := startThreeNodes()
		far := 1 + r.n.opts.NodeID%3
		fs := tc.crash(far)
		wait(10 * time.Second) // the leader drops the entries that the follower lacks
		tc.refuseSnapshot.Store(true)
		tc.boot(far, fs)
		if tc.verifyAndStop(t); tc.refuseSnapshot.Load() {
			t.Error("the follower caught up without a snapshot")
		}
	})
}
