package testcluster

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestClockOffsetStepsOnlyTheWallTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := offsetClock{new(atomic.Int64)}
		for _, offset := range []time.Duration{720 * time.Hour, -time.Hour, 0} {
			before := clock.Now()
			clock.offset.Store(int64(offset))
			time.Sleep(1500 * time.Millisecond)
			if got, want := clock.Now(), time.Now().Add(offset); got.UnixNano() != want.UnixNano() {
				t.Errorf("the wall time is %v, want %v", got, want)
			}
			if got := clock.Now().Sub(before); got != 1500*time.Millisecond {
				t.Errorf("%v have passed on the monotonic clock, want 1.5s", got)
			}
		}
	})
}
