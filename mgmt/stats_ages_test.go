package mgmt

import (
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
)

func TestAgeTrackerEstimatesAges(t *testing.T) {
	a := ageTracker{queues: map[uint64]*arrivalLog{}}
	a.record(1, 1000, 1, 0, 0)
	a.record(1, 6000, 11, 1, 0)
	a.record(1, 11_000, 11, 1, 0)
	a.record(1, 16_000, 21, 1, 0)
	for _, c := range []struct {
		seq  uint64
		want float64
	}{{0, 0}, {1, 14}, {10, 14}, {11, 4}, {20, 4}, {21, 0}} {
		if got := a.age(1, c.seq, 20_000); got != c.want {
			t.Errorf("message %d is %v s old, want %v", c.seq, got, c.want)
		}
	}
	a.record(1, 21_000, 31, 25, 0) // all earlier messages have left the queue
	if n := len(a.queues[1].points); n > 3 {
		t.Errorf("%d points retained, want fewer", n)
	}
	for i := range int64(1000) {
		a.record(1, 30_000+i*5000, uint64(40+i), 25, 0)
	}
	if n := len(a.queues[1].points); n > maxArrivalPoints {
		t.Errorf("%d points retained, want fewer", n)
	}
	if got := a.age(1, 25, 30_000+1000*5000); got < 4000 || got > 5010 {
		t.Errorf("age of the oldest message is %v s, want about 5000", got)
	}
	a.prune(1)
	if len(a.queues) != 0 {
		t.Error("a deleted queue was not pruned")
	}
}

// TestAgesUseBrokerClock checks that ages are correct when the broker's clock differs from the
// machine's.
func TestAgesUseBrokerClock(t *testing.T) {
	s, stop := newMemoryServer(t, func(o *broker.Options) { o.Clock = testkit.SystemClock{Offset: 24 * time.Hour} })
	defer stop()
	ts := testServer{Server: s, t: t}
	ts.do("PUT", "/api/queues/%2F/q", "")
	ts.publish("q", 1)
	s.samples.sample(time.Now())
	q, _ := s.opt.Broker.Views.Queue("/", "q")
	if age := s.samples.ages.age(q.ID, q.Oldest, s.opt.Broker.Now().UnixMilli()); age > time.Hour.Seconds() {
		t.Errorf("age of a new message is %.0f s", age)
	}
}
