package metalog

import (
	"log/slog"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

type discardStorage struct{ Storage }

func (discardStorage) Records() ([][]byte, error)             { return nil, nil }
func (discardStorage) Append(_ []byte, synced func(error))    { synced(nil) }
func (discardStorage) Compact(_ [][]byte, synced func(error)) { synced(nil) }

func TestLargeSnapshotWaitsForAsMuchLog(t *testing.T) {
	const entryBytes = largeSnapshotBytes / 4
	for snapshotBytes, want := range map[int]int{largeSnapshotBytes: 16, 2 * largeSnapshotBytes: 2} {
		r, snapshot := &replica{storage: discardStorage{}}, make([]byte, snapshotBytes)
		for _, err := range []error{r.load(), r.bootstrap(1, 1, snapshot), r.start(1, slog.New(slog.DiscardHandler))} {
			if err != nil {
				t.Fatal(err)
			}
		}
		snapshots := 0
		for range 16 {
			r.applied++
			entry := &pb.Entry{Index: new(r.applied), Term: new(uint64(1)), Data: make([]byte, entryBytes)}
			r.persist(&pb.Message{Entries: []*pb.Entry{entry}}, r.fail)
			r.compact(1, func() []byte { snapshots++; return snapshot }, r.fail)
		}
		if r.err != nil || snapshots != want {
			t.Errorf("snapshots of %d bytes: got %d and the error %v, want %d", snapshotBytes, snapshots, r.err, want)
		}
	}
}
