package queue

import (
	"testing"

	"github.com/leveretmq/leveret/stream"
)

// testArchive implements stream.Archiver and the methods of stream.Archive that a queue calls.
type testArchive struct {
	stream.Archive
	leader stream.ArchiveLeader
	start  uint64 // the first retained offset at the last Wake
}

func (a *testArchive) Open(_ uint64, _ stream.Name, leader stream.ArchiveLeader, _ []stream.Value,
	_ stream.ArchivePolicy) stream.Archive {
	a.leader = leader
	return a
}

func (a *testArchive) Wake() { a.start = a.leader.Store().Status().Start }

func (f *fixture) archive() *testArchive {
	a := &testArchive{}
	f.q.opt.Archiver = a
	f.q.Configure(Settings{Archive: &ArchiveSettings{Store: "cold"}})
	return a
}

// The first retained offset changes only with the local start, so an earlier call would find nothing to
// delete.
func TestArchiveWakesAfterTheTrim(t *testing.T) {
	f := newFilesFixture(t)
	f.fill(10)
	a := f.archive()
	f.connect().deleteBefore(7)
	equal(t, a.start, 7)
}

func TestRecoveredFirstOffsetIsLogged(t *testing.T) {
	f := newFilesFixture(t)
	f.fill(10)
	a, s := f.archive(), f.q.stream
	// A salvage of an only replica has kept the local start and the descriptors, but not the first offset.
	f.q.opt.Replicated, s.wasArchived = true, true
	s.table.set(stateKey{kind: stateStart}, 5)
	s.store.Trim(5)
	s.store.SetFirst(2) // as the archive derives it from the descriptors
	a.leader.Retain(0, 6, func(error) {})
	status := s.store.Status()
	equal(t, []uint64{status.Start, status.LocalStart}, "[2 6]")
}
