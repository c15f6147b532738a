package quorum

import (
	"encoding/binary"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// TestCatchUpsShareTheRetainedEntries checks that the memory of a leader does not grow with the number
// of streams whose followers catch up, as all partitions of a super stream do after a node restarts.
func TestCatchUpsShareTheRetainedEntries(t *testing.T) {
	n := &Node{opts: Options{RetainedEntries: defaultRetainedEntries}, replicas: map[uint64]*replica{}}
	for id := range uint64(4) {
		r := &replica{n: n, id: id, stream: &streamReplica{}}
		r.storage, r.conf = raft.NewMemoryStorage(), &pb.ConfState{}
		n.replicas[id] = r
	}
	data := make([]byte, 256<<10)
	expect := func(when string, id uint64, least, most int) {
		t.Helper()
		r := n.replicas[id]
		for i := range 400 {
			r.applied++
			e := &pb.Entry{Index: new(r.applied), Term: new(uint64(1)), Data: data}
			if err := r.storage.Append([]*pb.Entry{e}); err != nil {
				t.Fatal(err)
			}
			r.retained.add(e)
			r.compact()
			if got := r.bytesInMemory(); got > most || got < least && i > 200 {
				t.Fatalf("%s, stream %d keeps %d bytes, want %d to %d", when, id, got, least, most)
			}
		}
	}
	n.retaining.extend(0)
	expect("during its catch-up", 0, maxFinalCopy*3/2, catchUpRetainedBytes)
	expect("during the catch-up of another stream", 1, 0, maxRetainedBytes)
	for id := range n.replicas {
		n.retaining.extend(id)
	}
	expect("during four catch-ups", 0, 0, catchUpRetainedBytes/4)
	for range catchUpTicks {
		n.retaining.tick()
	}
	n.retaining.extend(1)
	expect("after its catch-up", 0, 0, maxRetainedBytes)
	expect("during the last catch-up", 1, maxFinalCopy*3/2, catchUpRetainedBytes)
}

// TestQueueCatchesUpWhileStreamsDo checks that copying large streams does not leave the node's queues
// without their replicas.
func TestQueueCatchesUpWhileStreamsDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const streams, queueID = workersPerPool + 1, 99
		fetching, end := make(chan uint64, streams+1), make(chan struct{})
		n := New(Options{NodeID: 1, Logger: slog.New(slog.DiscardHandler),
			Fetch: func(_ uint64, request []byte) ([]byte, error) {
				id, _ := binary.Uvarint(request[1:])
				fetching <- id
				<-end
				return nil, errUndeliverable
			}})
		n.Start()
		defer n.Close()
		defer close(end)
		needsSnapshot := func(id uint64, s *streamReplica) {
			r := &replica{n: n, id: id, stream: s}
			r.raw = &raft.RawNode{}
			r.handleSnapshot(2, &pb.Message{})
			synctest.Wait()
		}
		for id := range uint64(streams) {
			needsSnapshot(id, &streamReplica{})
		}
		needsSnapshot(queueID, nil)
		var got []uint64
		for len(fetching) > 0 {
			got = append(got, <-fetching)
		}
		if want := []uint64{0, 1, queueID}; !slices.Equal(got, want) {
			t.Errorf("the replicas %v are catching up, want %v", got, want)
		}
	})
}

// stalledDirectory blocks the removal of files until resume is closed.
type stalledDirectory struct {
	stream.Directory
	resume chan struct{}
}

func (d stalledDirectory) Remove(id uint64) error {
	<-d.resume
	return d.Directory.Remove(id)
}

// startStreamNode starts a node without queues on a stalledDirectory.
func startStreamNode(t *testing.T, resume chan struct{}) *Node {
	tc, fs, own := newTestCluster(1), memfs.New(), newStandaloneBroker("classic")
	files, err := persistence.OpenStreams(fs, false, discardLogger)
	if err != nil {
		t.Fatal(err)
	}
	disk := stalledDirectory{files, resume}
	stores := stream.NewStores(stream.Options{Directory: disk, Logger: discardLogger})
	t.Cleanup(stores.Close)
	n := New(Options{NodeID: 1, MetadataIndex: tc.metadataIndex, IsForgotten: tc.isForgotten, Streams: stores,
		Logger: discardLogger})
	n.SetBroker(&testNode{tc: tc, Owner: own})
	if err := own.open(fs, 1, n); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = own.Log.Close() })
	n.RestoreReplicas(own.Log, false)
	n.Start()
	t.Cleanup(n.Close)
	synctest.Wait()
	return n
}

// A new replica deletes the files of its predecessor. Health checks read its voters meanwhile, with the broker locked.
func TestReplicaStartsOnStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		n := startStreamNode(t, resume)
		var calls sync.WaitGroup
		var answered atomic.Bool
		for _, call := range []func(){
			func() {
				n.UpdateQueue(Queue{ID: testQueueID, Stream: &stream.Limits{},
					Replicas: []Replica{{Node: 2, ID: 11}, {Node: 1, ID: 12, Added: true}}})
			},
			func() { answered.Store(n.Voters(testQueueID) == nil) },
			func() { n.RemoveQueue(testQueueID) },
		} {
			calls.Go(call)
			synctest.Wait()
		}
		if !answered.Load() {
			t.Error("Voters waits for the disk")
		}
		close(resume)
		calls.Wait()
		if time.Sleep(time.Second); n.opts.Streams.Find(testQueueID) != nil {
			t.Error("the stream was deleted during the start, but its store is open")
		}
	})
}

// The cleaner can copy an applied record just before its replica starts. A leader must serve that message before it
// applies another entry, because it commits nothing while all its followers need a snapshot.
func TestAppliedMessageIsServedBeforeItsCopyIsDurable(t *testing.T) {
	for applied, wantEnd := range map[uint64]uint64{originIndex + 1: 1, originIndex: 0 /* just converted */} {
		synctest.Test(t, func(t *testing.T) {
			n := startStreamNode(t, nil)
			q := Queue{ID: testQueueID, Stream: &stream.DefaultLimits, Replicas: []Replica{{Node: 1, ID: 11}}}
			r := n.newReplica(&q, q.Replicas[0], nil)
			copied := op{kind: opStore, x: 1, content: content{route: []byte{0, 0}, props: []byte{0, 0}}}
			if _, err := r.storeChunk(applied+1, copied.append(nil)); err != nil {
				t.Fatal(err)
			}
			r.mu.Lock()
			r.applied, r.state.nextSeq = applied, 2
			r.stream.open()
			r.mu.Unlock()
			if page, err := r.stream.store.ReadLocal(0, new([]byte)); err != nil || page.End != wantEnd {
				t.Errorf("at index %d, the page ends at %d (%v), want %d", applied, page.End, err, wantEnd)
			}
		})
	}
}
