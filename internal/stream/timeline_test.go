package stream_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

const month = 720 * time.Hour

// timedStore has two messages in each segment.
type timedStore struct {
	*stream.Store
	t  *testing.T
	fs *memfs.FS
}

func (s *timedStore) restart() {
	if s.Store != nil {
		if err := s.Flush(); err != nil {
			s.t.Fatal(err)
		}
	}
	s.Store = newNode(s.t, s.fs, 1<<20).open(1)
	s.SetLimits(stream.Limits{SegmentBytes: 200})
	s.SetClock(testkit.SystemClock{})
}

// add appends n messages, an hour apart, from a leader whose clock is ahead.
func (s *timedStore) add(n int, ahead time.Duration) (last *stream.Record) {
	for range n {
		last = batchAt(s.Status().End, 1, 100)
		last.Time = time.Now().Add(ahead).UnixMilli()
		if err := s.Append(last); err != nil {
			s.t.Fatal(err)
		}
		s.Commit(last.Offset + 1)
		time.Sleep(time.Hour)
	}
	return last
}

// expect checks the first offset that a consumer gets if it starts age ago, and that an age limit retains.
func (s *timedStore) expect(age time.Duration, found, retained uint64) {
	s.t.Helper()
	if got, err := s.OffsetAtTime(s.t.Context(), time.Now().Add(-age).UnixMilli()); got != found || err != nil {
		s.t.Errorf("%v ago: the search finds offset %d (error %v), want %d", age, got, err, found)
	}
	if got, _ := s.Expired(stream.Retention{MaxAge: age}.At(time.Now())); got != retained {
		s.t.Errorf("%v ago: retention starts at %d, want %d", age, got, retained)
	}
}

func TestTimesAfterAClockThatWasAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &timedStore{t: t, fs: memfs.New()}
		s.restart()
		s.add(2, 0)
		wrong := s.add(3, month)
		s.add(5, 0)
		for range 2 {
			s.expect(30*time.Minute, 10, 9)
			s.expect(150*time.Minute, 8, 7)
			s.expect(450*time.Minute, 2, 2) // offset 4 is 6 hours old
			s.expect(11*time.Hour, 0, 0)
			if offset, _ := s.OffsetAtTime(t.Context(), time.Now().Add(-270*time.Minute).UnixMilli()); offset != 6 {
				t.Errorf("the search in the first segment after the correction finds offset %d, want 6", offset)
			}
			if err := s.Append(wrong); err != nil {
				t.Errorf("a replayed record is refused: %v", err)
			}
			s.restart()
		}
	})
}

// TestOnlyFutureTimes has the files of an earlier release, which gave every message the time of the wrong clock.
func TestOnlyFutureTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &timedStore{t: t, fs: memfs.New()}
		s.restart()
		s.add(5, month)
		s.restart()
		time.Sleep(time.Hour)
		s.expect(61*time.Minute, 0, 0)
		s.expect(59*time.Minute, 5, 4)
	})
}
