package quorum

import (
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/queue"
)

// standaloneBroker is a minimal broker for unreplicated queues that receive the same messages.
type standaloneBroker struct {
	*persistence.Log
	queues map[uint64]*queue.Queue
}

const otherQueueID = 8

func newStandaloneBroker(kind string, ids ...uint64) *standaloneBroker {
	n := &standaloneBroker{queues: map[uint64]*queue.Queue{}}
	for _, id := range ids {
		args, _ := queue.ParseArguments("/", "work", nil) // cannot fail without arguments
		args.Type = kind
		n.queues[id] = queue.New(queue.Options{ID: id, VHost: "/", Name: "work", Durable: true,
			Arguments: args, Log: n, Clock: testkit.SystemClock{}, Scheduler: noopScheduler{},
			Memory: new(queue.MemoryPool), DeliveryLimit: -1})
	}
	return n
}

func (n *standaloneBroker) Begin() queue.Append { return n.Log.Begin() }

// open opens the message store. owner is either n itself or a Node that passes records on to n.
func (n *standaloneBroker) open(fs *memfs.FS, incarnation uint64, owner persistence.Owner) (err error) {
	n.Log, err = persistence.Open(persistence.Options{FS: fs, Owner: owner, SegmentSize: 16 << 10,
		CacheBytes: 32 << 10, Incarnation: incarnation})
	return err
}

func (n *standaloneBroker) finishRestore() {
	for _, q := range n.queues {
		q.FinishRestore(n.CleanShutdown())
	}
}

func (n *standaloneBroker) ReplayRecord(pos uint64, size uint32, flags uint8, group, index uint64, attr []byte) bool {
	q := n.queues[group]
	if q != nil {
		q.Restore(pos, size, flags, index, attr)
	}
	return q != nil
}

func (n *standaloneBroker) ReplaySettle(group, from, to uint64) {
	n.queues[group].RestoreSettled(from, to)
}
func (n *standaloneBroker) Control(kind uint8, group, x, y uint64) {
	n.queues[group].RestoreControl(kind, x, y)
}

func (n *standaloneBroker) VisitLive(visit func(uint64, uint32)) {
	for _, q := range n.queues {
		q.VisitLive(visit)
	}
}

func (n *standaloneBroker) Relocate(pos uint64, refs []uint64, move func([]uint64) uint64) {
	var qs []*queue.Queue
	for i := 0; i < len(refs); i += 2 {
		qs = append(qs, n.queues[refs[i]])
	}
	queue.Relocate(qs, pos, refs, move)
}

// TestAdoptionSurvivesPowerCuts checks that the replicas start with the messages of the
// unreplicated queue, wherever the power fails during the adoption. A second queue, which stays
// unreplicated, shares the same records.
//
//tier:slow
func TestAdoptionSurvivesPowerCuts(t *testing.T) {
	for seed := range max(testkit.Seeds(*seeds, 10, 3), testkit.Size[uint64](3, 3, 2)) {
		synctest.Test(t, func(t *testing.T) { runAdoption(t, seed) })
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func runAdoption(t *testing.T, seed uint64) {
	tc := newTestCluster(seed)
	tc.queue.Replicas = []Replica{{Node: 1, ID: testQueueID}}
	fs, kept := tc.runStandalone(t, seed%2 == 0)
	for range tc.random(6) { // cut the power at a random disk access during startup
		at := fs.Calls() + 1 + tc.random(12)
		fs.SetFault(func(call int, _, _ string) error {
			if call >= at {
				return memfs.ErrPowerCut
			}
			return nil
		})
		tc.tryAdopt(t, fs)
		fs = fs.Crash(tc.rng)
	}
	tc.standalone = func() *standaloneBroker { return newStandaloneBroker(tc.kind, otherQueueID) }
	tc.boot(1, fs)
	pause(time.Duration(tc.random(5000)) * time.Millisecond)
	tc.boot(1, tc.crash(1))
	tc.standalone = nil
	tc.boot(2, memfs.New())
	tc.boot(3, memfs.New())
	tc.replicate(Replica{Node: 1, ID: testQueueID}, Replica{Node: 2, ID: 12, Added: true},
		Replica{Node: 3, ID: 13, Added: true})
	pause(time.Duration(2000+tc.random(5000)) * time.Millisecond)
	own := tc.at(1).Owner.(*standaloneBroker).queues[otherQueueID]
	if n, _, _ := own.Counts(); n != kept {
		t.Errorf("the unreplicated queue has %d messages, want %d", n, kept)
	}
	tc.verifyAndStop(t)
}

// runStandalone uses both queues on a standalone node, and then shuts the node down or crashes it.
// It returns the disk and the number of messages in the queue that stays unreplicated.
func (tc *testCluster) runStandalone(t *testing.T, clean bool) (after *memfs.FS, kept int) {
	t.Helper()
	fs := memfs.New()
	tc.incarnations++
	n := newStandaloneBroker(tc.kind, testQueueID, otherQueueID)
	if err := n.open(fs, tc.incarnations, n); err != nil {
		t.Fatal(err)
	}
	n.finishRestore()
	tn := &testNode{tc: tc}
	r := &consumer{node: tn, unacked: map[uint64]ack{}}
	var err error
	if r.c, err = n.queues[testQueueID].Attach(queue.ConsumerOptions{Sink: r, Prefetch: 20}); err != nil {
		t.Fatal(err)
	}
	r.c.Start()
	b := queue.NewBatch()
	for range 20 + tc.random(300) {
		var sent []uint64
		for range tc.random(5) {
			number := tc.history.publish(tn)
			sent = append(sent, number)
			b.Publish(newMessage(number, tc.random(300)), []*queue.Queue{n.queues[testQueueID], n.queues[otherQueueID]})
		}
		kept += len(sent)
		acked := r.settle(b)
		done := make(chan struct{})
		if pos := b.Commit(n); !n.Notify(pos, durableChan(done)) {
			<-done
		}
		tc.history.confirm(tn, sent, acked)
	}
	tn.crashed.Store(true)
	if !clean {
		fs.SetFault(func(int, string, string) error { return memfs.ErrPowerCut })
		after = fs.Crash(tc.rng)
		_ = n.Log.Close()
		return after, kept
	}
	r.c.Release()
	for _, q := range n.queues {
		q.Close()
	}
	if err := n.Log.Close(); err != nil {
		t.Fatal(err)
	}
	return fs, kept
}

// durableChan is closed when the message store reports an fsync.
type durableChan chan struct{}

func (c durableChan) OnDurable(uint64) { close(c) }

// tryAdopt starts a node whose power is about to fail.
func (tc *testCluster) tryAdopt(t *testing.T, fs *memfs.FS) {
	t.Helper()
	tc.incarnations++
	own := newStandaloneBroker(tc.kind, otherQueueID)
	tn := &testNode{tc: tc, Owner: own}
	node := New(Options{NodeID: 1, Incarnation: tc.incarnations, MetadataIndex: tc.metadataIndex,
		IsForgotten: tc.isForgotten, Logger: discardLogger})
	node.SetBroker(tn)
	node.UpdateQueue(tc.queue)
	if err := own.open(fs, tc.incarnations, node); err != nil {
		if !errors.Is(err, memfs.ErrPowerCut) {
			t.Error(err)
		}
		return
	}
	node.RestoreReplicas(own.Log, false)
	own.finishRestore()
	node.Start()
	pause(time.Duration(tc.random(500)) * time.Millisecond)
	node.Close()
	_ = own.Log.Close()
}

var discardLogger = slog.New(slog.DiscardHandler)

// TestOriginWithoutTrailerStops checks that a replica without a trailer does not adopt its records
// again once the queue has other replicas, because it may have lost its Raft state.
func TestOriginWithoutTrailerStops(t *testing.T) {
	q := Queue{ID: testQueueID, Replicas: []Replica{{Node: 1, ID: testQueueID}, {Node: 2, ID: 12, Added: true}}}
	rec := new(newRecovery())
	rec.pending = []op{{kind: opStore, x: 1}}
	rec.locations = []location{{1, record{pos: 5, size: 10}}}
	n := New(Options{NodeID: 1, Logger: discardLogger})
	if r := n.newReplica(&q, q.Replicas[0], rec); r.stopErr == nil {
		t.Error("the replica was not stopped")
	}
	var live []uint64
	rec.visitLive(func(pos uint64, _ uint32) { live = append(live, pos) })
	if !slices.Equal(live, []uint64{5}) {
		t.Errorf("live records are at %v, want [5]", live)
	}
}

// TestCopiesKeepDeliveredFlag checks that a copy by the cleaner keeps a delivered flag that was set
// before the queue was replicated.
func TestCopiesKeepDeliveredFlag(t *testing.T) {
	q := Queue{ID: testQueueID, Replicas: []Replica{{Node: 1, ID: testQueueID}}}
	rec := new(newRecovery())
	rec.pending = []op{{kind: opStore, x: 1}, {kind: opStore, x: 2}, {kind: queue.ControlRequeue, x: 1}}
	rec.locations = []location{{1, record{pos: 5, size: 10}}, {2, record{pos: 20, size: 10}}}
	n := New(Options{NodeID: 1, Logger: discardLogger})
	n.replicas[testQueueID] = n.newReplica(&q, q.Replicas[0], rec)
	for seq, marked := range map[uint64]bool{1: true, 2: false} {
		if flags, _ := n.AnnotateCopy([]uint64{testQueueID, seq}, 0, nil,
			nil); flags&queue.FlagDelivered != 0 != marked || flags&flagDetached == 0 {
			t.Errorf("message %d has flags %x", seq, flags)
		}
	}
}
