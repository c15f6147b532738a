package diagnose

import "github.com/leveretmq/leveret/broker"

// Health describes the health of a queue as a problem. It returns the zero Finding for an available queue.
func Health(h *broker.QueueHealth) Finding {
	switch {
	case h.Availability == broker.Available:
		return Finding{}
	case h.Replicas == 0:
		return New("node_down", "node", h.Leader)
	}
	replicas := []any{"replicas", h.Replicas, "replicas_online", h.Online,
		"offline", firstNames(h.Offline), "syncing", firstNames(h.Syncing)}
	switch {
	case h.Minority:
		return New("no_quorum", replicas...)
	case h.Availability == broker.Down:
		return New("no_quorum", replicas...).As("election")
	case h.Offline == nil:
		return New("under_replicated", replicas...).As("all_up")
	}
	return New("under_replicated", replicas...)
}

// firstNames returns at most 20 names as evidence.
func firstNames(names []string) []string { return append([]string{}, names[:min(len(names), 20)]...) }
