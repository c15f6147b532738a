package main

import (
	"context"
	"math"
	"slices"
	"strconv"
)

// A measureFunc performs one run of a row against a standalone broker.
type measureFunc func(context.Context, *runner, *broker) ([]metric, error)

// A nodesFunc performs one run of a row against all nodes of a broker.
type nodesFunc func(context.Context, *runner, cluster) ([]metric, error)

// A row is one benchmark case. It has exactly one of the three measure functions.
type row struct {
	key, title string
	// The runner starts the brokers for measure and measureNodes, as nodes and with describe them.
	measure      measureFunc
	measureNodes nodesFunc
	nodes        int // 0 means a standalone node
	with         listeners
	// measureCluster starts its own brokers.
	measureCluster clusterFunc
	// baseline, if not nil, measures what the load costs without a broker.
	baseline func(context.Context, *runner) ([]metric, error)
	limits   []limit

	fresh           bool // even RabbitMQ starts on an empty directory for each run
	once            bool // one run is the default, because the row is slow or deterministic
	onceOnRabbitMQ  bool
	optional        bool // runs only on request, because it needs much disk space or an object store
	leveretOnly     bool // skips RabbitMQ
	sourceOnly      bool // measures the source that this program was built from, so it skips the other builds
	defaultQueues   bool // needs classic queues that are replicated, so it skips lastPlainBuild
	nats, mosquitto bool // also measures that peer
}

// rows returns all rows. Metrics are per message, or per delivery in rows that have consumers.
func rows() []row {
	plain := slices.Concat(flowRows(), largeRows(), diskRows(), featureRows(), workRows(), countRows(), stateRows(),
		embeddedRows(), webRows(), amqp10Rows(), mqttRows(), stompRows(), streamRows(), kafkaRows(), archiveRows(),
		shovelRows(), scheduleRows(), backupRows(), clusterRows(), stormRows(), failoverRows(), sizingRows(),
		memoryRows(), callRows(), growthRows(), topologyRows())
	return append(plain, tlsRows(plain)...)
}

func flowRows() []row {
	persistent := []string{"--persistent", "--confirm", "1000", "--qos", "1000"}
	return []row{
		{key: "transient", title: "transient, auto-ack, 1 publisher 1 consumer", measure: flow("--auto-ack")},
		{key: "persistent", title: "persistent, confirms (window 1,000), ack each, 1p 1c", measure: flow(persistent...)},
		{key: "ten-queues", title: "same, 10 queues 10p 10c", measure: flow(append([]string{"-x", "10", "-y", "10", "--queues", "10"}, persistent...)...)},
		{key: "fanout", title: "fan-out 1 to 10 queues, per delivery", measure: flow("--exchange", "fan", "--type", "fanout", "--queues", "10", "-y", "10", "--auto-ack")},
	}
}

func largeRows() []row {
	return []row{
		{key: "64k", title: "64 KiB bodies, transient", baseline: relay(64 << 10), measure: flow("--auto-ack", "--size", "65536"),
			limits: []limit{{micros, 1.4, baselineName}}},
		{key: "1m", title: "1 MiB bodies, transient", baseline: relay(1 << 20), measure: flow("--auto-ack", "--size", "1048576"),
			limits: []limit{{micros, 1.4, baselineName}}},
		{key: "topic", title: "topic exchange, 10,000 wildcard bindings", measure: flow("--exchange", "top", "--type", "topic", "--bindings", "10000", "--routing-keys", "10000", "--queues", "10", "--auto-ack")},
	}
}

func diskRows() []row {
	return []row{
		{key: "window-1", title: "confirm window 1 (fsync-bound), 1 publisher", baseline: fsyncProbe, measure: flow("--persistent", "--confirm", "1"),
			limits: []limit{{perSecond, 0.7, baselineName}}},
		{key: "window-1-50p", title: "same, 50 publishers", measure: flow("--persistent", "--confirm", "1", "-x", "50")},
		{key: "latency", title: "2,000 msg/s persistent, confirm and end to end", measure: flow("--persistent", "--confirm", "1000", "--qos", "1000", "--rate", "2000")},
	}
}

// countRows measure operations per second.
func countRows() []row {
	return []row{
		{key: "declares", title: "durable declares per second, one by one", fresh: true, measure: counted("--declares", 300, 3000, "--durable", "yes", "--keep")},
		{key: "declares-pipelined", title: "durable declares per second, pipelined", fresh: true, measure: counted("--declares", 500, 20_000, "--durable", "yes", "--keep", "--pipeline", "1000")},
		{key: "connections", title: "connections opened per second", measure: counted("--open-connections", 1000, 5000, "--parallel", "4")},
		{key: "channels", title: "channels opened per second", measure: counted("--open-channels", 4000, 100_000, "--pipeline", "100")},
	}
}

// flow measures producers and consumers with the given flags of the load generator.
func flow(args ...string) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		warmup := r.duration / 4
		args := append([]string{"--time", (r.duration + warmup).String(), "--warmup", warmup.String()}, args...)
		res, err := r.generate(ctx, b, args...)
		if err != nil {
			return nil, err
		}
		return res.Phases[0].metrics(""), nil
	}
}

// fillDrain measures how fast a million persistent messages are published to a queue, and then how
// fast they are consumed.
func fillDrain(size int, more ...string) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		n := r.scaled(1_000_000)
		args := append([]string{"--fill", "--drain", "--persistent", "--confirm", "1000", "--qos", "1000",
			"--size", strconv.Itoa(size), "--messages", strconv.Itoa(n), "--grace", "60s"}, more...)
		res, err := r.generate(ctx, b, args...)
		if err != nil {
			return nil, err
		}
		fs := append(res.Phases[0].metrics("fill"), res.Phases[1].metrics("drain")...)
		return append(fs, metric{"RSS", megabytes, res.Phases[1].Broker.Peak / 1e6}), nil
	}
}

// relay measures a plain TCP relay of messages with bodies of size bytes, with a large and a small
// read buffer. It returns the cheaper result.
func relay(size int) func(context.Context, *runner) ([]metric, error) {
	return func(ctx context.Context, r *runner) ([]metric, error) {
		cpu := math.Inf(1)
		for _, buffer := range []int{1 << 20, 64 << 10} {
			res, err := r.generate(ctx, nil, "--relay", "--relay-buffer", strconv.Itoa(buffer), "--size",
				strconv.Itoa(size), "--time", (r.duration / 2).String())
			if err != nil {
				return nil, err
			}
			cpu = min(cpu, res.Phases[0].Broker.Micros)
		}
		return []metric{{"", micros, cpu}}, nil
	}
}

func fsyncProbe(ctx context.Context, r *runner) ([]metric, error) {
	res, err := r.generate(ctx, nil, "--fsync-probe", r.scratch, "--time", (r.duration / 2).String())
	if err != nil {
		return nil, err
	}
	return res.Phases[0].metrics(""), nil
}

// counted measures a fixed number of operations: slow on RabbitMQ and fast on Leveret.
func counted(flag string, slow, fast int, args ...string) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		res, err := r.generate(ctx, b, append([]string{flag, strconv.Itoa(b.pickCount(slow, fast))}, args...)...)
		if err != nil {
			return nil, err
		}
		return res.Phases[0].metrics(""), nil
	}
}
