package isr

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// cluster has the stream 1, which node 0 leads and node 1 follows.
type cluster struct {
	*Tracker
	lags, isDown, isLearner atomic.Bool
	surveys                 atomic.Int32
}

func (c *cluster) survey(context.Context) broker.Survey {
	c.surveys.Add(1)
	v := broker.VoterStatus{Voters: []uint64{0, 1}, InSync: []uint64{0, 1}}
	if c.lags.Load() || c.isLearner.Load() {
		v.InSync = v.InSync[:1]
	}
	if c.isLearner.Load() {
		v.Voters = v.Voters[:1]
	}
	return broker.Survey{Queues: map[uint64]broker.VoterStatus{1: v}}
}

func run(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		c := &cluster{}
		c.Tracker = New(Options{Survey: c.survey, Go: running.Go, Context: t.Context(),
			IsReachable: func(node uint64) bool { return node == 0 || !c.isDown.Load() }})
		test(t, c)
	})
}

func (c *cluster) expect(t *testing.T, after time.Duration, want bool) {
	t.Helper()
	time.Sleep(after)
	if c.Await(t.Context(), []uint64{1}); c.InSync(1, 1, time.Now()) != want {
		t.Fatalf("the follower is listed: %v", !want)
	}
}

func TestOnlyALastingLagRemovesAReplica(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.expect(t, 0, true)
		c.lags.Store(true)
		c.expect(t, maxLag-interval, true)
		c.expect(t, interval, false)
		c.lags.Store(false)
		c.expect(t, 2*interval, true)
		c.isLearner.Store(true)
		c.expect(t, 2*interval, false)
	})
}

func TestRestartedReplicaMustCatchUp(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.expect(t, 0, true)
		c.lags.Store(true)
		c.isDown.Store(true)
		time.Sleep(time.Second)
		c.isDown.Store(false)
		c.expect(t, 0, false)
		c.lags.Store(false)
		c.expect(t, interval, true)
	})
}

func TestSurveysRunOnlyWhileClientsAsk(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		for range 2 {
			c.surveys.Store(0)
			c.Await(t.Context(), nil)
			if time.Sleep(time.Hour); c.surveys.Load() > 0 {
				t.Fatalf("%d surveys ran without a request", c.surveys.Load())
			}
			c.expect(t, 0, true)
			time.Sleep(idleTimeout + 2*interval)
		}
	})
}

func TestSilentLeaderDelaysOneRequest(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		began := time.Now()
		for range 3 {
			c.Await(t.Context(), []uint64{1, 2, 3})
		}
		if time.Since(began) != maxWait || c.InSync(2, 1, time.Now()) {
			t.Errorf("the requests took %v, or an unmeasured replica is listed", time.Since(began))
		}
	})
}
