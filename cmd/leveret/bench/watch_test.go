package bench

import (
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// A steppingClock advances by one second whenever it is read, so that a deadline can fall between
// any two reads.
type steppingClock struct {
	clocks.System
	now time.Time
}

func (c *steppingClock) Now() time.Time {
	c.now = c.now.Add(time.Second)
	return c.now
}

// stalledWatcher returns a watcher whose only producer has finished with the given number of
// unconfirmed publishes, and whose consumers never receive the expected message.
func stalledWatcher(grace time.Duration, unconfirmed int) *watcher {
	p := &producer{window: newWindow(10)}
	p.window.sent(unconfirmed, 1)
	f := &flow{o: &options{}, producers: []*producer{p}, expected: func() (uint64, bool) { return 1, true }}
	f.o.Length.Grace = grace
	f.producersDone.Store(1)
	return &watcher{flow: f, group: newConnGroup(), meter: &meter{producers: f.producers},
		clock: &steppingClock{}, stage: stage{"run", true, true}}
}

// TestOnlyMissingConfirmsAreAStall checks that missing deliveries are left to the verifier at
// whichever read of the clock the grace period ends.
func TestOnlyMissingConfirmsAreAStall(t *testing.T) {
	for grace := time.Second; grace <= 6*time.Second; grace += time.Second {
		if err := stalledWatcher(grace, 0).waitForOutstanding(); err != nil {
			t.Errorf("grace %v, all publishes confirmed: %v", grace, err)
		}
		err := stalledWatcher(grace, 3).waitForOutstanding()
		if err == nil || !strings.Contains(err.Error(), "3 publishes are not confirmed") {
			t.Errorf("grace %v, 3 publishes unconfirmed: error = %v", grace, err)
		}
	}
}

func TestProgressResetsStallDetector(t *testing.T) {
	p := &producer{}
	s := stallDetector{meter: &meter{producers: []*producer{p}}, clock: &steppingClock{}}
	for _, want := range []time.Duration{0, time.Second, 2 * time.Second} {
		if idle := s.idle(); idle != want {
			t.Errorf("idle = %v, want %v", idle, want)
		}
	}
	p.published.Add(1)
	if idle := s.idle(); idle != 0 {
		t.Errorf("idle = %v after progress, want 0", idle)
	}
}
