package config

import (
	"time"

	"github.com/leveretmq/leveret/server"
)

// balancingKeys returns the keys for leader rebalancing and membership reconciliation.
func balancingKeys(b *server.Balancing) []key {
	const prefix = "quorum_queue.continuous_membership_reconciliation."
	r := &b.Reconciliation
	return append([]key{
		{name: "queue_leader_rebalancing", set: boolChoice(&b.DisableLeaderRebalancing, "false", "true")},
		{name: "queue_leader_rebalancing_delay",
			set: millisecondsBetween(&b.LeaderRebalancingDelay, 2*time.Second, 24*time.Hour)},
	}, lenient(
		key{name: prefix + "enabled", set: boolean(&r.Enabled)},
		key{name: prefix + "target_group_size", set: integer(&r.TargetGroupSize, 1, maxSeeds)},
		key{name: prefix + "interval", set: millisecondsBetween(&r.Interval, time.Millisecond, century)},
		key{name: prefix + "trigger_interval", set: millisecondsBetween(&r.TriggerInterval, time.Millisecond, century)},
		// auto_remove removes the replicas on nodes that have left the cluster. Removing a node always
		// does that, as forget_cluster_node does in RabbitMQ, so both values hold already.
		key{name: prefix + "auto_remove", set: boolean(new(bool))},
	)...)
}
