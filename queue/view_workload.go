package queue

import (
	"math"
	"slices"
	"time"
)

// workloadWindow is how far Stats.Workload looks ahead.
const workloadWindow = int64(time.Second)

// workloadOf returns Stats.Workload. The state machine keeps no count for it. q.mu must be held.
func workloadOf(q *Queue) int {
	s, waiting := q.state, int64(q.state.ready)
	if s.rotation.paused {
		return s.unacked
	}
	if w := s.work; w != nil && waiting > 0 {
		now := int64(q.opt.Clock.Now().Sub(q.epoch))
		if w.groups != nil {
			waiting = min(waiting, groupWorkload(w.groups, now))
		}
		if waiting = min(waiting, tokensInWindow(w.bucket, &w.Rate, now)); w.MaxInFlight > 0 {
			waiting = min(waiting, int64(max(w.MaxInFlight-s.unacked, 0)))
		}
	}
	if s.config.SingleActive { // a second worker would get nothing
		return max(s.unacked, int(min(waiting, 1)))
	}
	return s.unacked + int(waiting)
}

// tokensInWindow returns the number of deliveries that a bucket allows in the workloadWindow that starts at now.
func tokensInWindow(b bucket, c *bucketConfig, now int64) int64 {
	if c.interval == 0 {
		return math.MaxInt64
	}
	first := max(b, bucket(now)).nextToken(c)
	return (max(now+workloadWindow-first, 0) + c.interval - 1) / c.interval
}

// maxWorkloadSample limits the eligible and the throttled groups that groupWorkload examines.
const maxWorkloadSample = 256

// groupWorkload returns the number of ready messages that the groups release in the workloadWindow. With a group rate,
// it depends on each group's bucket, and is extrapolated from a sample if there are many groups.
func groupWorkload(g *groupSet, now int64) int64 {
	noKey := g.at(unkeyed)
	switch {
	case g.waitsForBacklog():
		return int64(g.allowance(noKey))
	case g.Rate.interval == 0:
		return int64(g.deliverable)
	}
	sample := make([]uint32, 0, maxWorkloadSample)
	eligible := len(g.eligible)
	if noKey.place >= 0 {
		eligible--
	}
	for i := 0; i < len(g.eligible); i += 1 + (len(g.eligible)-1)/maxWorkloadSample {
		if n := g.eligible[i].number; n != unkeyed {
			sample = append(sample, n)
		}
	}
	sum := int64(g.allowance(noKey)) + extrapolateWorkload(g, sample, eligible, now)
	sample = sample[:0]
	for i := 0; i < len(g.wakes) && g.throttled > 0; i += 1 + (len(g.wakes)-1)/maxWorkloadSample {
		if n := uint32(g.wakes[i].Seq); g.at(n).place == placeThrottled {
			sample = append(sample, n)
		}
	}
	if len(sample) == 0 && !g.Rate.isSlow() { // the sample has missed them, but each gets a token in the window
		return sum + int64(g.throttled)
	}
	slices.Sort(sample) // a group can have several entries
	return sum + extrapolateWorkload(g, slices.Compact(sample), g.throttled, now)
}

// extrapolateWorkload returns the workload of a number of keyed groups, given a sample of them. Only their rate may
// keep them from delivering.
func extrapolateWorkload(g *groupSet, sample []uint32, groups int, now int64) (sum int64) {
	for _, n := range sample {
		gr := g.at(n)
		allowed := gr.ready
		if g.Ordered {
			allowed = 1
		} else if g.MaxInFlight > 0 {
			allowed = min(allowed, g.MaxInFlight-gr.inFlight)
		}
		sum += min(int64(allowed), tokensInWindow(gr.bucket, &g.Rate, now))
	}
	return sum * int64(groups) / int64(max(len(sample), 1))
}
