package metrics

import "github.com/leveretmq/leveret/broker"

// The metrics of this file are Leveret extensions. Unlike the other queue metrics, they do not
// depend on a queue's leader, because they matter most when there is none.

// clusterHealth is this node's view of all queues of the cluster.
type clusterHealth struct {
	underReplicated, withoutQuorum, onDownNodes int
	metadataQuorum                              bool
}

var clusterHealthMetrics = []metric[*clusterHealth]{
	{"queues_under_replicated", gauge, "Queues in the cluster that work, but with fewer replicas than they should have",
		func(h *clusterHealth) float64 { return float64(h.underReplicated) }},
	{"queues_without_quorum", gauge, "Replicated queues in the cluster that have no leader or no reachable majority",
		func(h *clusterHealth) float64 { return float64(h.withoutQuorum) }},
	{"queues_on_down_nodes", gauge, "Unreplicated queues in the cluster whose node is unreachable",
		func(h *clusterHealth) float64 { return float64(h.onDownNodes) }},
	{"metadata_has_quorum", gauge, "1 if this node reaches a majority of the metadata Raft group",
		func(h *clusterHealth) float64 { return boolToFloat(h.metadataQuorum) }},
}

var queueAvailability = []metric[*broker.QueueHealth]{
	{"queue_available", gauge, "1 if a queue works, 0 if it has no leader or no majority, or its node is unreachable",
		func(h *broker.QueueHealth) float64 { return boolToFloat(h.Availability != broker.Down) }},
}

var queueReplicas = []metric[*broker.QueueHealth]{
	{"queue_replicas", gauge, "Replicas that a queue should have",
		func(h *broker.QueueHealth) float64 { return float64(h.Replicas) }},
	{"queue_replicas_online", gauge, "Replicas of a queue that are reachable and vote",
		func(h *broker.QueueHealth) float64 { return float64(h.Online) }},
}

// clusterHealth writes the totals of the cluster.
func (x *scrape) clusterHealth() {
	total := clusterHealth{metadataQuorum: x.src.Broker.Nodes.HasMetadataQuorum()}
	for _, q := range x.src.Broker.Views.ClusterQueueRefs(everyName) {
		switch h := q.Health(); {
		case h.Availability == broker.Degraded:
			total.underReplicated++
		case h.Availability == broker.Down && h.Replicas > 0:
			total.withoutQuorum++
		case h.Availability == broker.Down:
			total.onDownNodes++
		}
	}
	writeSingle(&x.textWriter, clusterHealthMetrics, &total)
}

// queueHealth writes the health of the queues that this node hosts or leads, and of those that it
// sees as down. A working queue thus has one series in the cluster, and no queue has none.
func (x *scrape) queueHealth() {
	var all, replicated []labelled[*broker.QueueHealth]
	for _, q := range x.src.Broker.Views.ClusterQueueRefs(x.includesVHost) {
		h := q.Health()
		if h.Availability != broker.Down && h.Leader != x.src.Broker.NodeName() {
			continue
		}
		vhost, name, _ := q.Identity()
		all = append(all, labelled[*broker.QueueHealth]{label("vhost", vhost, "queue", name), new(h)})
		if h.Replicas > 0 {
			replicated = append(replicated, all[len(all)-1])
		}
	}
	writeEach(&x.textWriter, queueAvailability, all)
	writeEach(&x.textWriter, queueReplicas, replicated)
}
