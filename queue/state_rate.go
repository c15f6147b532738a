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

// isSlow reports whether a token takes more than a second. Recovery empties the buckets whose state it does not know,
// so the slow ones are logged; see log_buckets.go.
func (c *bucketConfig) isSlow() bool { return c.interval > 1e9 }

// slowRates identifies the settings under which buckets are logged. The fields of rates that are not slow are 0.
type slowRates struct {
	interval, groupInterval int64
	groupFingerprint        uint32
}

// bucketState is what one record says. With a hash, it describes the bucket of that group. Otherwise it is the summary,
// which has the queue's own bucket and the remaining fields.
type bucketState struct {
	hash              uint64
	bucket, newBucket bucket
	slowRates
}

// bucketJournal passes the slow buckets between the state machine and the log.
type bucketJournal struct {
	changed    []uint64 // hashes of the groups whose records may be out of date; the caller of Apply removes them
	allChanged bool     // any record may be missing or out of date
	hasTicked  bool     // before the first tick, the log may still be about to be replayed
	wantsTick  bool     // the caller has records left to write

	// The input of recoverBuckets.
	restored []bucketState
	crashed  bool // the log may lack the last deliveries
}

// noteBucket records that the bucket of a group has changed, or is gone.
func (g *groupSet) noteBucket(gr *group) {
	if j := &g.s.work.journal; g.Rate.isSlow() {
		j.changed = append(j.changed, gr.hash)
	}
}

// bucketSummary returns the summary. It is zero if no rate is slow.
func (w *workState) bucketSummary() (b bucketState) {
	if w.Rate.isSlow() {
		b.bucket, b.interval = w.bucket, w.Rate.interval
	}
	if g := w.groups; g != nil && g.Rate.isSlow() {
		b.newBucket, b.groupInterval, b.groupFingerprint = g.newBucket, g.Rate.interval, g.Fingerprint
	}
	return b
}

// groupBucket returns the state of a group's bucket. It is zero if the summary says enough about the group.
func (s *state) groupBucket(hash uint64) bucketState {
	if g := s.work.groups; g != nil && g.Rate.isSlow() {
		if n := g.find(hash); n != 0 && g.at(n).bucket > max(bucket(s.now), g.newBucket) {
			return bucketState{hash: hash, bucket: g.at(n).bucket}
		}
	}
	return bucketState{}
}

// recoverBuckets sets the buckets of a recovered queue, so that no rate is exceeded. A bucket starts empty if the log
// does not describe it, or if it may have allowed a delivery that a crash has cut from the log.
func (s *state) recoverBuckets() {
	w, j := s.work, &s.work.journal
	logged := map[uint64]bucketState{}
	for _, b := range j.restored {
		logged[b.hash] = b
	}
	if j.restored, j.allChanged = nil, true; s.config.Replicated && s.index.tail == 1 { // the queue is new
		return
	}
	summary := logged[0]
	w.bucket = emptyBucket(&w.Rate, s.now)
	if w.Rate.isSlow() && summary.interval == w.Rate.interval &&
		(!j.crashed || summary.bucket.nextToken(&w.Rate) > s.now) {
		w.bucket = min(w.bucket, summary.bucket) // the clock may have been set back
	}
	if g := w.groups; g != nil && g.Rate.interval > 0 {
		g.recoverBuckets(logged, j.crashed)
	}
}

func (g *groupSet) recoverBuckets(logged map[uint64]bucketState, crashed bool) {
	empty := emptyBucket(&g.Rate, g.s.now)
	if summary := logged[0]; summary.groupInterval == g.Rate.interval && summary.groupFingerprint == g.Fingerprint {
		g.newBucket = min(empty, summary.newBucket)
	} else {
		g.newBucket, logged = empty, nil
	}
	for hash := range logged { // map order affects only the numbers of the groups
		if hash != 0 && g.find(hash) == 0 {
			g.insert(hash)
		}
	}
	for n := uint32(unkeyed); n < g.unused; n++ {
		if gr := g.at(n); gr.hash != 0 {
			gr.bucket = min(empty, max(g.newBucket, logged[gr.hash].bucket))
			if crashed && gr.members > gr.scheduled && gr.bucket.nextToken(&g.Rate) <= g.s.now {
				gr.bucket = empty
			}
			g.refresh(n)
		}
	}
}
