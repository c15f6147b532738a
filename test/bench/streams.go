package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/test/streamload"
)

// streamRows returns the stream benchmarks. The publisher keeps 10,000 messages unconfirmed.
func streamRows() []streamRow {
	write := func(rate, cpu float64) []threshold {
		return []threshold{{"write " + perSecond, rate, 0}, {"write " + micros, cpu, 0},
			{"read " + perSecond, 1, 0}, {"read " + micros, 1.5, 0}}
	}
	small, large := writeAndRead(128, 100, 2_000_000, 5), writeAndRead(1024, 100, 300_000, 0)
	single := writeAndRead(128, 1, 300_000, 0)
	memory := []threshold{{"peak RSS " + megabytes, 0, 200}}
	return append([]streamRow{
		{key: "small", title: "128 B, one node", nodes: 1, measure: small, thresholds: write(4, 0.1)},
		{key: "large", title: "1 KiB, one node", nodes: 1, measure: large, thresholds: write(1, 0.3)},
		{key: "single", title: "128 B, one per frame, one node", nodes: 1, measure: single, thresholds: write(3, 0.25)},
		{key: "small-3", title: "128 B, three replicas", nodes: 3, measure: small, thresholds: write(2, 0.25)},
		{key: "large-3", title: "1 KiB, three replicas", nodes: 3, measure: large, thresholds: write(1, 0.3)},
		{key: "single-3", title: "128 B, one per frame, three replicas", nodes: 3, measure: single, thresholds: write(3, 0.25)},
		{key: "memory", title: "10 GB, ten readers, one node", nodes: 1, optional: true, once: true, measure: tenReaders, thresholds: memory},
		{key: "memory-3", title: "10 GB, ten readers, three replicas", nodes: 3, optional: true, once: true, measure: tenReaders, thresholds: memory},
		{key: "start", title: "start with 10 GB, cold page cache", nodes: 1, optional: true, once: true, measure: coldStreamStart},
		{key: "catch-up", title: "a third replica copies 10 GB at half the publish rate", nodes: 3, optional: true, once: true, measure: catchUp,
			thresholds: []threshold{{"growth meanwhile " + percent, 0, 100*maxCatchUpGrowth - 1}}},
		{key: "converted", title: "128 B, read by the other protocol", nodes: 1, optional: true, measure: convertedReads,
			thresholds: []threshold{{"AMQP to stream " + micros, 0, 1}, {"stream to AMQP " + micros, 0, 1}}},
		{key: "amqp", title: "128 B, AMQP 0-9-1 only", nodes: 1, optional: true, amqp: true, measure: amqpStream,
			thresholds: []threshold{{"fill " + micros, 1.03, 0}, {"drain " + micros, 1.03, 0}}},
	}, kafkaRows()...)
}

// writeTail is how long the CPU time is still counted after the last confirm, because followers
// and segment files lag behind.
const writeTail = 500 * time.Millisecond

// timed runs work, which handles count messages, and returns the rate and all nodes' CPU time per
// message.
func (n cluster) timed(name string, count int, settle time.Duration, work func() error) ([]metric, error) {
	before, err := n.cpu()
	if err != nil {
		return nil, err
	}
	began := time.Now()
	if err := work(); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	took := time.Since(began)
	time.Sleep(settle)
	after, err := n.cpu()
	var cpu time.Duration
	for i := range after {
		cpu += after[i] - before[i]
	}
	return []metric{{name, perSecond, float64(count) / took.Seconds()},
		{name, micros, float64(cpu.Microseconds()) / float64(count)}}, err
}

// streamLoad returns the load for a number of messages, scaled and rounded up to whole frames.
func (r *runner) streamLoad(size, batch, messages int) streamload.Load {
	return streamload.Load{Size: size, Batch: batch, Messages: (r.scaled(messages) + batch - 1) / batch * batch}
}

func (r *runner) tenGigabytes() streamload.Load { return r.streamLoad(1024, 100, 10e9/1024) }

// fillStream creates a stream and measures writing the load to it.
func (n cluster) fillStream(ctx context.Context, replicas int, l streamload.Load) (*streamload.Stream, []metric,
	error) {
	s, err := streamload.Create(ctx, address(n[0].stream), fmt.Sprint("bench-", rand.Uint32()), replicas)
	if err != nil {
		return nil, nil, err
	}
	metrics, err := n.timed("write", l.Messages, writeTail, func() error {
		_, err := s.Write(ctx, l)
		return err
	})
	return s, metrics, err
}

// writeAndRead fills a stream and reads it from its leader several times, because one pass is too
// short for the kernel's CPU ticks of 10 ms. If passes is 0, it reads once without measuring.
func writeAndRead(size, batch, messages, passes int) func(context.Context, *runner, cluster) ([]metric, error) {
	return func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
		l := r.streamLoad(size, batch, messages)
		s, metrics, err := n.fillStream(ctx, len(n), l)
		if err != nil {
			return nil, err
		}
		read, err := n.timed("read", l.Messages*passes, 0, func() (err error) {
			for i := 0; i < max(passes, 1) && err == nil; i++ {
				err = s.Read(ctx, 0, l.Messages, size)
			}
			return err
		})
		if passes > 0 {
			metrics = append(metrics, read...)
		}
		return metrics, errors.Join(err, s.Delete(ctx))
	}
}

// tenReaders reads a long stream with ten consumers, which are spread over the replicas. They start
// one after the other, so that they are at different offsets.
func tenReaders(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	l := r.tenGigabytes()
	s, metrics, err := n.fillStream(ctx, len(n), l)
	if err != nil {
		return nil, err
	}
	var errs [10]error
	read, err := n.timed("read", len(errs)*l.Messages, 0, func() error {
		var readers sync.WaitGroup
		for i := range errs {
			readers.Go(func() { errs[i] = s.Read(ctx, i%len(n), l.Messages, l.Size) })
			time.Sleep(time.Duration(r.scale * float64(time.Second)))
		}
		readers.Wait()
		return errors.Join(errs[:]...)
	})
	if err != nil {
		return nil, err
	}
	peak, err := n.peakRSS()
	return slices.Concat(metrics, read, []metric{peak}), err
}

// peakRSS returns the highest resident memory that any one Leveret node has had.
func (n cluster) peakRSS() (metric, error) {
	m := metric{"peak RSS", megabytes, 0}
	for _, b := range n {
		kiB, err := b.procValue("status", "VmHWM:")
		if err != nil {
			return m, err
		}
		m.value = max(m.value, kiB*1024/1e6)
	}
	return m, nil
}

// procValue returns the number after a label in one of the process's files in /proc.
func (b *broker) procValue(file, label string) (float64, error) {
	return procValue(b.pid(), file, label)
}

func procValue(pid int, file, label string) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, err
	}
	words := strings.Fields(string(text))
	i := slices.Index(words, label)
	if i < 0 || i+1 == len(words) {
		return 0, fmt.Errorf("/proc/%d/%s has no value %s", pid, file, label)
	}
	return strconv.ParseFloat(words[i+1], 64)
}

// coldStreamStart measures a restart until the stream has confirmed a message, and what the node has
// read by then: through system calls, and from the disk, which includes the kernel's readahead.
func coldStreamStart(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	b, l := n[0], r.tenGigabytes()
	s, _, err := n.fillStream(ctx, 1, l)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(b.stop(), dropPageCache(b.dir)); err != nil {
		return nil, err
	}
	began := time.Now()
	if _, err := b.start(ctx); err != nil {
		return nil, err
	}
	if _, err := s.Write(ctx, streamload.Load{Size: l.Size, Batch: 1, Messages: 1, First: l.Messages}); err != nil {
		return nil, err
	}
	took := time.Since(began)
	read, err1 := b.procValue("io", "rchar:")
	disk, err2 := b.procValue("io", "read_bytes:")
	peak, err3 := n.peakRSS()
	return []metric{{"first confirm", seconds, took.Seconds()}, {"read", megabytes, read / 1e6},
			{"read from disk", megabytes, disk / 1e6}, peak},
		errors.Join(err1, err2, err3, s.Read(ctx, 0, l.Messages+1, l.Size))
}

// maxCatchUpGrowth is how many times the stream's initial size the publisher of catchUp adds at most,
// so that a slow replica cannot fill the disk. The row misses its target if the publisher gets that far,
// because the replica has then caught up only on an idle stream.
const maxCatchUpGrowth = 2

// catchUp fills a stream with two replicas and adds a third, while a publisher continues at half the
// rate of the fill.
func catchUp(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	l := r.tenGigabytes()
	s, metrics, err := n.fillStream(ctx, 2, l)
	if err != nil {
		return nil, err
	}
	empty := slices.IndexFunc(n, func(b *broker) bool {
		return !slices.Contains(s.Nodes, "localhost:"+strconv.Itoa(b.stream))
	})
	filled := l.Messages
	l.First, l.Messages, l.Rate = filled, maxCatchUpGrowth*filled, int(metrics[0].value/2)
	publishing, stop := context.WithCancel(ctx)
	defer stop()
	var publisher sync.WaitGroup
	var latencies []time.Duration
	var writeErr error
	publisher.Go(func() {
		if latencies, writeErr = s.Write(publishing, l); publishing.Err() != nil {
			writeErr = nil
		}
	})
	began := time.Now()
	err = n[0].addReplica(ctx, s.Name, fmt.Sprintf("n%d@127.0.0.1", empty))
	took := time.Since(began).Seconds()
	stop()
	publisher.Wait()
	peak, peakErr := n.peakRSS()
	written := len(latencies) * l.Batch
	if err := errors.Join(err, writeErr, peakErr); err != nil {
		return nil, err
	}
	s.Nodes = []string{address(n[empty].stream)}
	return []metric{metrics[0], {"write meanwhile", perSecond, float64(written) / took}, {"caught up", seconds, took},
			{"growth meanwhile", percent, 100 * float64(written) / float64(filled)}, peak},
		s.Read(ctx, 0, filled+written, l.Size)
}

// addReplica adds a replica to a stream, and waits until it has caught up: until it has everything
// that was committed at the previous look.
func (b *broker) addReplica(ctx context.Context, stream, node string) error {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	tool := func(args ...string) ([]byte, error) {
		cmd := exec.CommandContext(ctx, b.product.binary, append(args, "--data-dir", filepath.Join(b.dir, "data"))...)
		var stderr strings.Builder
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		if err != nil {
			err = fmt.Errorf("%v: %w: %s", args, err, &stderr)
		}
		return out, err
	}
	if _, err := tool("streams", "add_replica", stream, node); err != nil {
		return err
	}
	for goal := math.Inf(1); ; time.Sleep(250 * time.Millisecond) {
		var replicas []map[string]any
		out, err := tool("streams", "stream_status", stream, "--formatter", "json")
		if err == nil {
			err = json.Unmarshal(out, &replicas)
		}
		if err != nil {
			return err
		}
		var highest float64
		for _, replica := range replicas {
			committed, _ := replica["committed_offset"].(float64) // a replica that is starting has none
			if replica["node"] == node && committed >= goal {
				return nil
			}
			highest = max(highest, committed)
		}
		if highest > 0 {
			goal = highest
		}
	}
}

// convertedReads writes a stream with each protocol, and reads it with the other.
func convertedReads(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	l := r.streamLoad(128, 100, 2_000_000)
	if _, err := r.generate(ctx, n[0], append(amqpStreamFlags(), "--fill", "--messages", strconv.Itoa(l.Messages))...); err != nil {
		return nil, err
	}
	s, err := streamload.Find(ctx, address(n[0].stream), "bench-0", 1)
	if err != nil {
		return nil, err
	}
	time.Sleep(writeTail)
	metrics, err := n.timed("AMQP to stream", l.Messages, 0, func() error { return s.Read(ctx, 0, l.Messages, 0) })
	if err != nil {
		return nil, err
	}
	if s, err = streamload.Create(ctx, address(n[0].stream), "native-0", 1); err == nil {
		_, err = s.Write(ctx, l)
	}
	if err != nil {
		return nil, err
	}
	time.Sleep(writeTail)
	drained, err := r.drainStream(ctx, n[0], "native-%d", l.Messages, "stream to AMQP")
	return append(metrics, drained...), err
}

// amqpStreamFlags returns the load generator's flags for a stream that it uses with AMQP 0-9-1.
func amqpStreamFlags() []string {
	return []string{"--persistent", "--confirm", "1000", "--qos", "1000", "--multi-ack", "100", "--grace", "60s",
		"--queue-args", "x-queue-type=stream", "--consumer-args", "x-stream-offset=first"}
}

// drainStream measures reading all messages of a stream with AMQP 0-9-1.
func (r *runner) drainStream(ctx context.Context, b *broker, pattern string, count int, name string) ([]metric, error) {
	res, err := r.generate(ctx, b, append(amqpStreamFlags(), "--drain", "--queue-pattern", pattern)...)
	if err != nil {
		return nil, err
	}
	if got := res.Phases[0].Messages; got != uint64(count) {
		return nil, fmt.Errorf("the AMQP consumer received %d of %d messages", got, count)
	}
	return res.Phases[0].rateAndCPU(name), nil
}

// amqpStream fills and reads a stream with AMQP 0-9-1.
func amqpStream(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	return fillDrain(128, "--queue-args", "x-queue-type=stream", "--consumer-args", "x-stream-offset=first")(ctx, r, n[0])
}
