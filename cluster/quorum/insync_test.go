package quorum

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/memfs"
)

// TestVoterStatusesReportInSyncFollowers checks that, under load, followers that keep up are in
// sync and a reachable follower that lags is not.
func TestVoterStatusesReportInSyncFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(1)
		for id := uint64(1); id <= 3; id++ {
			tc.boot(id, memfs.New())
		}
		defer tc.shutDown(t)
		expect := func(nodes ...uint64) {
			t.Helper()
			pause(time.Second)
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			if v := tc.at(1).node.VoterStatuses(ctx)[testQueueID]; len(v.Voters) != 3 ||
				!slices.Equal(v.InSync, nodes) {
				t.Errorf("got %+v, want the nodes %v in sync", v, nodes)
			}
		}
		expect(1, 2, 3)
		tc.at(1).out[3].hold(true)
		expect(1, 2)
		tc.at(1).out[3].hold(false)
		expect(1, 2, 3)
	})
}
