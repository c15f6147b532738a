package diagnose

import (
	"fmt"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
)

// ForgetNodeAdvice is the advice for a node that will not come back. It says what the command
// deletes, because operators follow advice without reading the manual.
const ForgetNodeAdvice = "If a node is permanently lost, run `leveret ctl forget_cluster_node NODE`; " +
	"this deletes the queues that exist only on that node, with their messages"

// Health describes the health of a queue as a problem. It returns the zero Finding for an available queue.
func Health(h *broker.QueueHealth) Finding {
	switch {
	case h.Availability == broker.Available:
		return Finding{}
	case h.Replicas == 0:
		return Finding{Code: "node_down", Text: "the queue is not replicated, and its node " + h.Leader + " is down",
			Evidence: evidence("node", h.Leader), Fix: "start the node. " + ForgetNodeAdvice}
	}
	f := Finding{Code: "no_quorum", Fix: "start the nodes that are down, or restore the network between the nodes",
		Evidence: evidence("replicas", h.Replicas, "replicas_online", h.Online,
			"offline", nameArray(h.Offline), "syncing", nameArray(h.Syncing))}
	counts := fmt.Sprintf("%d of %d replicas are online", h.Online, h.Replicas)
	if h.Offline != nil {
		counts += "; down: " + strings.Join(h.Offline, ", ")
	}
	if h.Syncing != nil {
		counts += "; synchronizing: " + strings.Join(h.Syncing, ", ")
	}
	switch {
	case h.Minority:
		f.Text = "the queue has lost its quorum, so it neither confirms nor delivers messages: " + counts
	case h.Availability == broker.Down:
		f.Text = "the queue has no leader, so it neither confirms nor delivers messages: " + counts
		f.Fix = "an election takes a few seconds; if the queue stays without a leader, check the logs of its nodes"
	default:
		f.Code, f.Text = "under_replicated", "the queue is degraded: "+counts
		if h.Offline == nil {
			f.Fix = "wait until the replicas are in sync, and do not stop another node before; " +
				"if a replica is missing, add one with `leveret queues add_member`, or `leveret streams add_replica` for a stream"
		}
	}
	return f
}

// nameArray returns at most 20 names as evidence.
func nameArray(names []string) message.Array {
	a := make(message.Array, min(len(names), 20))
	for i := range a {
		a[i] = names[i]
	}
	return a
}
