package bench

import (
	"context"
	"time"
)

// clock lets tests of the limiter and the watcher run without waiting.
type clock interface {
	Now() time.Time
	// Sleep returns early with the context's error.
	Sleep(ctx context.Context, d time.Duration) error
}

type wallClock struct{}

func (wallClock) Now() time.Time { return time.Now() }

func (wallClock) Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}

// A limiter holds a producer to an average rate, measured from its first message. A producer that
// was delayed may catch up by at most maxCatchUp, so that a broker does not receive a huge burst
// after a stall.
type limiter struct {
	clock   clock
	rate    float64 // messages per second; 0 means no limit
	start   time.Time
	granted float64 // messages since start
}

const maxCatchUp = 250 * time.Millisecond

func newLimiter(rate float64, c clock) *limiter { return &limiter{clock: c, rate: rate} }

// take waits until at least one message may be published, and returns how many may be published
// now, up to want.
func (l *limiter) take(ctx context.Context, want int) (int, error) {
	if l.rate <= 0 {
		return want, nil
	}
	if l.start.IsZero() {
		l.start = l.clock.Now()
	}
	for {
		due := l.clock.Now().Sub(l.start).Seconds()*l.rate + 1
		if burst := maxCatchUp.Seconds()*l.rate + 1; due-l.granted > burst {
			l.granted = due - burst
		}
		if n := min(int(due-l.granted), want); n > 0 {
			l.granted += float64(n)
			return n, nil
		}
		wait := time.Duration((l.granted + 1 - due) / l.rate * 1e9)
		if err := l.clock.Sleep(ctx, max(wait, time.Microsecond)); err != nil {
			return 0, err
		}
	}
}
