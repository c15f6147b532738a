package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// natsProducts returns NATS JetStream with its defaults, with which it acknowledges a message before it
// is on disk, and with an fsync before each acknowledgement.
func natsProducts(server string) []*product {
	if abs, err := filepath.Abs(server); err == nil && strings.ContainsRune(server, filepath.Separator) {
		server = abs // a broker runs in its own directory
	}
	return []*product{{name: "NATS", isNATS: true, binary: server},
		{name: "NATS, fsync", isNATS: true, binary: server, natsOptions: "sync_interval: always"}}
}

// natsCluster returns the products for the nodes of a NATS cluster. Each is named after its index.
func natsCluster(p *product, size int) (nodes []*product, _ error) {
	addresses, err := freeAddresses(size)
	for i, addr := range addresses {
		command := func(dir string, on ports) (*exec.Cmd, func(), error) {
			config := fmt.Sprintf("server_name: \"%d\"\nlisten: %q\njetstream {\nstore_dir: %q\n%s\n}\n",
				i, address(on.amqp), dir, p.natsOptions)
			config += fmt.Sprintf("cluster {\nname: bench\nlisten: %q\nroutes: [\"nats://%s\"]\n}\n",
				addr, strings.Join(addresses, `", "nats://`))
			file := filepath.Join(dir, "nats.conf")
			return exec.Command(p.binary, "--config", file), nil, os.WriteFile(file, []byte(config), 0o600)
		}
		nodes = append(nodes, &product{name: "a NATS node", isNATS: true, command: command})
	}
	return nodes, err
}

const (
	natsName    = "bench" // of the stream, its subject and its consumer
	natsTimeout = time.Minute
)

// A natsQueue is the closest match to a quorum queue: a replicated stream with work-queue retention
// and a durable consumer with explicit acknowledgements.
type natsQueue struct {
	leader *broker // of the stream; all clients connect to it
}

func dialNATS(b *broker, options ...jetstream.JetStreamOpt) (jetstream.JetStream, error) {
	c, err := nats.Connect("nats://"+address(b.amqp), nats.NoReconnect())
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(c, options...)
	if err != nil {
		c.Close()
	}
	return js, err
}

// newNATSQueue creates the queue. It retries until the cluster has elected its leaders.
func newNATSQueue(ctx context.Context, n cluster) (*natsQueue, error) {
	js, err := dialNATS(n[0])
	if err != nil {
		return nil, err
	}
	defer js.Conn().Close()
	for began := time.Now(); ; {
		leader, err := createNATSStream(ctx, js, len(n))
		if err == nil {
			return &natsQueue{n[leader]}, nil
		}
		if time.Since(began) > natsTimeout || sleep(ctx, 100*time.Millisecond) != nil {
			return nil, fmt.Errorf("create the NATS stream: %w", err)
		}
	}
}

func createNATSStream(ctx context.Context, js jetstream.JetStream, replicas int) (leader int, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // a cluster without a leader may not reply
	defer cancel()
	s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: natsName, Storage: jetstream.FileStorage,
		Retention: jetstream.WorkQueuePolicy, Replicas: replicas})
	if err != nil {
		return 0, err
	}
	_, err = s.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{Durable: natsName,
		AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: prefetch})
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(s.CachedInfo().Cluster.Leader)
}

// consume acknowledges messages on a new connection and calls delivered for each, until stop is called.
func (q *natsQueue) consume(ctx context.Context, limit int, delivered func()) (stop func(), _ error) {
	js, err := dialNATS(q.leader)
	if err != nil {
		return nil, err
	}
	var running jetstream.ConsumeContext
	c, err := js.Consumer(ctx, natsName, natsName)
	if err == nil {
		running, err = c.Consume(func(m jetstream.Msg) {
			if m.Ack() == nil {
				delivered()
			}
		}, jetstream.PullMaxMessages(limit))
	}
	if err != nil {
		js.Conn().Close()
		return nil, err
	}
	return func() {
		closed := running.Closed()
		running.Stop()
		<-closed
		js.Conn().Close()
	}, nil
}

// publish calls drive with a function that publishes one message, and waits for all acknowledgements.
// It calls confirmed with the latency of each.
func (q *natsQueue) publish(ctx context.Context, w workload, confirmed func(time.Duration),
	drive func(send func() error) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	began, window := time.Now(), make(chan struct{}, w.window)
	js, err := dialNATS(q.leader, jetstream.WithPublishAsyncTimeout(natsTimeout),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { fail(err) }),
		jetstream.WithPublishAsyncAckHandler(func(_ jetstream.JetStream, m *nats.Msg, _ *jetstream.PubAck) {
			confirmed(time.Since(began) - time.Duration(binary.BigEndian.Uint64(m.Data)))
			<-window
		}))
	if err != nil {
		return err
	}
	defer js.Conn().Close()
	acquire := func() error {
		select {
		case window <- struct{}{}:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	err = drive(func() error {
		if err := acquire(); err != nil {
			return err
		}
		body := make([]byte, w.size)
		binary.BigEndian.PutUint64(body, uint64(time.Since(began)))
		_, err := js.PublishAsync(natsName, body)
		return err
	})
	for i := 0; i < w.window && err == nil; i++ {
		err = acquire()
	}
	return err
}

// flow runs a workload with one queue, and reports it as the load generator would.
func (q *natsQueue) flow(ctx context.Context, w workload, warmup, duration time.Duration) (phase, error) {
	from := time.Now().Add(warmup)
	measuring := func() bool { d := time.Since(from); return d >= 0 && d < duration }
	var delivered atomic.Uint64
	stop, err := q.consume(ctx, prefetch, func() {
		if measuring() {
			delivered.Add(1)
		}
	})
	if err != nil {
		return phase{}, err
	}
	defer stop()
	var mu sync.Mutex
	var latencies []float64 // guarded by mu
	err = q.publish(ctx, w, func(d time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		if measuring() {
			latencies = append(latencies, milliseconds(d))
		}
	}, func(send func() error) error { return pace(ctx, w.rate, warmup+duration, send) })
	mu.Lock()
	defer mu.Unlock()
	if err != nil {
		return phase{}, err
	}
	if latencies == nil || delivered.Load() == 0 {
		return phase{}, errNoFlow
	}
	return phase{Rate: float64(delivered.Load()) / duration.Seconds(), Flow: &flowStats{
		PublishedRate: float64(len(latencies)) / duration.Seconds(),
		Confirm:       &latency{quantile(latencies, 0.5), quantile(latencies, 0.99)}}}, nil
}

// natsWorkers measures how fast consumers that pull one message at a time drain count messages.
func natsWorkers(ctx context.Context, n cluster, count int) ([]metric, error) {
	q, err := newNATSQueue(ctx, n)
	if err != nil {
		return nil, err
	}
	err = q.publish(ctx, workload{size: 128, window: 1000}, func(time.Duration) {}, func(send func() error) error {
		for range count {
			if err := send(); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	var stops []func()
	defer func() {
		for _, stop := range stops {
			stop()
		}
	}()
	return n.timed("", count, 0, func() error {
		var delivered atomic.Int64
		drained := make(chan struct{})
		for range workerCount {
			stop, err := q.consume(ctx, 1, func() {
				if delivered.Add(1) == int64(count) {
					close(drained)
				}
			})
			if err != nil {
				return err
			}
			stops = append(stops, stop)
		}
		select {
		case <-drained:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(natsTimeout):
			return errors.New("NATS did not deliver all messages within " + natsTimeout.String())
		}
	})
}
