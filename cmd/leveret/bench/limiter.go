package bench

import (
	"context"
	"math"
	"time"

	"golang.org/x/time/rate"
)

// A limiter holds a producer to an average rate, measured from its first message. A producer that
// was delayed may catch up by at most maxCatchUp, so that a broker does not receive a huge burst
// after a stall.
type limiter struct {
	rate   float64       // messages per second; 0 means no limit
	bucket *rate.Limiter // nil before the first message
}

const maxCatchUp = 250 * time.Millisecond

// take waits until at least one message may be published, and returns how many may be published
// now, up to want.
func (l *limiter) take(ctx context.Context, want int) (int, error) {
	if l.rate <= 0 || math.IsInf(l.rate, 1) {
		return want, nil
	}
	if l.bucket == nil {
		catchUp := int(min(maxCatchUp.Seconds()*l.rate, math.MaxInt32-1))
		l.bucket = rate.NewLimiter(rate.Limit(l.rate), 1+catchUp)
		l.bucket.AllowN(time.Now(), catchUp) // a new bucket is full, but only one message is due
	}
	if err := l.bucket.Wait(ctx); err != nil {
		return 0, err
	}
	now := time.Now()
	more := max(0, min(int(l.bucket.TokensAt(now)), want-1))
	l.bucket.AllowN(now, more)
	return 1 + more, nil
}
