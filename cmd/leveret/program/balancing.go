package program

import (
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// balancingOptions converts the settings that spread queues across the nodes of a cluster.
func balancingOptions(c config.Cluster) server.Balancing {
	return server.Balancing{DisableLeaderRebalancing: c.Balancing.Disabled, LeaderRebalancingDelay: c.Balancing.Delay,
		TargetClusterSize: c.Formation.Size, Reconciliation: server.Reconciliation(c.Balancing.Reconciliation)}
}
