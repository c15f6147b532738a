package client

import (
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// AwaitNodes waits until the management API at address (host:port) lists count running nodes. server.Start can
// return before a node sees the others, and a new queue gets replicas only on the nodes that are seen as up.
func AwaitNodes(t testing.TB, address string, count int) {
	t.Helper()
	testkit.Await(t, "all nodes are running", func() (running int) {
		var nodes []struct{ Running bool }
		if err := getJSON(address, "nodes?columns=running", &nodes); err != nil {
			t.Log(err)
		}
		for _, n := range nodes {
			if n.Running {
				running++
			}
		}
		return running
	}, func(running int) bool { return running == count })
}
