package main

import (
	"context"
	"time"
)

// memoryRows measure the resident memory of three saturated nodes together.
func memoryRows() []row {
	half := []limit{{"peak " + megabytes, 0.5, rabbitName}, {"afterwards to before " + times, 1.5, itself}}
	all := []row{
		{key: "memory-one", title: "memory of three saturated nodes, one replicated queue: before, peak, afterwards",
			measureNodes: memoryOf(workload{queues: 1, size: 128, window: 1000}), limits: half},
		{key: "memory-ten", title: "same, 10 queues",
			measureNodes: memoryOf(workload{queues: 10, size: 128, window: 1000}), limits: half},
		{key: "memory-hundred", title: "same, 100 queues, window 100", optional: true,
			measureNodes: memoryOf(workload{queues: 100, size: 128, window: 100, prefetch: 100})},
		{key: "memory-4k", title: "same, one queue, 4 KiB bodies", optional: true,
			measureNodes: memoryOf(workload{queues: 1, size: 4096, window: 1000})},
		{key: "memory-1m", title: "same, 1 MiB bodies, window 10", optional: true,
			measureNodes: memoryOf(workload{queues: 1, size: 1 << 20, window: 10, prefetch: 10})},
		{key: "memory-stream", title: "same, a stream with three replicas, 1 KiB bodies", optional: true,
			with: withStreams, measureNodes: streamMemory},
	}
	for i := range all {
		all[i].nodes, all[i].fresh, all[i].onceOnRabbitMQ, all[i].defaultQueues = 3, true, true, all[i].with == amqpOnly
	}
	return all
}

// memoryOf measures a workload on Leveret's default queues, which are replicated, and on RabbitMQ's quorum queues.
// The last measurement follows half of -idle.
func memoryOf(w workload) nodesFunc {
	return func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
		w := w
		if n[0].product.isLeveret() {
			w.queueArgs = "x-queue-type=classic"
		}
		return n.memoryAround(ctx, r.idle/2, func() ([]metric, error) { return w.measure(ctx, r, n) })
	}
}

func streamMemory(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	load := writeAndRead(1024, 100, largeMessages)
	return n.memoryAround(ctx, r.idle/2, func() ([]metric, error) { return load(ctx, r, n) })
}

// memoryAround adds the memory of all nodes to the metrics of load: before it, at each node's peak, and after a pause.
func (n cluster) memoryAround(ctx context.Context, pause time.Duration,
	load func() ([]metric, error)) ([]metric, error) {
	const megabytesPerKiB = 1024 / 1e6
	before, err := n.procTotal("status", "VmRSS:")
	if err != nil {
		return nil, err
	}
	fs, err := load()
	if err != nil {
		return nil, err
	}
	if err := sleep(ctx, pause); err != nil {
		return nil, err
	}
	peak, err := n.procTotal("status", "VmHWM:")
	if err != nil {
		return nil, err
	}
	after, err := n.procTotal("status", "VmRSS:")
	return append(fs[:2], metric{"before", megabytes, before * megabytesPerKiB},
		metric{"peak", megabytes, peak * megabytesPerKiB}, metric{"afterwards", megabytes, after * megabytesPerKiB},
		metric{"afterwards to before", times, after / before}), err
}
