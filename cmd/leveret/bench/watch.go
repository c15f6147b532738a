package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// A watcher decides when a stage is over, and takes the samples at the start and the end of the
// measured period.
type watcher struct {
	flow        *flow
	group       *connGroup
	meter       *meter
	clock       clocks.Clock // measures stalls
	stage       stage
	from        *sample // the start of the measured period
	interrupted bool    // if set, simulated work is not waited for
}

// pollInterval is how often the watcher checks whether the stage is complete.
const pollInterval = time.Millisecond

// watch waits until --time has passed, all messages are received, or ctx is
// done. It returns the sample at that moment.
func (w *watcher) watch(ctx context.Context) (*sample, error) {
	length := &w.flow.o.Length
	second := time.NewTicker(time.Second)
	defer second.Stop()
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()
	end, warm := timer(length.Time), timer(length.Warmup)
	began, shown := w.from.at, w.from
	for detector := (stallDetector{meter: w.meter, clock: w.clock}); ; {
		select {
		case <-w.group.ctx.Done():
			return nil, context.Cause(w.group.ctx)
		case <-ctx.Done():
			w.interrupted = true
			return w.meter.sample()
		case <-end:
			return w.meter.sample()
		case <-warm:
			s, err := w.meter.sample()
			if err != nil {
				return nil, err
			}
			w.from = s
		case <-poll.C:
			if w.finished() {
				return w.meter.sample()
			}
		case <-second.C:
			if w.mayStall() && detector.idle() >= w.grace() {
				if w.allSent() {
					return w.meter.sample() // the verifier will report the missing deliveries
				}
				return nil, w.stallError()
			}
			s, err := w.show(began, shown)
			if err != nil {
				return nil, err
			}
			shown = s
		}
	}
}

// timer returns a channel that fires after d, or never if d is 0.
func timer(d time.Duration) <-chan time.Time {
	if d == 0 {
		return nil
	}
	return time.After(d)
}

// show prints the progress since the sample shown, and returns a new sample.
func (w *watcher) show(began time.Time, shown *sample) (*sample, error) {
	if w.flow.out == nil {
		return shown, nil
	}
	s, err := w.meter.sample()
	if err != nil {
		return nil, err
	}
	printProgress(w.flow.out, began, shown, s)
	return s, nil
}

// mayStall reports whether a lack of progress can only be the broker's fault.
func (w *watcher) mayStall() bool {
	l := &w.flow.o.Load
	return w.flow.o.Length.Time == 0 && w.stage.produce && l.Rate == 0 && l.ConsumerLatency == 0 ||
		w.stage.name == "drain"
}

// allSent reports whether all messages have been published and confirmed.
func (w *watcher) allSent() bool {
	return int(w.flow.producersDone.Load()) == len(w.flow.producers) && w.meter.outstanding() == 0
}

// finished reports whether all messages have been published, confirmed and received.
func (w *watcher) finished() bool {
	if !w.allSent() {
		return false
	}
	if !w.stage.consume {
		return w.stage.produce
	}
	want, known := w.flow.expected()
	return known && w.meter.expectedDeliveries() >= want
}

// waitForOutstanding waits for the remaining confirms and deliveries after the producers have
// stopped. Missing confirms are an error. Missing deliveries are left for the verifier to report.
func (w *watcher) waitForOutstanding() error {
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()
	for detector := (stallDetector{meter: w.meter, clock: w.clock}); !w.finished(); {
		select {
		case <-w.group.ctx.Done():
			return context.Cause(w.group.ctx)
		case <-poll.C:
		}
		// Both cases must use one reading: the two timeouts are usually equal.
		switch idle := detector.idle(); {
		case w.allSent() && idle >= w.deliveryTimeout():
			return nil
		case idle >= w.grace():
			return w.stallError()
		}
	}
	return nil
}

// grace returns how long to wait without progress: --grace plus a consumer's simulated work.
func (w *watcher) grace() time.Duration {
	if w.interrupted {
		return w.flow.o.Length.Grace
	}
	return w.flow.o.Length.Grace + w.flow.o.Load.ConsumerLatency
}

// deliveryTimeout returns how long to wait for another delivery.
func (w *watcher) deliveryTimeout() time.Duration {
	if _, known := w.flow.expected(); !known {
		return min(w.flow.o.Length.Grace, time.Second)
	}
	return w.grace()
}

func (w *watcher) stallError() error {
	return fmt.Errorf("no progress for %v: %d publishes are not confirmed, %d messages were received",
		w.grace(), w.meter.outstanding(), w.meter.delivered())
}

// A stallDetector measures how long the counters have been unchanged.
type stallDetector struct {
	meter *meter
	clock clocks.Clock
	count uint64    // the last progressCount
	since time.Time // when it last changed
}

// idle returns how long the counters have been unchanged.
func (s *stallDetector) idle() time.Duration {
	now := s.clock.Now()
	if n := s.meter.progressCount(); n != s.count || s.since.IsZero() {
		s.count, s.since = n, now
	}
	return now.Sub(s.since)
}
