package queue

import (
	"fmt"
	"testing"
	"time"
	"unsafe"

	"github.com/leveretmq/leveret/internal/stream"
)

const wrongBy = 720 * time.Hour

// stepOnlyWallClock keeps the monotonic reading, on which a Store relies. In a time.Time, the wall clock's seconds are
// stored above 30 bits of nanoseconds, and that reading is a separate field.
func (f *fixture) stepOnlyWallClock(d time.Duration) {
	*(*int64)(unsafe.Pointer(&f.sched.now)) += int64(d/time.Second) << 30
}

// TestClockBehindSurvivesARestart deletes the messages that show the step.
func TestClockBehindSurvivesARestart(t *testing.T) {
	for _, correctsFirst := range []bool{false, true} {
		t.Run(fmt.Sprint(correctsFirst), func(t *testing.T) {
			args := []any{"x-queue-type", "stream", segmentArgument, int32(50), "x-max-age", "1h"}
			f := newFilesFixture(t, args[2:]...)
			f.fill(10)
			f.stepOnlyWallClock(-wrongBy)
			f.fill(20)
			f.connect().local().DeleteBefore(10, func(uint64, error) {})
			f.log.sync()
			equal(t, f.flush(), nil)
			if correctsFirst {
				f.stepOnlyWallClock(wrongBy)
			}
			f.restartWith(true, args...)
			if !correctsFirst {
				f.stepOnlyWallClock(wrongBy)
			}
			f.fill(1)
			f.sched.advance(58 * time.Minute)
			equal(t, f.q.stream.store.Status().Start, 10)
			f.sched.advance(3 * time.Minute)
			equal(t, f.q.stream.store.Status().Start, 30)
		})
	}
}

func TestRepairUnderAClockThatWasAhead(t *testing.T) {
	f := newFilesFixture(t)
	lose := func(wantJumps int) {
		t.Helper()
		f.fill(1)
		f.q.opt.Retention.Losses = &fixedLoss{stream.Loss{Offsets: uint64(f.sched.now.UnixMicro())}}
		f.q.Loss().Repair()
		f.q.Loss().Repair()
		equal(t, len(f.q.stream.jumps), wantJumps)
	}
	f.stepOnlyWallClock(wrongBy)
	lose(1)
	f.stepOnlyWallClock(-wrongBy)
	f.q.Loss().Repair()
	lose(2)
}
