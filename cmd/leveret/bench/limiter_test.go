package bench

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func mustTake(t *testing.T, l *limiter, want int) int {
	t.Helper()
	n, err := l.take(t.Context(), want)
	if err != nil || n < 1 || n > want {
		t.Fatalf("take(%d) = %d, %v", want, n, err)
	}
	return n
}

func TestUnlimitedGrantsAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		if n := mustTake(t, &limiter{}, 500); n != 500 || time.Since(start) != 0 {
			t.Errorf("take = %d after %v; want 500 without sleeping", n, time.Since(start))
		}
		for l, i := (&limiter{rate: math.Inf(1)}), 0; i < 3; i++ {
			if mustTake(t, l, 500); time.Since(start) != 0 {
				t.Errorf("an infinite rate has slept for %v", time.Since(start))
			}
		}
	})
}

func TestLimiterKeepsTheRate(t *testing.T) {
	for _, c := range []struct {
		name string
		rate float64
		want int
		time time.Duration
	}{
		{"slow", 10, 100, 10 * time.Second},
		{"one per millisecond", 1000, 1, 10 * time.Second},
		{"faster than a sleep", 5e6, 1000, time.Second / 10},
		{"less than one per second", 0.5, 10, 10 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, start, total := &limiter{rate: c.rate}, time.Now(), 0
				for ; time.Since(start) < c.time; time.Sleep(time.Microsecond) {
					total += mustTake(t, l, c.want)
				}
				seconds := time.Since(start).Seconds()
				// The first message is granted immediately, and the last grant may be one batch ahead.
				if most := c.rate*seconds + 2 + float64(c.want); float64(total) > most ||
					float64(total) < c.rate*(seconds-2e-6)-1 {
					t.Errorf("%d messages in %.1f s at %g per second", total, seconds, c.rate)
				}
			})
		})
	}
}

func TestLimiterGrantsWhatIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &limiter{rate: 1000}
		if n := mustTake(t, l, 100); n != 1 {
			t.Errorf("the first grant is %d, want 1", n)
		}
		time.Sleep(50 * time.Millisecond)
		if n := mustTake(t, l, 100); n != 50 {
			t.Errorf("after 50 ms %d are due, want 50", n)
		}
		time.Sleep(time.Hour)
		total := 0
		for start := time.Now(); time.Since(start) == 0; {
			total += mustTake(t, l, 1000)
		}
		if most := int(maxCatchUp.Seconds()*1000) + 2; total > most {
			t.Errorf("after an hour %d messages are caught up, want at most %d", total, most)
		}
	})
}

func TestLimiterSleepsOnlyAsLongAsNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, start := &limiter{rate: 100}, time.Now()
		for i := range time.Duration(3) {
			if mustTake(t, l, 1); time.Since(start).Round(time.Millisecond) != i*10*time.Millisecond {
				t.Errorf("message %d was granted after %v, want one every 10 ms", i, time.Since(start))
			}
		}
	})
}

func TestLimiterEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &limiter{rate: 1}
		mustTake(t, l, 1)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second/2, cancel)
		if n, err := l.take(ctx, 1); n != 0 || !errors.Is(err, context.Canceled) {
			t.Errorf("take = %d, %v; want the context's error", n, err)
		}
	})
}
