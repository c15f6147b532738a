package quorum

import (
	"bytes"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
	"github.com/leveretmq/leveret/persistence"
)

// corruptInLog damages the first occurrence of data in each file of the message store.
func corruptInLog(t *testing.T, fs persistence.FS, data []byte) {
	names, _ := fs.ReadDir("log") // the caller notices if nothing is damaged
	for _, name := range names {
		file, err := fs.OpenFile("log/"+name, false)
		if err != nil {
			t.Fatal(err)
		}
		all := make([]byte, 16<<10)
		_, _ = file.ReadAt(all, 0) // the file may be shorter
		if at := bytes.Index(all, data); at >= 0 {
			_, _ = file.WriteAt([]byte("junk"), int64(at))
		}
		_ = file.Close()
	}
}

// One of two voters has a corrupt batch in an unapplied entry, so no leader can replace it.
func TestCorruptUnappliedBatchWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, fs, incarnation := newTestCluster(1), memfs.New(), uint64(0)
		run := func(replicas []Replica, forgotten bool, f func(*replica, *standaloneBroker)) {
			incarnation++
			own := newStandaloneBroker("classic", otherQueueID)
			n := New(Options{NodeID: 1, Incarnation: incarnation, MetadataIndex: tc.metadataIndex,
				IsForgotten: func(node uint64) bool { return forgotten && node == 2 }, Logger: discardLogger})
			n.SetBroker(&testNode{tc: tc, Owner: own})
			n.UpdateQueue(Queue{ID: testQueueID, Stream: &stream.Limits{}, Replicas: replicas})
			if err := own.open(fs, incarnation, n); err != nil {
				t.Fatal(err)
			}
			defer own.Close()
			n.RestoreReplicas(own.Log, false)
			own.finishRestore()
			f(n.replica(testQueueID), own)
		}
		pair, data := []Replica{{Node: 1, ID: 11}, {Node: 2, ID: 12}}, []byte("the messages of the batch")
		run(pair, false, func(r *replica, _ *standaloneBroker) {
			b := (&stream.Batch{Count: 3, Format: stream.FormatEntries, Data: data}).Record(nil)
			countOfThree := []byte{7, 3, 0, 0, 0}
			o := op{kind: opStore, x: 1,
				content: content{attr: countOfThree, route: b.Route, props: b.Props, body: b.Body}}
			r.mu.Lock()
			defer r.mu.Unlock()
			r.writeEntry(&pb.Entry{Index: new(uint64(2)), Term: new(uint64(1)), Data: o.append(batchID{}.append(nil))})
		})
		corruptInLog(t, fs, data)
		for _, record := range []string{"corrupt batch", "stand-in"} {
			continues := func(r *replica, _ *standaloneBroker) {
				if r.stopErr != nil {
					t.Errorf("the last replica has stopped at the %s: %v", record, r.stopErr)
				}
			}
			run(pair, true, continues) // force_boot --alone
			run(pair[:1], false, func(r *replica, _ *standaloneBroker) {
				if r.stopErr == nil {
					t.Errorf("with an outdated definition, the replica could spread the %s", record)
				}
			})
			run(pair, false, func(r *replica, own *standaloneBroker) {
				if !stream.IsCorrupt(r.stopErr) {
					t.Fatalf("with the %s, the replica has the error %v", record, r.stopErr)
				}
				before := r.unappliedByIndex[2].trailerPos
				churn(own)
				synctest.Wait()
				if err := own.Audit(); err != nil || r.unappliedByIndex[2].trailerPos == before {
					t.Errorf("the cleaner has not rewritten the %s: %v", record, err)
				}
			})
		}
	})
}
