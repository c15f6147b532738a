package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"
)

// stateRows measure memory, open files, disk space and startup time.
func stateRows() []row {
	return []row{
		{key: "fill-drain", title: "fill 1 M persistent, confirms / drain with acks", fresh: true, onceOnRabbitMQ: true, measure: fillDrain(128)},
		{key: "fill-drain-1k", title: "fill 1 M x 1 KiB / drain", fresh: true, onceOnRabbitMQ: true, measure: fillDrain(1024)},
		{key: "idle-connections", title: "1,000 idle connections: RSS, anonymous memory each", fresh: true, onceOnRabbitMQ: true, measure: idleConnections},
		{key: "idle-queues", title: "10,000 idle durable queues: RSS, anonymous memory each, open files", fresh: true, measure: idleQueues},
		{key: "cold-start", title: "cold start to accepting AMQP", fresh: true, onceOnRabbitMQ: true, measure: coldStart},
		{key: "restart", title: "restart with 1 M persistent 1 KiB after kill -9: warm, cold page cache", fresh: true, once: true, measure: restart},
		{key: "backlog", title: "backlog of 10 M x 128 B: RSS, restart, RSS after", fresh: true, once: true, leveretOnly: true, measure: backlog},
		{key: "stuck-head", title: "disk while one unacked message stays and 3 M pass", fresh: true, once: true, leveretOnly: true, measure: stuckHead},
	}
}

// settleTime is how long memory usage may take to settle after the load has ended.
const settleTime = "3s"

func idleConnections(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	const n = 1000
	res, err := r.generate(ctx, b, "--open-connections", strconv.Itoa(n), "--parallel", "4", "--hold", settleTime)
	if err != nil {
		return nil, err
	}
	p := res.Phases[0].Broker
	return []metric{{"RSS", megabytes, p.RSS / 1e6}, {"each", kilobytes, (p.Anon - p.AnonBefore) / n / 1e3}}, nil
}

func idleQueues(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	n := b.pickCount(1000, 10_000)
	res, err := r.generate(ctx, b, "--declares", strconv.Itoa(n), "--durable", "yes", "--keep", "--pipeline", "1000", "--hold", settleTime)
	if err != nil {
		return nil, err
	}
	p := res.Phases[0].Broker
	fs := []metric{{"RSS", megabytes, p.RSS / 1e6},
		{"each", kilobytes, (p.Anon - p.AnonBefore) / float64(n) / 1e3}, {"open", files, p.Files}}
	if n < 10_000 {
		fs[0].name = fmt.Sprintf("RSS of %d", n)
	}
	return fs, nil
}

// coldStart measures a startup on an empty directory. The binary is in the page cache because it
// has run before.
func coldStart(ctx context.Context, _ *runner, b *broker) ([]metric, error) {
	if err := b.stop(); err != nil {
		return nil, err
	}
	if err := errors.Join(b.remove(), os.Mkdir(b.dir, 0o755)); err != nil {
		return nil, err
	}
	took, err := b.start(ctx)
	if err != nil {
		return nil, err
	}
	return []metric{{"", millis, float64(took.Microseconds()) / 1e3}}, nil
}

// restart measures recovery after SIGKILL with a million messages, first with the files in the page
// cache and then without. The queue is refilled between the two, because a recovery leaves less
// work for the next one.
func restart(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	var fs []metric
	for _, cold := range []bool{false, true} {
		if err := r.fill(ctx, b, 1_000_000, 1024); err != nil {
			return nil, err
		}
		took, err := b.restart(ctx, cold)
		if err != nil {
			return nil, err
		}
		if b.product.isRabbitMQ { // the rest would take five more minutes
			return []metric{{"warm", seconds, took.Seconds()}}, nil
		}
		if err := r.drain(ctx, b, 1_000_000, 1024); err != nil {
			return nil, err
		}
		name := "warm"
		if cold {
			name = "cold"
		}
		fs = append(fs, metric{name, seconds, took.Seconds()})
	}
	return fs, nil
}

// restart kills the broker and starts it again. If cold is set, it first drops the broker's files
// from the page cache.
func (b *broker) restart(ctx context.Context, cold bool) (time.Duration, error) {
	if err := b.kill(); err != nil {
		return 0, err
	}
	if cold {
		if err := dropPageCache(b.dir); err != nil {
			return 0, err
		}
	}
	return b.start(ctx)
}

// fill publishes n persistent messages to an empty queue.
func (r *runner) fill(ctx context.Context, b *broker, n, size int) error {
	_, err := r.generate(ctx, b, "--fill", "--keep", "--persistent", "--confirm", "2000", "--size", strconv.Itoa(size), "--messages", strconv.Itoa(r.scaled(n)), "--grace", "60s")
	return err
}

// drain consumes the messages that fill has published, and fails if some are
// missing.
func (r *runner) drain(ctx context.Context, b *broker, n, size int) error {
	res, err := r.generate(ctx, b, "--drain", "--qos", "2000", "--size", strconv.Itoa(size), "--grace", "60s")
	if err != nil {
		return err
	}
	if got, want := res.Phases[0].Messages, uint64(r.scaled(n)); got < want {
		return fmt.Errorf("%d of %d confirmed messages survived kill -9", got, want)
	}
	return nil
}

func backlog(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	const n, size = 10_000_000, 128
	if err := r.fill(ctx, b, n, size); err != nil {
		return nil, err
	}
	before, err := b.rss(ctx, r)
	if err != nil {
		return nil, err
	}
	took, err := b.restart(ctx, false)
	if err != nil {
		return nil, err
	}
	after, err := b.rss(ctx, r)
	if err != nil {
		return nil, err
	}
	if err := r.drain(ctx, b, n, size); err != nil {
		return nil, err
	}
	return []metric{{"RSS", megabytes, before}, {"restart", seconds, took.Seconds()}, {"RSS after", megabytes, after}}, nil
}

// rss returns the broker's resident memory in MB, as the load generator reports it.
func (b *broker) rss(ctx context.Context, r *runner) (float64, error) {
	res, err := r.generate(ctx, b, "--open-connections", "1", "--hold", settleTime)
	if err != nil {
		return 0, err
	}
	return res.Phases[0].Broker.RSS / 1e6, nil
}

// stuckHead measures the disk space while a consumer never acknowledges its
// first message. The log has to free the space of the messages after it.
func stuckHead(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	peakResult := make(chan int64, 1)
	go func() { // exits when ctx is cancelled
		var peak int64
		for ctx.Err() == nil {
			peak = max(peak, b.diskUse())
			select {
			case <-ctx.Done():
			case <-time.After(50 * time.Millisecond):
			}
		}
		peakResult <- peak
	}()
	_, err := r.generate(ctx, b, "--persistent", "--confirm", "1000", "--qos", "1000", "--hold-first", "--messages", strconv.Itoa(r.scaled(3_000_000)), "--grace", "60s")
	end := b.diskUse()
	cancel()
	peak := <-peakResult
	return []metric{{"at most", megabytes, float64(peak) / 1e6}, {"at the end", megabytes, float64(end) / 1e6}}, err
}
