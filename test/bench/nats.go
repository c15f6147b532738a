package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/leveretmq/leveret/test/streamload"
)

// natsProducts returns NATS JetStream with its defaults, with which it acknowledges a message before it
// is on disk, and with an fsync before each acknowledgement.
func natsProducts(server string) []*product {
	if abs, err := filepath.Abs(server); err == nil && strings.ContainsRune(server, filepath.Separator) {
		server = abs // a broker runs in its own directory
	}
	return []*product{{name: natsName, isNATS: true, binary: server},
		{name: natsFsyncName, isNATS: true, binary: server, natsOptions: "sync_interval: always"}}
}

// natsCluster returns the products for the nodes of a NATS cluster. Each is named after its index.
func natsCluster(p *product, size int) (nodes []*product, _ error) {
	addresses, err := freeAddresses(size)
	for i, addr := range addresses {
		command := func(dir string, on ports) (*exec.Cmd, func(), error) {
			config := fmt.Sprintf("server_name: \"%d\"\nlisten: %q\njetstream {\nstore_dir: %q\n%s\n}\n",
				i, address(on.amqp), dir, p.natsOptions)
			if size > 1 {
				config += fmt.Sprintf("cluster {\nname: bench\nlisten: %q\nroutes: [\"nats://%s\"]\n}\n",
					addr, strings.Join(addresses, `", "nats://`))
			}
			file := filepath.Join(dir, "nats.conf")
			return exec.Command(p.binary, "--config", file), nil, os.WriteFile(file, []byte(config), 0o600)
		}
		nodes = append(nodes, &product{name: "a NATS node", isNATS: true, natsOptions: p.natsOptions, command: command})
	}
	return nodes, err
}

const (
	natsName      = "NATS"
	natsFsyncName = "NATS with fsync"
	natsTimeout   = time.Minute
)

// A natsQueue is the closest match to a quorum queue: a replicated stream with work-queue retention
// and a durable consumer with explicit acknowledgements. With retention by limits, it matches a stream, and
// its consumer does not acknowledge.
type natsQueue struct {
	name   string  // of the stream, its subject and its consumer
	leader *broker // of the stream; publishers connect to it
	sender *broker // the leader of the consumer, which NATS elects separately; consumers connect to it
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
func newNATSQueue(ctx context.Context, n cluster, name string,
	retention jetstream.RetentionPolicy) (*natsQueue, error) {
	js, err := dialNATS(n[0])
	if err != nil {
		return nil, err
	}
	defer js.Conn().Close()
	for began := time.Now(); ; {
		q, err := createNATSQueue(ctx, n, js, jetstream.StreamConfig{Name: name, Retention: retention,
			Storage: jetstream.FileStorage, Replicas: len(n)})
		if err == nil {
			return q, nil
		}
		if time.Since(began) > natsTimeout || sleep(ctx, 100*time.Millisecond) != nil {
			return nil, fmt.Errorf("create the NATS stream: %w", err)
		}
	}
}

func createNATSQueue(ctx context.Context, n cluster, js jetstream.JetStream,
	c jetstream.StreamConfig) (*natsQueue, error) {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond) // a cluster without a leader may not reply
	defer cancel()
	s, err := js.CreateStream(ctx, c)
	if err != nil {
		return nil, err
	}
	consumer := jetstream.ConsumerConfig{Durable: c.Name, MaxAckPending: defaultPrefetch}
	if c.Retention == jetstream.LimitsPolicy {
		consumer = jetstream.ConsumerConfig{Durable: c.Name, AckPolicy: jetstream.AckNonePolicy, Replicas: 1,
			MemoryStorage: true}
	}
	created, err := s.CreateOrUpdateConsumer(ctx, consumer)
	if err != nil {
		return nil, err
	}
	if len(n) == 1 {
		return &natsQueue{c.Name, n[0], n[0]}, nil
	}
	leader, err1 := strconv.Atoi(s.CachedInfo().Cluster.Leader)
	sender, err2 := strconv.Atoi(created.CachedInfo().Cluster.Leader)
	return &natsQueue{c.Name, n[leader], n[sender]}, errors.Join(err1, err2)
}

// consume acknowledges messages on a new connection and calls delivered for each, until stop is called.
func (q *natsQueue) consume(ctx context.Context, prefetch int, delivered func()) (stop func(), _ error) {
	js, err := dialNATS(q.sender)
	if err != nil {
		return nil, err
	}
	var running jetstream.ConsumeContext
	c, err := js.Consumer(ctx, q.name, q.name)
	if err == nil {
		running, err = c.Consume(func(m jetstream.Msg) {
			if c.CachedInfo().Config.AckPolicy == jetstream.AckNonePolicy || m.Ack() == nil {
				delivered()
			}
		}, jetstream.PullMaxMessages(prefetch))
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
		jetstream.WithPublishAsyncMaxPending(2*w.window), // so that the client never stalls before window is full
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
		_, err := js.PublishAsync(q.name, body)
		return err
	})
	for i := 0; i < w.window && err == nil; i++ {
		err = acquire()
	}
	return err
}

// runOnNATS reports a workload as the load generator would.
func (w workload) runOnNATS(ctx context.Context, r *runner, n cluster) (p phase, err error) {
	queues := make([]*natsQueue, w.queues)
	var errs [10]error // one for each queue that is created at a time
	var creators sync.WaitGroup
	for c := range errs {
		creators.Go(func() {
			for i := c; i < len(queues) && errs[c] == nil; i += len(errs) {
				queues[i], errs[c] = newNATSQueue(ctx, n, fmt.Sprint("bench-", i), jetstream.WorkQueuePolicy)
			}
		})
	}
	creators.Wait()
	if err := errors.Join(errs[:]...); err != nil {
		return p, err
	}
	var from, delivered atomic.Int64
	measuring := func() bool { d := time.Since(time.Unix(0, from.Load())); return d >= 0 && d < r.duration }
	for i := range w.consumers {
		stop, err := queues[i%w.queues].consume(ctx, cmp.Or(w.prefetch, defaultPrefetch), func() {
			if measuring() {
				delivered.Add(1)
			}
		})
		if err != nil {
			return p, err
		}
		defer stop()
	}
	latencies, publishers := make([][]time.Duration, w.publishers), make([]func() error, w.publishers)
	for i := range publishers {
		publishers[i] = func() error {
			return queues[i%w.queues].publish(ctx, w, func(d time.Duration) {
				if measuring() {
					latencies[i] = append(latencies[i], d)
				}
			}, func(send func() error) error { return pace(ctx, w.rate, r.warmup()+r.duration, send) })
		}
	}
	from.Store(time.Now().Add(r.warmup()).UnixNano())
	cores, err := n.coresDuring(ctx, r, publishers...)
	if err != nil {
		return p, err
	}
	all, rate := slices.Concat(latencies...), float64(delivered.Load())/r.duration.Seconds()
	if len(all) == 0 || rate == 0 {
		return p, errNoFlow
	}
	return phase{Rate: rate, Broker: &process{Micros: 1e6 * sum(cores) / rate},
		Flow: &flowStats{PublishedRate: float64(len(all)) / r.duration.Seconds(), Confirm: latencyOf(all)}}, nil
}

// fill publishes count messages with the stream client's window, and returns their latencies.
func (q *natsQueue) fill(ctx context.Context, size, count int) ([]time.Duration, error) {
	var latencies []time.Duration
	err := q.publish(ctx, workload{size: size, window: streamload.DefaultWindow},
		func(d time.Duration) { latencies = append(latencies, d) },
		func(send func() error) (err error) {
			for i := 0; i < count && err == nil; i++ {
				err = send()
			}
			return err
		})
	if err != nil {
		return nil, err
	}
	return latencies, nil
}

// warmUpNATS is warmUp for NATS.
func warmUpNATS(ctx context.Context, n cluster, size, count int) error {
	q, err := newNATSQueue(ctx, n, "warm-up", jetstream.LimitsPolicy)
	if err == nil {
		_, err = q.fill(ctx, size, count)
	}
	if err != nil {
		return err
	}
	js, err := dialNATS(q.leader)
	if err != nil {
		return err
	}
	defer js.Conn().Close()
	return errors.Join(sleep(ctx, writeTail), js.DeleteStream(ctx, q.name))
}

// natsWriteAndRead is writeAndRead for NATS, which gets each message on its own.
func natsWriteAndRead(ctx context.Context, r *runner, n cluster, size int) ([]metric, error) {
	count := r.scaled(60_000)
	if n[0].product.natsOptions != "" { // a standalone node syncs each message on its own
		count = r.scaled(8000 * len(n))
	}
	if err := warmUpNATS(ctx, n, size, count/4); err != nil {
		return nil, err
	}
	q, err := newNATSQueue(ctx, n, benchQueue, jetstream.LimitsPolicy)
	if err != nil {
		return nil, err
	}
	write, err := n.timedWrite("write", count, func() ([]time.Duration, error) { return q.fill(ctx, size, count) })
	if err != nil {
		return nil, err
	}
	read, err := q.drain(ctx, n, "read", count, 1, defaultPrefetch)
	return append(write, read...), err
}

// natsWorkers measures how fast consumers that pull one message at a time drain count messages.
func natsWorkers(ctx context.Context, n cluster, count int) ([]metric, error) {
	q, err := newNATSQueue(ctx, n, benchQueue, jetstream.WorkQueuePolicy)
	if err == nil {
		_, err = q.fill(ctx, 128, count)
	}
	if err != nil {
		return nil, err
	}
	return q.drain(ctx, n, "", count, workerCount, 1)
}

// drain measures the delivery of count messages.
func (q *natsQueue) drain(ctx context.Context, n cluster, name string, count, consumers, prefetch int) ([]metric,
	error) {
	var stops []func()
	defer func() {
		for _, stop := range stops {
			stop()
		}
	}()
	return n.timed(name, count, 0, func() error {
		var delivered atomic.Int64
		drained := make(chan struct{})
		for range consumers {
			stop, err := q.consume(ctx, prefetch, func() {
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
