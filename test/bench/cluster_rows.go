package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
)

// clusterRows measure message flow through a three-node cluster. CPU time is the sum over all nodes.
func clusterRows() []row {
	return []row{
		{key: "replicated", title: "three nodes: a quorum queue, confirms (window 1,000), ack each",
			nats: true, measureCluster: saturated,
			thresholds: []threshold{{perSecond, 0, 70e3}, {micros, 0, 15}, {"to standalone " + times, 0, 2.5}}},
		{key: "replicated-ten", title: "same, 10 queues 10p 10c", measureCluster: onCluster(3, amqpOnly, tenQueues),
			thresholds: []threshold{{perSecond, 0, 160e3}}},
		{key: "replicated-4k", title: "one quorum queue, 4 KiB bodies: published, delivered, their ratio",
			nats: true, measureCluster: onCluster(3, amqpOnly, largeBodies),
			thresholds: []threshold{{"in/out " + times, 0, 1.05}}},
		{key: "replicated-latency", title: "one quorum queue, 2,000 msg/s",
			nats: true, baseline: fsyncFloor, measureCluster: onCluster(3, amqpOnly, everydayLoad),
			thresholds: []threshold{{"confirm p50 " + millis, 0, 1}},
			relative: []relativeLimit{{micros, 1.0 / 3, rabbitName}, {"confirm p99 " + millis, 0.25, rabbitName},
				{"confirm p50 " + millis, 1, "bb65c89"}}},
		{key: "replicated-window-1", title: "one quorum queue, one publisher that waits for each confirm",
			nats: true, measureCluster: onCluster(3, amqpOnly, workload{queues: 1, size: 128, window: 1}.rateAndCPU),
			relative: []relativeLimit{{perSecond, 3, rabbitName}}},
		{key: "replicated-workers", title: "one quorum queue, 20 workers with prefetch 1 drain a backlog",
			nats: true, measureCluster: onCluster(3, amqpOnly, workers),
			relative: []relativeLimit{{perSecond, 6, rabbitName}}},
		{key: "elsewhere", title: "classic queue with clients on another node, relative to local clients",
			leveretOnly: true, measureCluster: onCluster(3, amqpOnly, remoteClients),
			thresholds: []threshold{{"queue's node " + times, 0, 1.5}, {"both " + times, 0, 3}}},
		{key: "declares-nodes", title: "declares per second through one of three nodes: one by one, pipelined",
			leveretOnly: true, measureCluster: onCluster(3, amqpOnly, clusterDeclares),
			thresholds: []threshold{{"one by one " + perSecond, 0, 1e3}, {"pipelined " + perSecond, 0, 10e3}}},
	}
}

// saturated measures one queue at full speed. For Leveret, it compares the CPU time per message with
// that of a standalone node under the same load.
func saturated(ctx context.Context, r *runner, p *product) ([]metric, error) {
	w := workload{queues: 1, size: 128, window: 1000}
	fs, err := onCluster(3, amqpOnly, w.rateAndCPU)(ctx, r, p)
	if err != nil || p.isRabbitMQ || p.isNATS {
		return fs, err
	}
	b, err := newBroker(ctx, p, r.scratch, amqpOnly)
	if err != nil {
		return nil, err
	}
	_, cpu, err := w.run(ctx, r, cluster{b})
	return append(fs, metric{"standalone", micros, cpu}, metric{"to standalone", times, fs[1].value / cpu}),
		errors.Join(err, cluster{b}.close())
}

func tenQueues(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	return workload{queues: 10, size: 128, window: 1000}.rateAndCPU(ctx, r, n)
}

func largeBodies(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	p, cpu, err := workload{queues: 1, size: 4096, window: 1000}.run(ctx, r, n)
	if err != nil {
		return nil, err
	}
	in := p.Flow.PublishedRate
	return []metric{{"in", perSecond, in}, {"out", perSecond, p.Rate}, {"in/out", times, in / p.Rate},
		{"", micros, cpu}}, nil
}

// everydayRate is the messages per second of a typical cluster.
const everydayRate = 2000

func everydayLoad(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	stolenBefore, allBefore, err := machineTicks()
	if err != nil {
		return nil, err
	}
	p, cpu, err := workload{queues: 1, size: 128, window: 1000, rate: everydayRate}.run(ctx, r, n)
	if err != nil {
		return nil, err
	}
	stolen, all, err := machineTicks()
	return []metric{{"", perSecond, p.Rate}, {"", micros, cpu},
		{"confirm p50", millis, p.Flow.Confirm.P50}, {"confirm p99", millis, p.Flow.Confirm.P99},
		{"steal time", percent, 100 * (stolen - stolenBefore) / (all - allBefore)}}, err
}

// machineTicks returns the time for which the host has paused this virtual machine, and all CPU time.
// A host that throttles the machine pauses all brokers at once, which decides their p99 latency.
func machineTicks() (stolen, all float64, err error) {
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0, err
	}
	var user, nice, system, idle, iowait, irq, softirq float64
	_, err = fmt.Sscan(string(stat), new(string), &user, &nice, &system, &idle, &iowait, &irq, &softirq, &stolen)
	return stolen, user + nice + system + idle + iowait + irq + softirq + stolen, err
}

const workerCount = 20

// workers measures how fast consumers with a prefetch limit of 1 drain a queue.
func workers(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	count := n[0].pickCount(10_000, 50_000)
	if n[0].product.isNATS {
		return natsWorkers(ctx, n, r.scaled(count))
	}
	if err := r.fillQuorumQueue(ctx, n[0], count); err != nil {
		return nil, err
	}
	p, each, err := n.load(ctx, r, 0, "--drain", "--consumers", strconv.Itoa(workerCount), "--qos", "1")
	return []metric{{"", perSecond, p.Rate}, {"", micros, sum(each)}}, err
}

// remoteClients measures clients on the node that hosts a queue, and then clients on another node.
func remoteClients(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	args := []string{"--time", r.duration.String(), "--persistent", "--confirm", "1000", "--qos", "1000", "--keep"}
	_, local, err := n.load(ctx, r, 0, args...)
	if err != nil {
		return nil, err
	}
	_, remote, err := n.load(ctx, r, 1, append(args, "--passive")...)
	if err != nil {
		return nil, err
	}
	return []metric{{"", micros, local[0]}, {"queue's node", times, remote[0] / local[0]},
		{"both", times, (remote[0] + remote[1]) / local[0]}}, nil
}

func clusterDeclares(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	one, _, err := n.load(ctx, r, 0, "--declares", strconv.Itoa(r.scaled(3000)), "--durable", "yes")
	if err != nil {
		return nil, err
	}
	many, _, err := n.load(ctx, r, 0, "--declares", strconv.Itoa(r.scaled(10_000)), "--durable", "yes",
		"--pipeline", "100")
	return []metric{{"one by one", perSecond, one.Rate}, {"pipelined", perSecond, many.Rate}}, err
}
