package queue

import (
	"slices"
	"time"
)

// With x-time-histograms or x-history-stream, a queue measures how long messages wait for their first delivery, and
// how long consumers take to settle each delivery. A time whose start is unknown is omitted, never guessed.

// TimeBounds has the inclusive upper bounds of the buckets of a TimeHistogram, in seconds. It is read-only.
var TimeBounds = [...]float64{0.025, 0.1, 0.25, 1, 2.5, 10, 30, 60, 300, 1800, 7200}

// TimeHistogram counts durations.
type TimeHistogram struct {
	Counts [len(TimeBounds) + 1]uint64 // not cumulative; the last bucket has no bound
	Sum    float64                     // in seconds, because a few large backlogs would overflow a Duration
}

// observe counts d. It is negative if the clock was set back, or is behind that of the previous leader.
func (h *TimeHistogram) observe(d time.Duration) {
	seconds := max(d, 0).Seconds()
	i, _ := slices.BinarySearch(TimeBounds[:], seconds)
	h.Counts[i]++
	h.Sum += seconds
}

func (h TimeHistogram) plus(o TimeHistogram) TimeHistogram {
	for i, n := range o.Counts {
		h.Counts[i] += n
	}
	h.Sum += o.Sum
	return h
}

// TimeHistograms holds the waiting and processing times of a queue.
type TimeHistograms struct{ Wait, Processing TimeHistogram }

// Times returns the histograms. Like all counters, they keep their values while their setting is off.
func (c *RemovalCounters) Times() TimeHistograms {
	if c.times == nil {
		return TimeHistograms{}
	}
	return *c.times
}

// addTimes replaces c.times instead of changing it, because copies of c share it.
func (c *RemovalCounters) addTimes(o *TimeHistograms) {
	if o != nil {
		t := c.Times()
		c.times = &TimeHistograms{t.Wait.plus(o.Wait), t.Processing.plus(o.Processing)}
	}
}

// stopwatch takes the times of a queue while its histograms are on.
type stopwatch struct {
	totals *TimeHistograms // belongs to state.removals, which outlives the stopwatch
	// starts has the time of a message's latest delivery. Before the first, it has the time at which a scheduled
	// message fell due. Other messages wait from their publishTimes, and so need no memory here.
	starts timeColumn
	// firstSeq is the first message since the stopwatch started. An earlier one may have fallen due unnoticed.
	firstSeq  uint64
	delivered []uint64 // first deliveries of this pass, for finishPass
	trimmedAt int64
}

// configureStopwatch applies workConfig.Times.
func (s *state) configureStopwatch() {
	switch w := s.work; {
	case !w.Times:
		w.stopwatch = nil
	case w.stopwatch == nil:
		c := s.needRemovals()
		if c.times == nil {
			c.times = new(TimeHistograms)
		}
		w.stopwatch = &stopwatch{totals: c.times, firstSeq: s.index.tail}
	}
}

// observe takes the times that c starts or ends. It must run before c is applied.
func (t *stopwatch) observe(s *state, c *command) {
	switch c.Kind {
	case doSent:
		cs := s.consumers[c.Slot]
		for id := cs.sent + 1; id <= min(cs.sent+c.To, cs.last); id++ {
			seq := cs.seq(id)
			if t.endWait(s, seq); cs.noAck || c.NoAck || c.AutoSettled {
				t.starts.remove(seq)
			} else {
				t.starts.set(seq, s.now)
			}
		}
	case Settle, Discard, Nack, Reject:
		cs := s.consumers[c.Slot]
		for id := cs.firstSent(c.From, c.To); id != 0; id = cs.firstSent(id+1, c.To) {
			if start, ok := t.starts.get(cs.seq(id)); ok {
				t.totals.Processing.observe(time.Duration(s.now - start))
			}
		}
	}
}

// endWait takes the waiting time of a message that is being sent, unless it may have been sent before.
func (t *stopwatch) endWait(s *state, seq uint64) {
	if s.index.entry(seq).meta&metaDelivered != 0 || seq < s.redeliveredBelow {
		return
	}
	if due, ok := t.starts.get(seq); ok {
		t.totals.Wait.observe(time.Duration(s.now - due))
	} else if seq >= t.firstSeq {
		t.delivered = append(t.delivered, seq)
	}
}

// noteDue starts the wait of a message that leaves the schedule, where it had the given time.
func (w *workState) noteDue(seq uint64, e *entry, wallTime int64) {
	if w.stopwatch != nil && e.meta&metaDelivered == 0 && wallTime&expiresFirst == 0 {
		w.stopwatch.starts.set(seq, wallTime-w.wallOffset)
	}
}

// pastDue returns the time of noteDue in Unix milliseconds, or 0 if the message has none or has been delivered.
func (w *workState) pastDue(seq uint64, e *entry) int64 {
	if w.stopwatch != nil && e.meta&metaDelivered == 0 {
		if at, ok := w.stopwatch.starts.get(seq); ok {
			return (at + w.wallOffset) / int64(time.Millisecond)
		}
	}
	return 0
}

// timeColumn maps sequence numbers to state machine times. The sign bit is stored inverted, so that high is never 0.
type timeColumn struct{ low, high column }

func (c *timeColumn) set(seq uint64, at int64) {
	if c.high.set(seq, uint32(at>>32)^1<<31); uint32(at) == 0 {
		c.low.remove(seq)
	} else {
		c.low.set(seq, uint32(at))
	}
}

func (c *timeColumn) get(seq uint64) (at int64, ok bool) {
	high := c.high.get(seq)
	return int64(high^1<<31)<<32 | int64(c.low.get(seq)), high != 0
}

func (c *timeColumn) remove(seq uint64) {
	c.low.remove(seq)
	c.high.remove(seq)
}
