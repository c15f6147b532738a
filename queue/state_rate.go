package queue

import "math"

// bucketConfig describes a rate limit as a token bucket. Times are in nanoseconds.
type bucketConfig struct {
	interval int64 // time to gain one token; 0 means no limit
	size     int64 // the most tokens that the bucket holds
	// slack is how late a token may be taken without delaying the next one. Timers fire up to a
	// millisecond late, which would cost a bucket of one token several percent at 100 deliveries
	// per second.
	slack int64
}

// bucket is the state of a token bucket: the time at which it is full again. This is the
// theoretical arrival time of the generic cell rate algorithm (GCRA). The zero value is full.
type bucket int64

// emptyBucket returns a bucket that has no token at now.
func emptyBucket(c *bucketConfig, now int64) bucket { return bucket(now + c.size*c.interval) }

// nextToken returns the time from which the bucket has a token.
func (b bucket) nextToken(c *bucketConfig) int64 {
	if c.interval == 0 {
		return math.MinInt64
	}
	return int64(b) - (c.size-1)*c.interval
}

// take takes a token, which must be available.
func (b *bucket) take(c *bucketConfig, now int64) {
	if c.interval == 0 {
		return
	}
	if *b == 0 || now-int64(*b) > c.slack {
		*b = bucket(now)
	}
	*b += bucket(c.interval)
}

// tokens returns the number of deliveries that the bucket allows at now.
func (b bucket) tokens(c *bucketConfig, now int64) int64 {
	if c.interval == 0 {
		return math.MaxInt64
	}
	return max(c.size-(max(int64(b)-now, 0)+c.interval-1)/c.interval, 0)
}

// convert returns the bucket after its configuration changes. It lacks as many tokens as before, so
// that a change neither grants a new burst nor makes the next delivery wait for the old rate.
func (b bucket) convert(from, to *bucketConfig, now int64) bucket {
	switch {
	case *from == *to:
		return b
	case from.interval == 0 || to.interval == 0 || int64(b) <= now:
		return 0
	}
	lacking := min(float64(int64(b)-now)/float64(from.interval), float64(to.size))
	return bucket(now + int64(math.Ceil(lacking*float64(to.interval))))
}
