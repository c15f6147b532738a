package queue

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/stream"
)

// testArchive implements stream.Archiver and the methods of stream.Archive that a queue calls.
type testArchive struct {
	stream.Archive
	leader stream.ArchiveLeader
	start  uint64 // the first retained offset at the last Wake
	full   bool
}

func (a *testArchive) Open(_ uint64, _ stream.Name, leader stream.ArchiveLeader, _ []stream.Value,
	_ stream.ArchivePolicy) stream.Archive {
	a.leader = leader
	return a
}

func (a *testArchive) Needs() (uint64, bool) { return 0, true }

func (a *testArchive) Full() bool { return a.full }
func (a *testArchive) Wake()      { a.start = a.leader.Store().Status().Start }

func (f *fixture) archive() *testArchive {
	a := &testArchive{}
	f.q.opt.Retention.Archiver = a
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

func TestFullStreamRefusesSessions(t *testing.T) {
	f := newFilesFixture(t)
	kafka, s := f.connect(), f.connect()
	kafka.produce(1, 0, 0, 1)
	a := f.archive()
	a.full = true
	equal(t, kafka.produce(1, 0, 0, 1), "0*")
	equal(t, kafka.produce(1, 0, 1, 1), stream.ErrFull.Error())
	equal(t, kafka.produce(1, 0, 2, 1), stream.ErrFull.Error())
	s.append("p", 1)
	a.full = false
	s.append("p", 2) // must not overtake the refused batch
	equal(t, kafka.produce(1, 0, 1, 1), "1")
	f.checkCounts(2, 0)
}

func TestArchivePolicyExceedsArguments(t *testing.T) {
	args := readArguments(table("x-queue-type", "stream", "x-max-age", "1h", "x-max-length-bytes", 5))
	for want, policy := range map[string]map[string]any{
		"1h0m0s 5, local 0s 0, { false}":     {"export": "x", "max-age": "9h", "max-length-bytes": int64(9)},
		"1s 1, local 0s 0, { false}":         {"archive": "x", "max-age": "1s", "max-length-bytes": int64(1)},
		"9h0m0s 9, local 1h0m0s 5, { false}": {"archive": "x", "max-age": "9h", "max-length-bytes": int64(9)},

		"9h0m0s 5, local 1s 0, {max-length-bytes true}":  {"archive": "x", "max-age": "9h", "local-max-age": "1s"},
		"1h0m0s 9, local 0s 5, {max-age true}":           {"archive": "x", "max-length-bytes": int64(9)},
		"1h0m0s 5, local 0s 0, {max-length-bytes false}": {"archive": "x"},
	} {
		s := args.WithPolicy(policy)
		a := s.archive()
		equal(t, fmt.Sprintf("%v %d, local %v %d, %v", s.MaxAge, *s.MaxLengthBytes, a.LocalMaxAge,
			*cmp.Or(a.LocalBytes, new(int64)), a.argument), want)
	}
}

func TestNewProducerDoesNotOvertakeItsRefusedBatch(t *testing.T) {
	f := newFilesFixture(t)
	kafka := f.connect()
	kafka.produce(-1, 0, 0, 1) // an empty stream has no archive
	a := f.archive()
	for range 2 {
		a.full = true
		kafka.produce(1, 0, 0, 1)
		a.full = false
		kafka.produce(1, 0, 1, 1)
	}
	equal(t, kafka.produce(1, 0, 0, 1), "1")
	equal(t, kafka.produce(1, 0, 1, 1), "2")
}
