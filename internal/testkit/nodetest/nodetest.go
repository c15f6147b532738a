// Package nodetest starts whole nodes in the test's process, with any of their options. Inside testkit.RunVirtual, they
// use its network. For scenarios with faults, see test/harness/testcluster.
package nodetest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// Start starts a node. When the test ends, it shuts the node down, which must succeed.
func Start(t testing.TB, o server.Options) *server.Server {
	t.Helper()
	s, err := start(t, o)
	testkit.Check(t, err)
	t.Cleanup(func() {
		if err := s.Shutdown(context.Background()); err != nil { // t.Context is already cancelled
			t.Error(err)
		}
	})
	return s
}

func start(t testing.TB, o server.Options) (*server.Server, error) {
	if o.Trial.Network == nil {
		o.Trial.Network = testkit.ServerNetwork()
	}
	return server.Start(t.Context(), o)
}

// Cluster returns a copy of o for each node of a new cluster on loopback ports. The nodes are named n0@127.0.0.1 and so
// on, and have temporary data directories.
func Cluster(t testing.TB, size int, o server.Options) []server.Options {
	t.Helper()
	o.Cluster.Seeds, o.Cluster.Secret = testkit.ReserveAddresses(t, size), []byte("secret")
	var all []server.Options
	for i, address := range o.Cluster.Seeds {
		o.NodeName, o.Cluster.Listen, o.DataDir = fmt.Sprintf("n%d@127.0.0.1", i), address, t.TempDir()
		all = append(all, o)
	}
	return all
}

// StartAll is Start for the nodes of a cluster. They start and stop concurrently, because each waits for the others.
func StartAll(t testing.TB, options ...server.Options) []*server.Server {
	t.Helper()
	nodes := make([]*server.Server, len(options))
	onAll := func(f func(i int) error) error {
		errs := make([]error, len(nodes))
		var all sync.WaitGroup
		for i := range nodes {
			all.Go(func() { errs[i] = f(i) })
		}
		all.Wait()
		return errors.Join(errs...)
	}
	t.Cleanup(func() {
		testkit.Check(t, onAll(func(i int) error {
			if nodes[i] == nil {
				return nil
			}
			return nodes[i].Shutdown(context.Background())
		}))
	})
	testkit.Check(t, onAll(func(i int) (err error) {
		nodes[i], err = start(t, options[i])
		return err
	}))
	return nodes
}
