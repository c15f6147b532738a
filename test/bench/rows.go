package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// A measureFunc performs one run of a row against a broker.
type measureFunc func(context.Context, *runner, *broker) ([]metric, error)

// A row is one benchmark case, and one line of the table.
type row struct {
	key, title string
	// fresh starts a new broker on an empty directory for each run.
	fresh bool
	// once limits the row to one run, because it is slow or deterministic.
	once bool
	// onceOnRabbitMQ limits the row to one run on RabbitMQ.
	onceOnRabbitMQ bool
	// web enables the management API and the metrics. It requires fresh.
	web bool
	// plugins enables MQTT and STOMP.
	plugins bool
	// mosquitto also measures Mosquitto. It requires plugins.
	mosquitto bool
	// leveretOnly skips RabbitMQ.
	leveretOnly bool
	// baseline, if not nil, takes a measurement without a broker before each run. Thresholds may be
	// relative to it.
	baseline func(context.Context, *runner) ([]metric, error)
	measure  measureFunc
	// measureCluster is set instead of measure in rows that start their own brokers. Such rows report
	// the median rate instead of the best.
	measureCluster clusterFunc
	// nats also measures NATS. It requires measureCluster.
	nats       bool
	thresholds []threshold
	relative   []relativeLimit
}

// rows returns all rows. Metrics are per message, or per delivery in rows that have consumers.
func rows() []row {
	return slices.Concat(flowRows(), largeRows(), diskRows(), featureRows(), workRows(), countRows(), stateRows(),
		embeddedRows(), webRows(), amqp10Rows(), mqttRows(), stompRows(),
		shovelRows(), clusterRows(), stormRows(), failoverRows(), sizingRows())
}

func flowRows() []row {
	persistent := []string{"--persistent", "--confirm", "1000", "--qos", "1000"}
	return []row{
		{key: "transient", title: "transient, auto-ack, 1 publisher 1 consumer", measure: flow("--auto-ack"),
			thresholds: []threshold{{perSecond, 0, 1.5e6}, {micros, 0, 0.6}}},
		{key: "persistent", title: "persistent, confirms (window 1,000), ack each, 1p 1c", measure: flow(persistent...),
			thresholds: []threshold{{perSecond, 0, 0.7e6}, {micros, 0, 1.0}},
			relative:   []relativeLimit{{micros, 0.72, "91e9dbe"}}},
		{key: "ten-queues", title: "same, 10 queues 10p 10c", measure: flow(append([]string{"-x", "10", "-y", "10", "--queues", "10"}, persistent...)...),
			thresholds: []threshold{{perSecond, 0, 0.8e6}, {micros, 0, 1.0}},
			relative:   []relativeLimit{{micros, 0.65, "91e9dbe"}}},
		{key: "fanout", title: "fan-out 1 to 10 queues, per delivery", measure: flow("--exchange", "fan", "--type", "fanout", "--queues", "10", "-y", "10", "--auto-ack"),
			thresholds: []threshold{{micros, 0, 0.4}}},
		{key: "fill-drain", title: "fill 1 M persistent, confirms / drain with acks", fresh: true, onceOnRabbitMQ: true, measure: fillDrain(128),
			thresholds: []threshold{{"fill " + micros, 0, 0.7}, {"drain " + micros, 0, 0.5}, {"RSS " + megabytes, 0, 100}}},
		{key: "fill-drain-1k", title: "fill 1 M x 1 KiB / drain", fresh: true, onceOnRabbitMQ: true, measure: fillDrain(1024),
			thresholds: []threshold{{"fill " + micros, 0, 2}, {"drain " + micros, 0, 1}}},
	}
}

func largeRows() []row {
	return []row{
		{key: "64k", title: "64 KiB bodies, transient", baseline: relay(64 << 10), measure: flow("--auto-ack", "--size", "65536"),
			thresholds: []threshold{{micros, 1.4, 0}}},
		{key: "1m", title: "1 MiB bodies, transient", baseline: relay(1 << 20), measure: flow("--auto-ack", "--size", "1048576"),
			thresholds: []threshold{{micros, 1.4, 0}}},
		{key: "topic", title: "topic exchange, 10,000 wildcard bindings", measure: flow("--exchange", "top", "--type", "topic", "--bindings", "10000", "--routing-keys", "10000", "--queues", "10", "--auto-ack"),
			thresholds: []threshold{{micros, 0, 3}}},
	}
}

func diskRows() []row {
	return []row{
		{key: "window-1", title: "confirm window 1 (fsync-bound), 1 publisher", baseline: fsyncProbe, measure: flow("--persistent", "--confirm", "1"),
			thresholds: []threshold{{micros, 1, 30}, {perSecond, 0.7, 0}}},
		{key: "window-1-50p", title: "same, 50 publishers", measure: flow("--persistent", "--confirm", "1", "-x", "50"),
			thresholds: []threshold{{micros, 0, 25}, {perSecond, 0, 40e3}}},
		{key: "latency", title: "2,000 msg/s persistent, confirm and end to end", measure: latencies,
			thresholds: []threshold{{"confirm p50 " + millis, 0, 0.30}, {"confirm p99 " + millis, 0, 1.0},
				{"end to end p50 " + millis, 0, 0.10}, {"end to end p99 " + millis, 0, 0.5}}},
	}
}

// countRows measure operations per second.
func countRows() []row {
	return []row{
		{key: "declares", title: "durable declares per second, one by one", fresh: true, measure: counted("--declares", 300, 3000, "--durable", "yes", "--keep"),
			thresholds: []threshold{{perSecond, 0, 2e3}}},
		{key: "declares-pipelined", title: "durable declares per second, pipelined", fresh: true, measure: counted("--declares", 500, 20_000, "--durable", "yes", "--keep", "--pipeline", "1000"),
			thresholds: []threshold{{perSecond, 0, 20e3}}},
		{key: "connections", title: "connections opened per second", measure: counted("--open-connections", 1000, 5000, "--parallel", "4"),
			thresholds: []threshold{{perSecond, 0, 5e3}}},
		{key: "channels", title: "channels opened per second", measure: counted("--open-channels", 4000, 100_000, "--pipeline", "100"),
			thresholds: []threshold{{perSecond, 0, 50e3}}},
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
		return res.Phases[0].rateAndCPU(""), nil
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
		fs := append(res.Phases[0].rateAndCPU("fill"), res.Phases[1].rateAndCPU("drain")...)
		return append(fs, metric{"RSS", megabytes, res.Phases[1].Broker.Peak / 1e6}), nil
	}
}

// relay measures a plain TCP relay of messages with bodies of size bytes, with a large and a small
// read buffer. The cheaper result comes first, because the threshold refers to it.
func relay(size int) func(context.Context, *runner) ([]metric, error) {
	return func(ctx context.Context, r *runner) ([]metric, error) {
		var fs []metric
		for _, buffer := range []int{1 << 20, 64 << 10} {
			res, err := r.generate(ctx, nil, "--relay", "--relay-buffer", strconv.Itoa(buffer), "--size",
				strconv.Itoa(size), "--time", r.duration.String())
			if err != nil {
				return nil, err
			}
			fs = append(fs, metric{fmt.Sprintf("reads of %d KiB", buffer>>10), micros, res.Phases[0].Broker.Micros})
		}
		slices.SortFunc(fs, func(a, b metric) int { return cmp.Compare(a.value, b.value) })
		return fs, nil
	}
}

func fsyncProbe(ctx context.Context, r *runner) ([]metric, error) {
	res, err := r.generate(ctx, nil, "--fsync-probe", r.scratch, "--time", r.duration.String())
	if err != nil {
		return nil, err
	}
	return res.Phases[0].rateAndCPU(""), nil
}

func latencies(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	res, err := r.generate(ctx, b, "--persistent", "--confirm", "1000", "--qos", "1000", "--rate", "2000", "--time", (r.duration + time.Second).String(), "--warmup", "1s")
	if err != nil {
		return nil, err
	}
	f := res.Phases[0].Flow
	if f == nil || f.Confirm == nil || f.EndToEnd == nil {
		return nil, fmt.Errorf("no latencies were measured")
	}
	return []metric{
		{"confirm p50", millis, f.Confirm.P50}, {"confirm p99", millis, f.Confirm.P99},
		{"end to end p50", millis, f.EndToEnd.P50}, {"end to end p99", millis, f.EndToEnd.P99},
	}, nil
}

// counted measures a fixed number of operations: slow on RabbitMQ and fast on Leveret.
func counted(flag string, slow, fast int, args ...string) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		res, err := r.generate(ctx, b, append([]string{flag, strconv.Itoa(b.pickCount(slow, fast))}, args...)...)
		if err != nil {
			return nil, err
		}
		return res.Phases[0].rateAndCPU(""), nil
	}
}
