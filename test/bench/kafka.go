package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/test/harness/kafkaload"
	"github.com/leveretmq/leveret/test/streamload"
)

// kafkaRows returns the benchmarks of the Kafka front end. They compare it with Leveret's stream protocol.
func kafkaRows() []streamRow {
	versus := []threshold{{"produce to publish CPU " + times, 0, 1.5}, {"fetch to read CPU " + times, 0, 1.5}}
	small, large := bothProtocols(128, 100, 10_000, 2_000_000, 10), bothProtocols(1024, 100, 10_000, 300_000, 10)
	five := bothProtocols(128, 100, 500, 1_000_000, 10) // an idempotent client has five requests in flight
	var converted []threshold
	for _, name := range []string{"AMQP to Kafka", "stream to Kafka", "Kafka to stream", "Kafka to AMQP"} {
		converted = append(converted, threshold{name + " " + micros, 0, 1})
	}
	inTime := []threshold{{"all join " + seconds, 0, 45}, {"one leaves " + seconds, 0, 45}} // the session timeout
	committing := againstIdempotent(keyedLoad{name: "transactional", transactional: true})
	compacted := againstIdempotent(keyedLoad{name: "compacted", config: map[string]*string{"cleanup.policy": new("compact")}})
	keepsUp := []threshold{{"time to idempotent " + times, 0, 1.25}} // 80% of the rate
	rows := []streamRow{
		{key: "kafka-small", title: "Kafka, 128 B, one node", nodes: 1, measure: small, thresholds: versus},
		{key: "kafka-large", title: "Kafka, 1 KiB, one node", nodes: 1, measure: large, thresholds: versus},
		{key: "kafka-five", title: "Kafka, 128 B, five batches in flight, one node", nodes: 1, measure: five, thresholds: versus},
		{key: "kafka-small-3", title: "Kafka, 128 B, three replicas", nodes: 3, measure: small, thresholds: versus},
		{key: "kafka-large-3", title: "Kafka, 1 KiB, three replicas", nodes: 3, measure: large, thresholds: versus},
		{key: "kafka-transactions", title: "Kafka, a commit every 100 ms, one node", nodes: 1, measure: committing, thresholds: keepsUp},
		{key: "kafka-transactions-3", title: "Kafka, a commit every 100 ms, three replicas", nodes: 3, measure: committing, thresholds: keepsUp},
		{key: "kafka-compaction", title: "Kafka, a compacted topic, one node", nodes: 1, measure: compacted, thresholds: keepsUp},
		{key: "kafka-compaction-3", title: "Kafka, a compacted topic, three replicas", nodes: 3, measure: compacted, thresholds: keepsUp},
		{key: "kafka-converted", title: "Kafka, 128 B, read by another protocol", nodes: 1, measure: convertedKafkaReads, thresholds: converted},
		{key: "kafka-rebalance", title: "Kafka, 1,000 partitions and 100 members, one node", nodes: 1, once: true, measure: rebalance, thresholds: inTime},
		{key: "kafka-rebalance-3", title: "Kafka, 1,000 partitions and 100 members, three replicas", nodes: 3, once: true, measure: rebalance, thresholds: inTime},
	}
	for i := range rows {
		rows[i].optional, rows[i].kafka = true, true
	}
	return rows
}

// bothProtocols writes and reads the same load with the stream protocol and then with Kafka's, on the same
// nodes. It reads several times, because one pass is too short for the kernel's CPU ticks.
func bothProtocols(size, batch, window, messages, passes int) func(context.Context, *runner, cluster) ([]metric,
	error) {
	return func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
		l := r.streamLoad(size, batch, messages)
		l.Window = window
		// Otherwise the first protocol alone would pay for growing the heap and creating the log's files.
		if _, err := writeAndRead(size, batch, messages/4, 0)(ctx, r, n); err != nil {
			return nil, err
		}
		reads := func(name string, read func() error) ([]metric, error) {
			return n.timed(name, l.Messages*passes, 0, func() (err error) {
				for i := 0; i < passes && err == nil; i++ {
					err = read()
				}
				return err
			})
		}
		s, write, err := n.fillStream(ctx, len(n), l)
		if err != nil {
			return nil, err
		}
		read, err := reads("read", func() error { return s.Read(ctx, 0, l.Messages, size) })
		if err != nil {
			return nil, err
		}
		t, err := n.createTopic(ctx, "bench", 1)
		if err != nil {
			return nil, err
		}
		produce, err := n.timed("produce", l.Messages, writeTail, func() error { return t.write(ctx, l) })
		if err != nil {
			return nil, err
		}
		fetch, err := reads("fetch", func() error { return t.read(ctx, l.Messages) })
		if err != nil {
			return nil, err
		}
		write[0].name, write[1].name = "publish", "publish"
		return slices.Concat(write, produce, []metric{{"produce to publish CPU", times, produce[1].value / write[1].value}},
			read, fetch, []metric{{"fetch to read CPU", times, fetch[1].value / read[1].value}}), nil
	}
}

// convertedKafkaReads reads with Kafka's protocol what the two other protocols wrote, and the reverse.
func convertedKafkaReads(ctx context.Context, r *runner, n cluster) (metrics []metric, err error) {
	l := r.streamLoad(128, 100, 2_000_000)
	l.Window = 10_000
	measure := func(name string, read func() error) error {
		time.Sleep(writeTail)
		measured, err := n.timed(name, l.Messages, 0, read)
		metrics = append(metrics, measured...)
		return err
	}
	if _, err := r.generate(ctx, n[0], append(amqpStreamFlags(), "--fill", "--messages", strconv.Itoa(l.Messages))...); err != nil {
		return nil, err
	}
	s, _, err := n.fillStream(ctx, 1, l)
	if err != nil {
		return nil, err
	}
	for _, source := range [][2]string{{"AMQP", "bench-0"}, {"stream", s.Name}} {
		t, err := n.findTopic(ctx, source[1])
		if err == nil {
			err = measure(source[0]+" to Kafka", func() error { return t.read(ctx, l.Messages) })
		}
		if err != nil {
			return nil, err
		}
	}
	// Each reader gets a topic of its own, so that it finds none of the other's conversions in a cache.
	for _, name := range []string{"for-stream", "for-amqp"} {
		t, err := n.createTopic(ctx, name, 1)
		if err == nil {
			err = t.write(ctx, l)
		}
		if err != nil {
			return nil, err
		}
	}
	if s, err = streamload.Find(ctx, address(n[0].stream), "for-stream-0", 1); err == nil {
		err = measure("Kafka to stream", func() error { return s.Read(ctx, 0, l.Messages, 0) })
	}
	if err != nil {
		return nil, err
	}
	drained, err := r.drainStream(ctx, n[0], "for-amqp-%d", l.Messages, "Kafka to AMQP")
	return append(metrics, drained...), err
}

// rebalance measures how long a group of franz-go clients with default settings takes to balance the partitions.
// The times include the broker's initial rebalance delay and the clients' heartbeat interval, of 3 s each.
func rebalance(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	members := max(2, min(r.scaled(100), 100))
	began := time.Now()
	t, err := n.createTopic(ctx, "bench", 10*members)
	if err != nil {
		return nil, err
	}
	metrics := []metric{{"create the topic", seconds, time.Since(began).Seconds()}}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	g := kafkaload.NewRebalance([]string{address(n[0].kafka)}, t.name, 10*members)
	defer g.Close()
	for i, name := range []string{"all join", "one leaves"} {
		took, err := g.Resize(ctx, members-i)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		metrics = append(metrics, metric{name, seconds, took.Seconds()})
	}
	peak, err := n.peakRSS()
	return append(metrics, peak), err
}
