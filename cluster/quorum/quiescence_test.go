package quorum

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestQuiescedLeaderStepsDownWithoutMajority checks that quiescence does not
// keep a leader in office that has lost its followers.
func TestQuiescedLeaderStepsDownWithoutMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc, _ := startThreeNodes()
		pause(2 * time.Second)
		for _, tn := range tc.running() {
			tn.stopClient()
		}
		pause(time.Minute)
		leader := tc.leader()
		for _, tn := range tc.running() {
			if tn != leader {
				tc.crash(tn.id)
			}
		}
		pause((2*electionTicks + 2) * beatsPerTick * beatInterval)
		if tc.leader() != nil {
			t.Error("the queue still has a leader")
		}
		tc.crash(leader.id)
	})
}
