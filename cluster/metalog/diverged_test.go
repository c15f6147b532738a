package metalog

import (
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// A new leader can send a snapshot before it has applied its own fork, so the terms must suffice.
func TestSnapshotWithoutForks(t *testing.T) {
	snapshot := func(e entryID) *pb.Snapshot {
		return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: &e.index, Term: &e.term}}
	}
	own := entryID{50, forcedTerms}
	r := replica{log: raft.NewMemoryStorage(), hardState: &pb.Message{Commit: &own.index}}
	if err := r.log.ApplySnapshot(snapshot(own)); err != nil {
		t.Fatal(err)
	}
	for last, want := range map[entryID]bool{
		own: false, {40, 5}: false, {60, forcedTerms + 1}: false, {60, 5}: true, {40, forcedTerms + 1}: true,
	} {
		if got := r.contradicts(&pb.Message{Type: pb.MsgSnap.Enum(), Snapshot: snapshot(last)}); got != want {
			t.Errorf("contradicts(snapshot at %v) = %v, want %v", last, got, want)
		}
	}
}
