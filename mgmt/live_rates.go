package mgmt

import (
	"math"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// queueRates are a queue's rates in messages per second over the last few scans.
type queueRates struct{ in, out, ack, growth float64 }

// counterSample holds a queue's counters at a time in Unix milliseconds.
type counterSample struct {
	at                          int64
	published, delivered, acked uint64
	ready                       int
}

// rateWindow holds a queue's samples from the last scans, oldest first.
type rateWindow struct {
	n       int
	samples [6]counterSample
}

// rateWindowMillis is the period over which queueRates are computed.
const rateWindowMillis = 5000

// add appends a sample and drops those that are no longer needed to cover the window.
func (w *rateWindow) add(t counterSample) {
	for w.n == len(w.samples) || w.n > 1 && t.at-w.samples[1].at >= rateWindowMillis {
		copy(w.samples[:], w.samples[1:])
		w.n--
	}
	w.samples[w.n] = t
	w.n++
}

// rates compares the newest sample with the oldest. To suppress noise, it reports no growth if the
// queue was empty in any sample, or if the growth is less than 5% of the publish rate.
func (w *rateWindow) rates() (p queueRates) {
	first, last := w.samples[0], w.samples[w.n-1]
	seconds := float64(last.at-first.at) / 1000
	if seconds < 0.5 {
		return p
	}
	rate := func(n int64) float64 { return round1(float64(n) / seconds) }
	p = queueRates{rate(int64(last.published - first.published)), rate(int64(last.delivered - first.delivered)),
		rate(int64(last.acked - first.acked)), rate(int64(last.ready - first.ready))}
	for _, t := range w.samples[:w.n] {
		if p.growth > 0 && (t.ready == 0 || p.growth < p.in/20) {
			p.growth = 0
		}
	}
	return p
}

func (r *queueRates) add(o *queueRates) { r.in, r.out, r.ack = r.in+o.in, r.out+o.out, r.ack+o.ack }

// round1 rounds to one decimal place.
func round1(f float64) float64 { return math.Round(f*10) / 10 }

// queueRates returns the rates and message ages of a queue in the path's virtual host, as far as
// they are known.
func (c *request) queueRates(q *broker.QueueView) (f diagnose.QueueRates) {
	now := c.broker().Now()
	if t, ok := c.srv.samples.counterSampleBefore(q.ID, now); ok {
		r := rateWindow{}
		r.add(t)
		r.add(counterSampleOf(q, now))
		p := r.rates()
		f.In, f.Out, f.Growth = p.in, p.out, p.growth
	}
	f.Oldest, _ = c.srv.samples.ages.oldestTimes(q.ID, q.Oldest, 0, now)
	return f
}

func counterSampleOf(q *broker.QueueView, now time.Time) counterSample {
	return counterSample{now.UnixMilli(), q.Published, q.Delivered, q.Acknowledged, q.Ready}
}

// counterSampleBefore returns a queue's counters from a sample that was taken at least
// minRateMillis ago if possible, with its time converted to the clock of now. ok is false if there
// is no sample.
func (s *sampler) counterSampleBefore(queue uint64, now time.Time) (t counterSample, ok bool) {
	at := time.Now().UnixMilli()
	s.mu.Lock()
	defer s.mu.Unlock()
	ts := s.series[seriesKey{seriesQueue, queue, ""}]
	if ts == nil || s.noRates {
		return t, false
	}
	since := max(s.tickBefore(at-minRateMillis), ts.points[0].at)
	v := ts.points.at(since)
	return counterSample{now.UnixMilli() - at + since, v[statPublish],
		v.sum([]int{statDeliver, statDeliverNoAck, statGet, statGetNoAck}), v[statAck], int(v[statReady])}, true
}
