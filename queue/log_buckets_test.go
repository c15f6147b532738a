package queue

import (
	"testing"
	"time"
)

func oneMailPer(period time.Duration) map[string]any {
	return map[string]any{"group-by": "header:to", "group-rate": int64(1), "group-rate-period": period.Milliseconds()}
}

// mail publishes a message to each recipient, and returns all that can be delivered.
func (f *fixture) mail(recipients ...string) []string {
	f.sched.advance(0)
	for _, to := range recipients {
		f.send(to, "to", to)
	}
	return f.drain()
}

func TestCrashDoesNotExceedSlowRate(t *testing.T) {
	f, policy := newFixture(t, true, nil), oneMailPer(time.Hour)
	f.setPolicy(policy)
	equal(t, f.mail("ann"), "[ann]")
	f.sched.advance(time.Hour / 2)
	f.send("bob", "to", "bob")
	f.log.sync()
	equal(t, f.drain(), "[bob]")
	f.log.crash()
	f.recoverWith(policy, false)
	equal(t, f.mail("ann", "new"), "[new]")
	f.sched.advance(time.Hour / 2)
	equal(t, f.drain(), "[ann]")
	f.sched.advance(time.Hour / 2)
	equal(t, f.drain(), "[bob*]")
	f.sched.advance(time.Hour)
	equal(t, f.log.liveRefs(), 1) // the summary
}

func TestUnloggedBucketsAreEmptiedOnce(t *testing.T) {
	f, policy := newFixture(t, true, nil), oneMailPer(time.Hour)
	f.setPolicy(policy)
	equal(t, f.mail("ann", "ann"), "[ann]")
	f.q.runPass(func(w *workspace) { // data format 7 has no such records
		for hash := range f.q.work.buckets {
			f.q.replaceBucket(w, hash, bucketState{})
		}
		f.q.state.work.journal.hasTicked = false
	})
	equal(t, f.log.liveRefs(), 1)
	for range 2 {
		f.recoverWith(policy, true)
		equal(t, f.drain(), "[]")
		f.sched.advance(time.Hour / 2)
	}
	equal(t, f.drain(), "[ann]")
}

func TestNewRateRewritesBucketsInSteps(t *testing.T) {
	f := newFixture(t, true, nil)
	f.setPolicy(oneMailPer(time.Hour))
	const groups = maxBucketStep + 10
	for to := range groups {
		f.send("m", "to", to)
	}
	f.mail()
	f.setPolicy(oneMailPer(2 * time.Hour))
	equal(t, f.log.liveRefs(), groups) // without the summary
	f.sched.advance(0)
	equal(t, f.log.liveRefs(), groups+1)
	f.setPolicy(nil)
	f.sched.advance(0)
	equal(t, []any{f.log.liveRefs(), f.q.work == nil}, "[0 true]")
}
