package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
)

// sizingRows measure how costs grow with the number of nodes and queues.
func sizingRows() (all []row) {
	for _, size := range []int{3, 5, 7} {
		all = append(all, row{key: fmt.Sprintf("nodes-%d", size), leveretOnly: true,
			title:          fmt.Sprintf("%d nodes, 105 quorum queues: 2,100 msg/s; idle, per node; declares; API", size),
			measureCluster: onCluster(size, withWeb, growth),
			limits:         []limit{{"busiest node " + times, 1.25, itself}}})
	}
	return append(all, row{key: "idle-no-replica",
		title:       "10,000 idle quorum queues: memory per queue on a node without a replica",
		leveretOnly: true, once: true, measureCluster: onCluster(3, withWeb, noReplica)})
}

// growth measures the same work on a cluster of any size.
func growth(ctx context.Context, r *runner, n cluster) (all []metric, _ error) {
	for _, step := range []nodesFunc{spreadLoad, idleCost, management} {
		fs, err := step(ctx, r, n)
		if err != nil {
			return nil, err
		}
		all = append(all, fs...)
	}
	return all, nil
}

// spreadLoad gives each node an equal share of the leaders and the clients. It compares the CPU time of
// the busiest node with the mean.
func spreadLoad(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	const queues, rate = 105, 2100 // divisible by 3, 5 and 7
	w := workload{queues: queues / len(n), size: 128, window: 1000, rate: rate / len(n)}
	rates := make([]float64, len(n))
	var loads []func() error
	for i, b := range n {
		pattern := "--queue-pattern=node" + strconv.Itoa(i) + "-%d"
		if err := r.declareQueues(ctx, b, w.queues, quorumArgs, pattern); err != nil {
			return nil, err
		}
		loads = append(loads, func() error {
			p, err := r.steadyFlow(ctx, b, w, pattern, "--queues", strconv.Itoa(w.queues))
			rates[i] = p.Rate
			return err
		})
	}
	cores, err := n.coresDuring(ctx, r, loads...)
	if err != nil {
		return nil, err
	}
	return []metric{{"", perSecond, sum(rates)}, {"", micros, 1e6 * sum(cores) / sum(rates)},
		{"busiest node", times, slices.Max(cores) * float64(len(n)) / sum(cores)}}, nil
}

// idleCost measures the mean CPU usage and traffic of an idle node. The traffic is all that the node
// writes, because it has no clients and nothing to store.
func idleCost(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	if err := sleep(ctx, r.idle); err != nil {
		return nil, err
	}
	before, err := n.procValues("io", "wchar:")
	if err != nil {
		return nil, err
	}
	span, size := r.idle/2, float64(len(n))
	cores, err := n.cores(ctx, 0, span)
	if err != nil {
		return nil, err
	}
	after, err := n.procValues("io", "wchar:")
	return []metric{{"idle", percent, 100 * sum(cores) / size},
		{"sent per second", kilobytes, (sum(after) - sum(before)) / span.Seconds() / size / 1e3}}, err
}

// management declares classic queues one by one, and then queries the management API.
func management(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	p, each, err := n.load(ctx, r, 0, "--declares", strconv.Itoa(r.scaled(1000)), "--durable", "yes", "--keep")
	if err != nil {
		return nil, err
	}
	fs := []metric{{"declares", perSecond, p.Rate}, {"declare", micros, sum(each)}}
	for _, path := range []string{"/api/queues", "/api/overview"} {
		took, err := n[0].median(ctx, n[0].http, path)
		if err != nil {
			return nil, err
		}
		fs = append(fs, metric{path, millis, took})
	}
	return fs, nil
}

// noReplica declares queues whose only replica is on the first node, and measures the other nodes.
func noReplica(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	each, err := n.memoryPerQueue(ctx, r, r.scaled(10_000), quorumArgs+",x-quorum-initial-group-size=1")
	if err != nil {
		return nil, err
	}
	return []metric{{"", kilobytes, slices.Max(each[1:])}}, nil
}

// memoryPerQueue calls declareIdle, and returns the growth of each node's anonymous memory in kB per queue.
func (n cluster) memoryPerQueue(ctx context.Context, r *runner, queues int, queueArgs string) ([]float64, error) {
	before, err := n.procValues("status", "RssAnon:")
	if err != nil {
		return nil, err
	}
	if err := n.declareIdle(ctx, r, queues, queueArgs); err != nil {
		return nil, err
	}
	each, err := n.procValues("status", "RssAnon:")
	for i := range each {
		each[i] = (each[i] - before[i]) * 1.024 / float64(queues)
	}
	return each, err
}
