package queue

import "time"

// This file connects the histograms of state_times.go to the settings and the times of publication.

// TimeHistogramsKey is the policy key that turns on the histograms of a queue without a history stream.
const TimeHistogramsKey = "time-histograms"

// MeasuresTimes reports whether the histograms of the queue are on.
func (s *Stats) MeasuresTimes() bool { return s.Work != nil && s.Work.Settings.measuresTimes() }

func (s *WorkSettings) measuresTimes() bool { return s.TimeHistograms || s.HistoryStream != "" }

// finishPass takes the waiting times that need the times of publication, which the state machine does not have. All
// commands of a pass have the same time.
func (t *stopwatch) finishPass(s *state, published *publishTimes) {
	now := (s.now + s.work.wallOffset) / int64(time.Millisecond)
	for _, seq := range t.delivered {
		if ms := published.at(seq); ms != 0 {
			t.totals.Wait.observe(time.Duration(now-ms) * time.Millisecond)
		}
	}
	t.delivered = t.delivered[:0]
	if s.now-t.trimmedAt >= int64(time.Second) { // trimming in each pass would cost an allocation per message
		oldest, _ := s.index.nextLive(1)
		published.trim(oldest)
		t.trimmedAt = s.now
	}
}
