package servertest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server"
)

const clusterSize = 3

// pollInterval paces the waits for a cluster.
const pollInterval = 10 * time.Millisecond

// NewCluster starts a cluster of three nodes, and closes it when the test ends. It returns the nodes once the cluster
// tolerates the loss of any one of them. Only the first Options value is used.
//
// The nodes are named n1@127.0.0.1 to n3@127.0.0.1. They keep their data below Options.Dir, or else in a temporary
// directory. Options.Clock is not supported, because failover needs a running clock.
func NewCluster(t testing.TB, o ...Options) []*Broker {
	t.Helper()
	options := first(o)
	switch {
	case options.Clock != nil:
		t.Fatal("start cluster: Options.Clock is not supported, because failover needs a running clock; " +
			"test schedules, TTLs and retries with NewBroker")
	case options.NodeName != "":
		t.Fatal("start cluster: Options.NodeName is not supported, because each node needs its own name")
	case options.Dir == "":
		options.Dir = t.TempDir()
	}
	nodes, seeds, secret := make([]*Broker, clusterSize), make([]string, clusterSize), []byte(rand.Text())
	for i := range nodes {
		own := options
		own.NodeName = fmt.Sprintf("n%d@127.0.0.1", i+1)
		own.Dir, seeds[i] = filepath.Join(options.Dir, fmt.Sprint("n", i+1)), FreePort
		b, err := prepare(own)
		b.closeWith(t)
		check(t, "start cluster", errors.Join(err, b.reservePort(&seeds[i])))
		b.config.Cluster = server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: secret}
		nodes[i], b.nodes = b, nodes
	}
	// The nodes stop concurrently, because each may wait for the others.
	t.Cleanup(func() { check(t, "shut down cluster", onAll(nodes, (*Broker).stop)) })
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	check(t, "start cluster", onAll(nodes, func(b *Broker) error {
		err := b.start(ctx)
		if err != nil {
			cancel() // the other nodes would wait for this one
		}
		return err
	}))
	for _, b := range nodes {
		for !b.Server().HasClusterVersion() {
			check(t, "wait for the cluster to form", ctx.Err())
			time.Sleep(pollInterval)
		}
	}
	check(t, "start cluster", nodes[0].loadDefinitions())
	return nodes
}

// onAll calls f for all nodes concurrently.
func onAll(nodes []*Broker, f func(*Broker) error) error {
	errs := make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, b := range nodes {
		calls.Go(func() { errs[i] = f(b) })
	}
	calls.Wait()
	return errors.Join(errs...)
}

// hasMajority reports whether enough nodes are running to change definitions.
func (b *Broker) hasMajority() bool {
	running := 0
	for _, node := range b.nodes {
		if node.running.Load() {
			running++
		}
	}
	return running > len(b.nodes)/2
}
