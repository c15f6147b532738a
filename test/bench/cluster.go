package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// clusterRows measure a three-node cluster. CPU time is the sum over all nodes.
func clusterRows() []row {
	one := []string{"--persistent", "--confirm", "1000", "--qos", "1000", "--queue-args", "x-queue-type=quorum"}
	rows := []row{
		{key: "replicated", title: "three nodes: a quorum queue, confirms (window 1,000), ack each", measure: onCluster(replicated(one...)),
			thresholds: []threshold{{perSecond, 0, 70e3}, {micros, 0, 15}}},
		{key: "replicated-ten", title: "same, 10 queues 10p 10c", measure: onCluster(replicated(append([]string{"-x", "10", "-y", "10", "--queues", "10"}, one...)...)),
			thresholds: []threshold{{perSecond, 0, 160e3}}},
		{key: "replicated-latency", title: "same, 2,000 msg/s", measure: onCluster(replicatedLatency),
			thresholds: []threshold{{"confirm p50 " + millis, 0, 1}}},
		{key: "elsewhere", title: "classic queue with clients on another node, relative to local clients", measure: onCluster(remoteClients),
			thresholds: []threshold{{"queue's node " + times, 0, 1.5}, {"both " + times, 0, 3}}},
		{key: "declares-nodes", title: "declares per second through one of three nodes: one by one, pipelined", measure: onCluster(clusterDeclares),
			thresholds: []threshold{{"one by one " + perSecond, 0, 1e3}, {"pipelined " + perSecond, 0, 10e3}}},
		{key: "idle-replicated", title: "1,000 idle quorum queues, share of a core: leader node, follower node", once: true, measure: onCluster(idleReplicated),
			thresholds: []threshold{{"leader " + percent, 0, 2}, {"other " + percent, 0, 2}}},
	}
	for i := range rows {
		rows[i].leveretOnly, rows[i].fresh = !strings.HasPrefix(rows[i].key, "replicated"), true
	}
	return rows
}

// cluster is the brokers of a three-node cluster, or one standalone broker.
type cluster []*broker

// onCluster wraps a measurement so that it runs on a new three-node cluster of the broker's build.
func onCluster(measure func(context.Context, *runner, cluster) ([]metric, error)) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		n, err := startCluster(ctx, b.product, r.scratch, amqpOnly)
		var fs []metric
		if err == nil {
			fs, err = measure(ctx, r, n)
		}
		return fs, errors.Join(err, n.close())
	}
}

// close stops the brokers and deletes their directories.
func (n cluster) close() (err error) {
	for _, b := range n {
		if b != nil {
			err = errors.Join(err, b.stop(), b.remove())
		}
	}
	return err
}

// startCluster starts the nodes concurrently, because none accepts clients before a majority is up.
func startCluster(ctx context.Context, p *product, scratch string, with listeners) (cluster, error) {
	productsOf := leveretCluster
	if p.isRabbitMQ {
		productsOf = rabbitCluster
	}
	n := make(cluster, 3)
	products, err := productsOf(p.binary)
	if err != nil {
		return n, err
	}
	var errs [3]error
	var all sync.WaitGroup
	for i := range products {
		all.Go(func() { n[i], errs[i] = newBroker(ctx, products[i], scratch, with) })
	}
	all.Wait()
	return n, errors.Join(errs[:]...)
}

// leveretCluster returns the products for the three nodes of a Leveret cluster.
func leveretCluster(binary string) (nodes [3]*product, err error) {
	var clusterPorts [3]int
	seeds := ""
	for i := range clusterPorts {
		if clusterPorts[i], err = freePort(); err != nil {
			return nodes, err
		}
		seeds += fmt.Sprintf("cluster.seeds.%d = %s\n", i+1, address(clusterPorts[i]))
	}
	for i, port := range clusterPorts {
		config := fmt.Sprintf("node_name = n%d@127.0.0.1\ncluster.listen = %s\n", i, address(port))
		nodes[i] = configuredNode(binary, config+"cluster.secret = for this machine only\n"+seeds)
	}
	return nodes, nil
}

// configuredNode returns the product for a Leveret node with a configuration file.
func configuredNode(binary, config string) *product {
	return &product{name: "a node", binary: binary, command: func(dir string, p ports) (*exec.Cmd, func(), error) {
		file := filepath.Join(dir, "leveret.conf")
		config := fmt.Sprintf("%slisteners.tcp.1 = %s\nmanagement.tcp.port = 0\nprometheus.tcp.port = 0\n", config, address(p.amqp))
		if p.kafka > 0 {
			config += "enabled_plugins = rabbitmq_stream,leveret_kafka\nkafka.allow_anonymous = true\n" + streamListener(p.stream) +
				"kafka.listeners.tcp.1 = " + address(p.kafka) + "\nkafka.advertised_host = 127.0.0.1\n"
		} else if p.stream > 0 {
			config += "enabled_plugins = rabbitmq_stream\n" + streamListener(p.stream)
		}
		return exec.Command(binary, "server", "--config", file, "--data-dir", filepath.Join(dir, "data"),
			"--log-level", "warn"), nil, os.WriteFile(file, []byte(config), 0o600)
	}}
}

// cpu returns the CPU time that each node's process group has used. RabbitMQ's Erlang VM is a child
// of its server script.
func (n cluster) cpu() (all [3]time.Duration, err error) {
	names, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil || len(names) == 0 {
		return all, errors.New("measuring the CPU time of a cluster needs Linux's /proc")
	}
	for _, name := range names {
		stat, err := os.ReadFile(name)
		if err != nil {
			continue // the process has exited
		}
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		for i, b := range n {
			if fields[2] != strconv.Itoa(b.pid()) {
				continue
			}
			for _, f := range fields[11:13] { // user and system time, in ticks of 10 ms
				ticks, err := strconv.Atoi(f)
				if err != nil {
					return all, err
				}
				all[i] += time.Duration(ticks) * 10 * time.Millisecond
			}
		}
	}
	return all, nil
}

// load runs the load generator against node at. It returns the result and each node's CPU time per
// message, in µs.
func (n cluster) load(ctx context.Context, r *runner, at int, args ...string) (p phase, each [3]float64, err error) {
	before, err := n.cpu()
	if err != nil {
		return p, each, err
	}
	res, err := r.generate(ctx, n[at], args...)
	if err != nil {
		return p, each, err
	}
	after, err := n.cpu()
	p = res.Phases[0]
	for i := range each {
		each[i] = float64((after[i] - before[i]).Microseconds()) / float64(p.Messages)
	}
	return p, each, err
}

func replicated(args ...string) func(context.Context, *runner, cluster) ([]metric, error) {
	return func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
		p, each, err := n.load(ctx, r, 0, append([]string{"--time", r.duration.String()}, args...)...)
		return []metric{{"", perSecond, p.Rate}, {"", micros, each[0] + each[1] + each[2]}}, err
	}
}

func replicatedLatency(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	p, _, err := n.load(ctx, r, 0, "--time", r.duration.String(), "--persistent", "--confirm", "1000", "--qos", "1000", "--rate", "2000", "--queue-args", "x-queue-type=quorum")
	if err != nil {
		return nil, err
	}
	if p.Flow == nil || p.Flow.Confirm == nil {
		return nil, errors.New("no latencies were measured")
	}
	return []metric{{"confirm p50", millis, p.Flow.Confirm.P50}, {"confirm p99", millis, p.Flow.Confirm.P99}}, nil
}

// remoteClients measures clients on the node that hosts a queue, and then clients on another node.
func remoteClients(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	args := []string{"--time", r.duration.String(), "--persistent", "--confirm", "1000", "--qos", "1000", "--keep"}
	_, local, err := n.load(ctx, r, 0, args...)
	if err != nil {
		return nil, err
	}
	_, remote, err := n.load(ctx, r, 1, append(args, "--passive")...)
	return []metric{{"", micros, local[0]}, {"queue's node", times, remote[0] / local[0]},
		{"both", times, (remote[0] + remote[1]) / local[0]}}, err
}

func clusterDeclares(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	one, _, err := n.load(ctx, r, 0, "--declares", strconv.Itoa(r.scaled(3000)), "--durable", "yes")
	if err != nil {
		return nil, err
	}
	many, _, err := n.load(ctx, r, 0, "--declares", strconv.Itoa(r.scaled(10_000)), "--durable", "yes", "--pipeline", "100")
	return []metric{{"one by one", perSecond, one.Rate}, {"pipelined", perSecond, many.Rate}}, err
}

// idleReplicated measures the CPU usage of idle quorum queues, after their Raft groups have
// quiesced.
func idleReplicated(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	const quiesceTime, span = 30 * time.Second, 20 * time.Second
	if _, _, err := n.load(ctx, r, 0, "--declares", "1000", "--durable", "yes", "--keep", "--queue-args", "x-queue-type=quorum"); err != nil {
		return nil, err
	}
	var at [2][3]time.Duration
	for i, pause := range []time.Duration{quiesceTime, span} {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		var err error
		if at[i], err = n.cpu(); err != nil {
			return nil, err
		}
	}
	share := func(i int) float64 { return 100 * (at[1][i] - at[0][i]).Seconds() / span.Seconds() }
	return []metric{{"leader", percent, share(0)}, {"other", percent, max(share(1), share(2))}}, nil
}
