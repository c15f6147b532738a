package config

import (
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server"
)

const reconciliationPrefix = "quorum_queue.continuous_membership_reconciliation."

// reconciliationLines returns a line for each KEY = VALUE, with the prefix of the reconciliation keys.
func reconciliationLines(settings ...string) string {
	return reconciliationPrefix + strings.Join(settings, "\n"+reconciliationPrefix) + "\n"
}

func TestBalancingKeys(t *testing.T) {
	o, err := loadCluster(t, "queue_leader_rebalancing = false\nqueue_leader_rebalancing_delay = 5000\n"+reconciliationLines(
		"enabled = true", "target_group_size = 5", "auto_remove = true", "interval = 2000", "trigger_interval = 1000"))
	want := server.Balancing{DisableLeaderRebalancing: true, LeaderRebalancingDelay: 5 * time.Second,
		Reconciliation: server.Reconciliation{Enabled: true, TargetGroupSize: 5, Interval: 2 * time.Second,
			TriggerInterval: time.Second}}
	if err != "" || o.Cluster.Balancing != want || len(o.Warnings) > 0 {
		t.Errorf("got %+v with the error %q and the warnings %q, want %+v", o.Cluster.Balancing, err, o.Warnings, want)
	}
	for _, line := range []string{"queue_leader_rebalancing = off", "queue_leader_rebalancing_delay = 30"} {
		if _, err := loadCluster(t, line); err == "" {
			t.Errorf("%s was accepted", line)
		}
	}
}

// Earlier releases ignored the reconciliation keys, so a file with invalid values must still start.
func TestInvalidReconciliationValuesAreReported(t *testing.T) {
	o, err := loadCluster(t, reconciliationLines(
		"enabled = yes", "target_group_size = -1", "auto_remove = 1", "interval = 1x", "trigger_interval = -5"))
	if err != "" || o.Cluster.Balancing != (server.Balancing{}) || len(o.Problems) != 5 {
		t.Errorf("got %+v with the error %q and the problems %v", o.Cluster.Balancing, err, o.Problems)
	}
}
