package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	stormSubscribers = 30_000
	// The subscribers form groups. A large group has a process of its own, because of the limit on open files.
	stormGroups      = 6
	maxInProcessSize = 500
	// stormWindow is how many subscribers of a group connect at a time. It keeps a node's old and new sockets below
	// 16,384, and its new ones within the listen backlog.
	stormWindow = 1000
	// stormVariable makes the benchmark run one group; see serveStormGroup.
	stormVariable = "LEVERET_BENCH_STORM_GROUP"
)

func stormRows() []row {
	return []row{
		{key: "mqtt-storm", once: true, leveretOnly: true,
			title:          "30,000 clean MQTT subscribers reconnect to three nodes: taking over, after a disconnect",
			measureCluster: storm{}.measure},
		{key: "mqtt-storm-wills", once: true, leveretOnly: true,
			title: "same, each with a will, and the ratio to the time without", measureCluster: compareStorms,
			limits: []limit{{"takeover " + times, 1.5, itself}, {"disconnect " + times, 1.5, itself}}},
		{key: "mqtt-storm-sessions", once: true, leveretOnly: true,
			title:          "30,000 persistent QoS 1 sessions reconnect to three nodes: taking over, after a disconnect",
			measureCluster: storm{persistent: true}.measure},
	}
}

// A storm describes the subscribers that reconnect.
type storm struct{ wills, persistent bool }

func (s storm) measure(ctx context.Context, r *runner, p *product) ([]metric, error) {
	return onCluster(3, withPlugins, s.reconnect)(ctx, r, p)
}

// compareStorms runs each storm on a new cluster.
func compareStorms(ctx context.Context, r *runner, p *product) ([]metric, error) {
	without, err := storm{}.measure(ctx, r, p)
	if err != nil {
		return nil, err
	}
	fs, err := storm{wills: true}.measure(ctx, r, p)
	for i, f := range fs {
		fs = append(fs, metric{f.name, times, f.value / max(without[i].value, 0.001)})
	}
	return fs, err
}

// A stormRound moves every subscriber to the next node.
type stormRound struct {
	storm
	number    int
	dropFirst bool // all old connections break at once; otherwise the cluster must close them
}

// reconnect connects the subscribers, and measures two rounds. CPU time is the sum over all nodes.
func (s storm) reconnect(ctx context.Context, r *runner, n cluster) (fs []metric, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var processes sync.WaitGroup
	defer processes.Wait()
	defer cancel() // closes the connections and ends the processes
	size := r.scaled(stormSubscribers / stormGroups)
	var groups [stormGroups]func(stormRound) error
	for i := range groups {
		g := &stormGroup{index: i, size: size, ports: [3]int{n[0].mqtt, n[1].mqtt, n[2].mqtt}}
		if size <= maxInProcessSize {
			groups[i] = func(round stormRound) error { return g.run(ctx, round) }
		} else if groups[i], err = g.startProcess(ctx, &processes); err != nil {
			return nil, err
		}
	}
	for number, name := range []string{"connect", "takeover", "disconnect"} {
		before, err := n.cpu()
		if err != nil {
			return nil, err
		}
		var errs [stormGroups]error
		var all sync.WaitGroup
		start := time.Now()
		for i, run := range groups {
			all.Go(func() { errs[i] = run(stormRound{s, number, name == "disconnect"}) })
		}
		all.Wait()
		elapsed := time.Since(start)
		after, err := n.cpu()
		if err = errors.Join(err, errors.Join(errs[:]...)); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		var cpu time.Duration
		for i := range n {
			cpu += after[i] - before[i]
		}
		fs = append(fs, metric{name, seconds, elapsed.Seconds()}, metric{name + " CPU", seconds, cpu.Seconds()})
	}
	return fs, nil
}

// stormGroup is a part of the subscribers. Each has a topic of its own. A refused connection fails the run.
type stormGroup struct {
	index, size int
	ports       [3]int
	conns       []*rawConn
}

func (g *stormGroup) run(ctx context.Context, round stormRound) error {
	old := g.conns
	g.conns = make([]*rawConn, g.size)
	drop := func(i int) {
		if i < len(old) {
			_ = old[i].nc.(*net.TCPConn).SetLinger(0) // TIME_WAIT would use up the ports; fails if already closed
			_ = old[i].nc.Close()
		}
	}
	for i := 0; round.dropFirst && i < g.size; i++ {
		drop(i)
	}
	var next atomic.Int64
	var failure atomic.Pointer[error]
	var all sync.WaitGroup
	for range min(stormWindow, g.size) {
		all.Go(func() {
			for i := int(next.Add(1) - 1); i < g.size && failure.Load() == nil; i = int(next.Add(1) - 1) {
				c, err := dialRaw(ctx, g.ports[(i+round.number)%len(g.ports)], "", 256)
				if err == nil {
					load := mqttLoad{name: "device" + strconv.Itoa(g.index*g.size+i), will: round.wills}
					if load.persistent = round.persistent; load.persistent {
						load.qos, load.resume = 1, true
					}
					g.conns[i], err = c, load.login(c, 0)
				}
				if drop(i); err != nil {
					failure.CompareAndSwap(nil, &err)
				}
			}
		})
	}
	all.Wait()
	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}

// startProcess runs the group in another process of this program, until ctx ends.
func (g *stormGroup) startProcess(ctx context.Context, processes *sync.WaitGroup) (func(stormRound) error, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self)
	cmd.Env = append(os.Environ(), stormVariable+"="+fmt.Sprint(g.index, g.size, g.ports[0], g.ports[1], g.ports[2]))
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	processes.Go(func() { _ = cmd.Wait() }) // ctx kills it
	results := bufio.NewReader(out)
	return func(round stormRound) error {
		if _, err := fmt.Fprintln(in, round.wills, round.persistent, round.number, round.dropFirst); err != nil {
			return err
		}
		var failure string
		if _, err := fmt.Fscanf(results, "%q\n", &failure); err != nil || failure == "" {
			return err
		}
		return errors.New(failure)
	}, nil
}

// serveStormGroup is the other side of startProcess. For each round that it reads, it writes the quoted error.
func serveStormGroup(spec string, in io.Reader, out io.Writer) error {
	var g stormGroup
	if _, err := fmt.Sscan(spec, &g.index, &g.size, &g.ports[0], &g.ports[1], &g.ports[2]); err != nil {
		return fmt.Errorf("invalid %s: %w", stormVariable, err)
	}
	for rounds := bufio.NewScanner(in); rounds.Scan(); {
		var round stormRound
		_, err := fmt.Sscan(rounds.Text(), &round.wills, &round.persistent, &round.number, &round.dropFirst)
		if err == nil {
			err = g.run(context.Background(), round)
		}
		failure := ""
		if err != nil {
			failure = err.Error()
		}
		if _, err := fmt.Fprintf(out, "%q\n", failure); err != nil {
			return err
		}
	}
	return nil
}
