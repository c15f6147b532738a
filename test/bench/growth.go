package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"
)

// The growth rows find costs that grow faster than the number of objects. Each runs the same steps on two new clusters,
// at a usual size and at growthFactor times that, and compares the CPU time of all nodes for each step.
const (
	growthFactor, growthLimit = 10, 15
	// growthFloor is the least cost that a step of the usual size counts with, because one garbage collection at the
	// larger size would otherwise miss the limit.
	growthFloor   = 15 * time.Millisecond
	growthTimeout = 3 * time.Minute // for all steps at one size
	growthRounds  = 3               // at most
	growthWorkers = 32              // concurrent requests
)

// A dimension is a kind of object of which users may have many.
type dimension struct {
	key, objects string
	usual        int
	steps        []growthStep
}

type growthStep struct {
	name string // empty for a preparation, which is not reported
	run  func(*trial) error
}

func growthRows() (all []row) {
	for _, d := range dimensions() {
		w := row{key: "growth-" + d.key, once: true, leveretOnly: true, measureCluster: d.measure,
			title: fmt.Sprintf("3 nodes, CPU for %d %s, and its ratio to %d", d.usual*growthFactor, d.objects, d.usual)}
		for _, s := range d.steps {
			if s.name != "" {
				w.limits = append(w.limits, limit{s.name + " " + times, growthLimit, itself})
			}
		}
		all = append(all, w)
	}
	return all
}

// measure reports the mean of its rounds. It adds rounds while a step misses the limit, because the cost of a short
// step can vary by a factor of two.
func (d dimension) measure(ctx context.Context, r *runner, p *product) (fs []metric, _ error) {
	usual, large := make([]time.Duration, len(d.steps)), make([]time.Duration, len(d.steps))
	for rounds, missed := 1, true; missed && rounds <= growthRounds; rounds++ {
		if err := d.addCosts(ctx, r, p, r.scaled(d.usual), usual); err != nil {
			return nil, err
		}
		if err := d.addCosts(ctx, r, p, r.scaled(d.usual)*growthFactor, large); err != nil {
			return nil, err
		}
		fs, missed = nil, false
		for i, s := range d.steps {
			if n := time.Duration(rounds); s.name != "" {
				growth := float64(large[i]) / float64(max(usual[i], n*growthFloor))
				fs = append(fs, metric{s.name, millis, milliseconds(large[i] / n)}, metric{s.name, times, growth})
				missed = missed || growth > growthLimit
			}
		}
	}
	return fs, nil
}

// addCosts runs the steps on a new cluster, and adds the CPU time of each to costs.
func (d dimension) addCosts(ctx context.Context, r *runner, p *product, size int, costs []time.Duration) error {
	n, err := startWithAllProtocols(ctx, p, r.scratch)
	if err == nil {
		err = d.runSteps(ctx, n, size, costs)
	}
	if err = errors.Join(err, n.close()); err != nil {
		return fmt.Errorf("%d %s: %w", size, d.objects, err)
	}
	return nil
}

func (d dimension) runSteps(ctx context.Context, n cluster, size int, costs []time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, growthTimeout)
	defer cancel()
	t, err := newTrial(ctx, n, size)
	if err != nil {
		return err
	}
	last := make([]time.Duration, len(n))
	if _, err := n.cpuUntilQuiet(ctx, last); err != nil {
		return err
	}
	for i, s := range d.steps {
		if err := s.run(t); err != nil {
			return fmt.Errorf("step %d %s: %w", i+1, s.name, err)
		}
		cost, err := n.cpuUntilQuiet(ctx, last)
		if err != nil {
			return err
		}
		costs[i] += cost
	}
	return nil
}

// cpuUntilQuiet waits up to 2 s for the work that a step has left behind. It returns the CPU time of the nodes since
// the readings in last, which it updates.
func (n cluster) cpuUntilQuiet(ctx context.Context, last []time.Duration) (total time.Duration, _ error) {
	const interval = 40 * time.Millisecond
	for round := range 50 {
		now, err := n.cpu()
		before := total
		for i := range now {
			total += max(now[i]-last[i], 0) // a killed node reads 0
		}
		if copy(last, now); err != nil || round > 0 && total-before < interval/5 {
			return total, err
		}
		if err := sleep(ctx, interval); err != nil {
			return 0, err
		}
	}
	return total, nil
}

// startWithAllProtocols starts three nodes with everything that the dimensions use.
func startWithAllProtocols(ctx context.Context, p *product, scratch string) (cluster, error) {
	nodes, err := leveretCluster(p.binary, 3)
	if err != nil {
		return nil, err
	}
	n, errs := make(cluster, len(nodes)), make([]error, len(nodes))
	var all sync.WaitGroup
	for i, node := range nodes {
		all.Go(func() { n[i], errs[i] = startGrowthNode(ctx, node, scratch) })
	}
	all.Wait()
	return n, errors.Join(errs...)
}

func startGrowthNode(ctx context.Context, node *product, scratch string) (_ *broker, err error) {
	b, plain := &broker{product: node}, node.command
	node.command = func(dir string, p ports) (*exec.Cmd, func(), error) {
		cmd, cleanup, err := plain(dir, ports{amqp: p.amqp, http: p.http})
		file := filepath.Join(dir, "leveret.conf")
		config, readErr := os.ReadFile(file)
		config = fmt.Appendf(config, "enabled_plugins = rabbitmq_management,rabbitmq_stream,leveret_kafka,rabbitmq_mqtt,rabbitmq_shovel,rabbitmq_federation\n"+
			"%smqtt.listeners.tcp.1 = %s\nkafka.listeners.tcp.1 = %s\nkafka.advertised_host = 127.0.0.1\nkafka.allow_anonymous = true\n",
			streamListener(p.stream), address(p.mqtt), address(p.kafka))
		return cmd, cleanup, errors.Join(err, readErr, os.WriteFile(file, config, 0o600))
	}
	for _, port := range []*int{&b.amqp, &b.http, &b.stream, &b.kafka, &b.mqtt} {
		if *port, err = freePort(); err != nil {
			return nil, err
		}
	}
	if b.dir, err = os.MkdirTemp(scratch, "broker-"); err != nil {
		return nil, err
	}
	if _, err := b.start(ctx); err != nil {
		return nil, errors.Join(err, b.remove())
	}
	return b, nil
}
