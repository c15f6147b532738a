package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
)

// clusterRows measure message flow through a three-node cluster. CPU time is the sum over all nodes.
func clusterRows() []row {
	tasks := workload{queues: 100, publishers: 100, consumers: 100, size: 128, window: 1, prefetch: 4}
	oneQueue, classic := tasks, tasks
	oneQueue.queues, classic.queueArgs = 1, classicArgs
	persistent := workload{queues: 1, size: 128, window: 1000, rate: everydayRate, queueArgs: classicArgs}
	all := []row{
		{key: "replicated", title: "three nodes: a quorum queue, confirms (window 1,000), ack each",
			nats: true, measureNodes: fullSpeed.measure},
		{key: "replicated-overhead", title: "same, relative to a standalone node", leveretOnly: true,
			measureNodes: replicationOverhead, limits: []limit{{"to standalone " + times, 2.5, itself}}},
		{key: "replicated-default", title: "same, a classic queue, and the ratio to a quorum queue",
			leveretOnly: true, defaultQueues: true, measureNodes: defaultQueue,
			limits: []limit{{"to quorum " + times, 1, itself}}},
		{key: "replicated-ten", title: "10 quorum queues, 10p 10c",
			measureNodes: workload{queues: 10, size: 128, window: 1000}.measure},
		{key: "replicated-4k", title: "one quorum queue, 4 KiB bodies, and the ratio of published to delivered",
			nats: true, measureNodes: largeBodies,
			limits: []limit{{"in/out " + times, 1.05, itself}, {micros, 1, lastPlainBuild}}},
		{key: "replicated-latency", title: "one quorum queue, 2,000 msg/s",
			nats: true, baseline: fsyncFloor, measureNodes: everydayLoad,
			limits: []limit{{micros, 1.0 / 3, rabbitName}, {"confirm p99 " + millis, 0.25, rabbitName}}},
		{key: "replicated-window-1", title: "one quorum queue, one publisher that waits for each confirm",
			nats: true, measureNodes: workload{queues: 1, size: 128, window: 1}.measure,
			limits: []limit{{perSecond, 3, rabbitName}}},
		{key: "replicated-50p", title: "one quorum queue, 50 publishers that wait for each confirm",
			nats: true, measureNodes: waitingPublishers, limits: []limit{{"confirmed " + perSecond, 1, natsName}}},
		{key: "replicated-workers", title: "one quorum queue, 20 workers with prefetch 1 drain a backlog",
			nats: true, measureNodes: workers, limits: []limit{{perSecond, 6, rabbitName}}},
		{key: "tasks-one-queue", title: "100 waiting publishers, 100 consumers with prefetch 4, one quorum queue",
			nats: true, measureNodes: oneQueue.measure},
		{key: "tasks", title: "same, 100 quorum queues", nats: true, measureNodes: tasks.measure},
		{key: "tasks-classic", title: "same, 100 classic queues", defaultQueues: true, measureNodes: classic.measure,
			limits: []limit{{micros, 0.4, rabbitName}}},
		{key: "default-full-speed", title: "one default queue, confirms (window 1,000), ack each", defaultQueues: true,
			measureNodes: workload{queues: 1, size: 128, window: 1000, queueArgs: classicArgs}.measure},
		{key: "default-persistent", title: "one default queue, 2,000 persistent msg/s with confirms", baseline: fsyncFloor,
			defaultQueues: true, measureNodes: persistent.measure, limits: []limit{{micros, 0.5, rabbitName}}},
		{key: "default-transient", title: "one default queue, 2,000 transient msg/s without confirms", defaultQueues: true,
			measureNodes: workload{queues: 1, size: 128, rate: everydayRate, queueArgs: classicArgs}.measure,
			limits:       []limit{{micros, 1, rabbitName}}},
		{key: "elsewhere", title: "two nodes: an unreplicated queue with remote clients, relative to local clients",
			nodes: 2, leveretOnly: true, measureNodes: remoteClients,
			limits: []limit{{"queue's node " + times, 1.5, itself}, {"both " + times, 3, itself}}},
		{key: "declares-nodes", title: "declares per second through one of three nodes: one by one, pipelined",
			leveretOnly: true, defaultQueues: true, measureNodes: clusterDeclares},
	}
	for i := range all {
		all[i].nodes = cmp.Or(all[i].nodes, 3)
	}
	return all
}

var fullSpeed = workload{queues: 1, size: 128, window: 1000}

// replicationOverhead compares the CPU time per message with that of a standalone node under the same load.
func replicationOverhead(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	fs, err := fullSpeed.measure(ctx, r, n)
	if err != nil {
		return nil, err
	}
	alone, err := onCluster(0, amqpOnly, fullSpeed.measure)(ctx, r, leveret("a standalone node", n[0].product.binary))
	if err != nil {
		return nil, err
	}
	return append(fs, metric{"to standalone", times, fs[1].value / alone[1].value}), nil
}

// defaultQueue compares the CPU time per message of a durable classic queue with that of a quorum queue.
func defaultQueue(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	classic := fullSpeed
	classic.queueArgs = classicArgs
	fs, err := classic.measure(ctx, r, n)
	if err != nil {
		return nil, err
	}
	quorum, err := fullSpeed.measure(ctx, r, n)
	if err != nil {
		return nil, err
	}
	return append(fs, metric{"to quorum", times, fs[1].value / quorum[1].value}), nil
}

// waitingPublishers counts confirms, because a broker's one consumer may fall behind the publishers.
func waitingPublishers(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	p, err := workload{queues: 1, publishers: 50, size: 128, window: 1}.run(ctx, r, n)
	if err != nil {
		return nil, err
	}
	confirmed := p.Flow.PublishedRate // each publisher is at most one message ahead of its confirms
	return append(p.metrics(""), metric{"confirmed", perSecond, confirmed},
		metric{"confirmed", micros, p.Broker.Micros * p.Rate / confirmed}), nil
}

func largeBodies(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	p, err := workload{queues: 1, size: 4096, window: 1000}.run(ctx, r, n)
	if err != nil {
		return nil, err
	}
	return append(p.metrics(""), metric{"in/out", times, p.Flow.PublishedRate / p.Rate}), nil
}

// everydayRate is the messages per second of a typical cluster.
const everydayRate = 2000

func everydayLoad(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	stolenBefore, allBefore, err := machineTicks()
	if err != nil {
		return nil, err
	}
	p, err := workload{queues: 1, size: 128, window: 1000, rate: everydayRate}.run(ctx, r, n)
	if err != nil {
		return nil, err
	}
	stolen, all, err := machineTicks()
	return append(p.metrics(""), metric{stealTime, percent, 100 * (stolen - stolenBefore) / (all - allBefore)}), err
}

const stealTime = "steal time"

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
	count := n[0].pickCount(6000, 25_000)
	if n[0].product.isNATS {
		return natsWorkers(ctx, n, r.scaled(count))
	}
	if err := r.fillQuorumQueue(ctx, n[0], count); err != nil {
		return nil, err
	}
	p, each, err := n.load(ctx, r, 0, "--drain", "--consumers", strconv.Itoa(workerCount), "--qos", "1")
	return []metric{{"", perSecond, p.Rate}, {"", micros, sum(each)}}, errors.Join(err, n[0].deleteQueues(1))
}

// remoteClients measures clients on the node that hosts a queue, and then clients on another node.
func remoteClients(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	args := []string{"--time", r.duration.String(), "--persistent", "--confirm", "1000", "--qos", "1000", "--keep"}
	_, local, err := n.load(ctx, r, 0, args...)
	if err != nil {
		return nil, err
	}
	p, remote, err := n.load(ctx, r, 1, append(args, "--passive")...)
	if err != nil {
		return nil, err
	}
	p.Broker.Micros = sum(remote)
	return append(p.metrics(""), metric{"local", micros, local[0]}, metric{"queue's node", times, remote[0] / local[0]},
		metric{"both", times, (remote[0] + remote[1]) / local[0]}), nil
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
