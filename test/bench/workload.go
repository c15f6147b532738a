package main

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"
)

const quorumArgs = "x-queue-type=quorum"

// A workload is a steady flow of persistent messages through replicated queues. Each queue has a
// publisher and a consumer, which acknowledges each message. All clients use the leader's node.
type workload struct {
	queues int
	size   int // of a body, in bytes
	window int // unconfirmed messages per publisher
	rate   int // messages per second per publisher; 0 means no limit
}

// prefetch is the prefetch limit of a workload's consumers.
const prefetch = 1000

// warmup returns how long a workload runs before it is measured.
func (r *runner) warmup() time.Duration { return min(r.duration, time.Second) }

// run returns the result of the workload, and the CPU time of all nodes per delivery in µs. Both
// exclude the warm-up.
func (w workload) run(ctx context.Context, r *runner, n cluster) (p phase, cpu float64, err error) {
	var load func() error
	if n[0].product.isNATS {
		q, err := newNATSQueue(ctx, n)
		if err != nil {
			return p, 0, err
		}
		load = func() (err error) {
			p, err = q.flow(ctx, w, r.warmup(), r.duration)
			return err
		}
	} else {
		count := strconv.Itoa(w.queues)
		if err := r.declareQueues(ctx, n[0], w.queues, quorumArgs); err != nil {
			return p, 0, err
		}
		load = func() (err error) {
			p, err = r.steadyFlow(ctx, n[0], w, "--queues", count, "--producers", count, "--consumers", count)
			return err
		}
	}
	cores, err := n.coresDuring(ctx, r, load)
	if err != nil {
		return p, 0, err
	}
	return p, 1e6 * sum(cores) / p.Rate, nil
}

func (w workload) rateAndCPU(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	p, cpu, err := w.run(ctx, r, n)
	return []metric{{"", perSecond, p.Rate}, {"", micros, cpu}}, err
}

// coresDuring runs the loads concurrently, and returns the cores that each node uses after the warm-up.
func (n cluster) coresDuring(ctx context.Context, r *runner, loads ...func() error) ([]float64, error) {
	errs := make([]error, len(loads))
	var all sync.WaitGroup
	for i, load := range loads {
		all.Go(func() { errs[i] = load() })
	}
	cores, err := n.cores(ctx, r.warmup(), r.duration)
	all.Wait()
	return cores, errors.Join(append(errs, err)...)
}

// steadyFlow runs the load generator on existing queues, which args select.
func (r *runner) steadyFlow(ctx context.Context, b *broker, w workload, args ...string) (phase, error) {
	res, err := r.generate(ctx, b, append(args, "--passive", "--persistent", "--qos", strconv.Itoa(prefetch),
		"--size", strconv.Itoa(w.size), "--confirm", strconv.Itoa(w.window), "--rate", strconv.Itoa(w.rate),
		"--warmup", r.warmup().String(), "--time", (r.warmup()+r.duration).String())...)
	if err != nil {
		return phase{}, err
	}
	p := res.Phases[0]
	if p.Flow == nil || p.Flow.Confirm == nil || p.Flow.EndToEnd == nil {
		return p, errNoFlow
	}
	return p, nil
}

var errNoFlow = errors.New("no messages were confirmed and delivered after the warm-up")

// declareQueues declares durable queues with the load generator's default names, or as more selects.
func (r *runner) declareQueues(ctx context.Context, b *broker, count int, queueArgs string, more ...string) error {
	_, err := r.generate(ctx, b, append(more, "--declares", strconv.Itoa(count), "--durable", "yes", "--keep",
		"--queue-args", queueArgs, "--grace", "60s")...)
	return err
}

// fillQuorumQueue declares a quorum queue and publishes count messages, before scaling, to it.
func (r *runner) fillQuorumQueue(ctx context.Context, b *broker, count int) error {
	_, err := r.generate(ctx, b, "--fill", "--keep", "--persistent", "--confirm", "1000", "--queue-args", quorumArgs,
		"--messages", strconv.Itoa(r.scaled(count)), "--grace", "60s")
	return err
}

// pace calls step rate times per second for a duration, or as often as possible if rate is 0.
func pace(ctx context.Context, rate int, duration time.Duration, step func() error) error {
	began := time.Now()
	for i := time.Duration(0); time.Since(began) < duration && ctx.Err() == nil; i++ {
		if rate > 0 {
			time.Sleep(time.Until(began.Add(i * time.Second / time.Duration(rate))))
		}
		if err := step(); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}
