package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// A runner measures the rows on all products.
type runner struct {
	generator string        // path of the binary that generates the load
	scratch   string        // directory for the brokers' data
	duration  time.Duration // of one run
	idle      time.Duration // before an idle cluster is measured
	runs      int           // per row; 0 means the row's default
	scale     float64       // shrinks the rows with a fixed number of messages
	profiles  string        // directory for CPU profiles; empty means none
	peers     []*product
	builds    []*product // of Leveret; the first is compared with every other product
	progress  io.Writer
	// rabbit is kept for consecutive rows with the same nodes, because RabbitMQ takes long to start. All other
	// products restart for each run, so that runs are independent and each has its own peak memory.
	rabbit cluster
	peak   float64 // see notePeak
}

// newRunner creates the scratch directory and finds the products. It does not start them.
func newRunner(s *settings, progress io.Writer) (*runner, error) {
	generator, err := filepath.Abs(s.generator)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(s.scratch, 0o755); err != nil {
		return nil, err
	}
	scratch, err := filepath.Abs(s.scratch)
	if err != nil {
		return nil, err
	}
	if scratch, err = os.MkdirTemp(scratch, "run-"); err != nil {
		return nil, err
	}
	r := &runner{generator: generator, scratch: scratch, duration: s.duration, runs: s.runs, scale: s.scale,
		idle: s.idle, progress: progress, profiles: s.profiles, builds: s.targets}
	switch _, err := exec.LookPath(s.rabbit); {
	case s.noRabbit:
	case err != nil:
		fmt.Fprintf(progress, "skipping RabbitMQ: %v (test/rabbitmq4.sh fetches one)\n", err)
	default:
		r.peers = append(r.peers, rabbitMQ(s.rabbit))
	}
	if s.nats != "" {
		r.peers = append(r.peers, natsProducts(s.nats)...)
	}
	if s.mosquitto != "" {
		r.peers = append(r.peers, mosquitto(s.mosquitto))
	}
	return r, nil
}

// close stops RabbitMQ and removes the scratch directory.
func (r *runner) close() error { return errors.Join(r.dropRabbit(), os.RemoveAll(r.scratch)) }

func (r *runner) dropRabbit() error {
	n := r.rabbit
	r.rabbit = nil
	return n.close()
}

// primary returns the build of Leveret that is judged.
func (r *runner) primary() *product { return r.builds[0] }

// scaled applies -scale to a message count.
func (r *runner) scaled(n int) int { return max(int(float64(n)*r.scale), 1) }

// An outcome holds the results of one row, by the name of the product or by baselineName.
type outcome struct {
	row    row
	runs   map[string][][]metric // one for each round
	failed map[string]bool
}

// measureAll measures the rows. After an interrupt it also returns the completed ones.
func (r *runner) measureAll(ctx context.Context, chosen []row) (outcomes []*outcome, _ error) {
	for i, w := range chosen {
		if i > 0 && (w.fresh || w.measureCluster != nil || w.nodes != chosen[i-1].nodes || w.with != chosen[i-1].with) {
			if err := r.dropRabbit(); err != nil {
				return outcomes, err
			}
		}
		o := r.measure(ctx, w)
		if ctx.Err() != nil {
			return outcomes, ctx.Err()
		}
		outcomes = append(outcomes, o)
	}
	return outcomes, nil
}

const (
	// defaultRounds is also the most for peers and baselines, which differ from Leveret far more than two builds do.
	defaultRounds = 3
	extraRounds   = 7
)

// measure performs all rounds of a row. It adds rounds while a regression is likely, because among hundreds of metrics
// some look worse by chance.
func (r *runner) measure(ctx context.Context, w row) *outcome {
	o := &outcome{w, map[string][][]metric{}, map[string]bool{}}
	rounds := cmp.Or(r.runs, defaultRounds)
	if w.once {
		rounds = cmp.Or(r.runs, 1)
	}
	for i := 0; ctx.Err() == nil && (i < rounds || i < rounds+extraRounds && r.suspects(o)); i++ {
		fmt.Fprintf(r.progress, "%s: run %d\n", w.key, i+1)
		r.round(ctx, o, i)
	}
	return o
}

func (r *runner) suspects(o *outcome) bool {
	ours := o.runs[r.primary().name]
	for _, m := range medians(ours) {
		for _, p := range r.builds[1:] {
			if pairedRatio(ours, o.runs[p.name], m.key()).change(m) >= suspected {
				return true
			}
		}
	}
	return false
}

// round runs each product once. The builds swap places, so that none always follows a peer.
func (r *runner) round(ctx context.Context, o *outcome, i int) {
	record := func(name string, run func() ([]metric, error)) {
		if o.failed[name] || ctx.Err() != nil {
			return
		}
		began := time.Now()
		metrics, err := run()
		if o.failed[name] = err != nil; err != nil {
			fmt.Fprintf(r.progress, "  %-15s failed: %v\n", name, err)
			return
		}
		fmt.Fprintf(r.progress, "  %-15s %s (took %.1f s)\n", name, formatMetrics(metrics), time.Since(began).Seconds())
		o.runs[name] = append(o.runs[name], metrics)
	}
	w, builds := o.row, slices.Clone(r.builds)
	if w.sourceOnly {
		builds = builds[:1]
	}
	builds = slices.DeleteFunc(builds, func(p *product) bool { return w.defaultQueues && p.name == lastPlainBuild })
	if i%2 == 1 {
		slices.Reverse(builds)
	}
	peers := slices.DeleteFunc(slices.Clone(r.peers), func(p *product) bool {
		return i >= defaultRounds || i > 0 && w.once || p.isNATS && !w.nats || p.isMosquitto && !w.mosquitto ||
			p.isRabbitMQ && (w.leveretOnly || i > 0 && w.onceOnRabbitMQ)
	})
	for _, p := range append(peers, builds...) {
		record(p.name, func() ([]metric, error) {
			r.peak = 0
			metrics, err := r.runOnce(ctx, w, p)
			if p.isLeveret() && r.peak > 0 {
				metrics = append(metrics, metric{"peak RSS", megabytes, r.peak})
			}
			return metrics, err
		})
	}
	if w.baseline != nil && i < defaultRounds {
		record(baselineName, func() ([]metric, error) { return w.baseline(ctx, r) })
	}
}

// notePeak records the highest resident memory of any one node in this run, in MB. Call it before the nodes stop.
func (r *runner) notePeak(n cluster) {
	for _, b := range n {
		kiB, _ := b.procValue("status", "VmHWM:") // 0 for a node that the row has killed
		r.peak = max(r.peak, kiB*1024/1e6)
	}
}

// runOnce performs one run of a row on one product.
func (r *runner) runOnce(ctx context.Context, w row, p *product) (metrics []metric, err error) {
	switch {
	case w.measureCluster != nil:
		return w.measureCluster(ctx, r, p)
	case r.profiles != "" && p == r.primary():
		return onCluster(w.nodes, w.with, w.profile)(ctx, r, p)
	case !p.isRabbitMQ || w.fresh:
		return onCluster(w.nodes, w.with, w.run)(ctx, r, p)
	case r.rabbit == nil:
		r.rabbit, err = startCluster(ctx, p, w.nodes, r.scratch, w.with)
	default:
		err = r.rabbit[0].resume()
	}
	if err == nil {
		metrics, err = w.run(ctx, r, r.rabbit)
	}
	if err == nil {
		err = r.rabbit.quiesce(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, r.dropRabbit())
	}
	return metrics, nil
}

func (w row) run(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	if w.measure != nil {
		return w.measure(ctx, r, n[0])
	}
	return w.measureNodes(ctx, r, n)
}

// profile repeats the row for as long as it takes CPU profiles of the first two nodes: the leader and a follower.
func (w row) profile(ctx context.Context, r *runner, n cluster) (metrics []metric, err error) {
	span := max(r.duration.Truncate(time.Second), time.Second)
	errs := make([]error, min(len(n), 2))
	var profilers sync.WaitGroup
	for i := range errs {
		profilers.Go(func() {
			file := filepath.Join(r.profiles, fmt.Sprintf("%s.%d.prof", w.key, i))
			_, errs[i] = n[i].tool(ctx, "diagnostics", "cpu_profile", file, "--seconds", fmt.Sprint(span.Seconds()))
		})
	}
	for began := time.Now(); err == nil && time.Since(began) < span; {
		metrics, err = w.run(ctx, r, n)
	}
	profilers.Wait()
	return metrics, errors.Join(append(errs, err)...)
}
