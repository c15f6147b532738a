package server_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// withDefinitions makes nodes load six queues with the balanced locator. Each queue has a binding.
func withDefinitions(t *testing.T, options []server.Options) []server.Options {
	t.Helper()
	var queues, bindings []string
	for i := range 6 {
		queues = append(queues, fmt.Sprintf(`{"name":"q%d","vhost":"/","durable":true,"auto_delete":false,"arguments":{"x-queue-type":%q}}`,
			i, []string{"classic", "quorum", "stream"}[i/2]))
		bindings = append(bindings, fmt.Sprintf(`{"source":"x","vhost":"/","destination":"q%d","destination_type":"queue","routing_key":""}`, i))
	}
	file := filepath.Join(t.TempDir(), "definitions.json")
	err := os.WriteFile(file, fmt.Appendf(nil, `{"users":[{"name":"guest","password":"guest","tags":"administrator"}],
		"vhosts":[{"name":"/"}],"permissions":[{"user":"guest","vhost":"/","configure":".*","write":".*","read":".*"}],
		"exchanges":[{"name":"x","vhost":"/","type":"fanout","durable":true,"auto_delete":false}],
		"queues":[%s],"bindings":[%s]}`, strings.Join(queues, ","), strings.Join(bindings, ",")), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	for i := range options {
		options[i].Definitions, options[i].Cluster.Placement.LeaderLocator = file, "balanced"
	}
	return options
}

// awaitSpreadDefinitions waits until the queues of withDefinitions are bound, and no node has more
// than limit of them.
func awaitSpreadDefinitions(t *testing.T, n *server.Server, limit int) {
	t.Helper()
	await(t, "the bindings exist", func() bool {
		return len(getJSON[[]struct{}](t, n, "/api/exchanges/%2F/x/bindings/source")) == 6
	})
	awaitLeaderLimit(t, n, 6, limit)
}

// Nodes that start together wait for each other before they create queues, with or without a hint.
func TestDefinitionsAreSpreadAtFirstStart(t *testing.T) {
	for _, hint := range []int{0, 3} {
		testkit.RunVirtualCase(t, fmt.Sprint("hint=", hint), func(t *testing.T) {
			b := server.Balancing{DisableLeaderRebalancing: true, TargetClusterSize: hint}
			awaitSpreadDefinitions(t, startTogether(t, withDefinitions(t, seededOptions(t, 3, b)))[0], 3)
		})
	}
}

// A node that served clients before it has its queues would confirm their publishes and drop them.
// So it starts with all queues when the second node has joined, even if that node has no definitions.
func TestDefinitionsWaitForTheHintedNodes(t *testing.T) {
	testkit.RunVirtual(t, testDefinitionsWaitForTheHintedNodes)
}

func testDefinitionsWaitForTheHintedNodes(t *testing.T) {
	options := seededOptions(t, 2, server.Balancing{DisableLeaderRebalancing: true, TargetClusterSize: 2})
	options[0].Cluster.Seeds, options[1].Cluster.Seeds = nil, nil
	var waiting atomic.Bool
	options[0].Cluster.Waiting = func(why string) { waiting.Store(strings.Contains(why, "2 cluster nodes")) }
	withDefinitions(t, options[:1])

	// A node that stops while it waits has imported nothing, and waits again.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	interrupted := options[0]
	interrupted.Cluster.Waiting = func(why string) {
		if strings.Contains(why, "2 cluster nodes") {
			cancel()
		}
	}
	if n, err := server.Start(ctx, interrupted); err == nil {
		stop(t, n)
		t.Fatal("the first node has started without waiting for the second")
	}

	var first *server.Server
	var starting sync.WaitGroup
	defer starting.Wait()
	starting.Go(func() { first = start(t, options[0]) })
	await(t, "the first node waits", waiting.Load)
	if err := join(t, options[1], options[0].Cluster.Listen); err != nil {
		t.Fatal(err)
	}
	start(t, options[1])
	if starting.Wait(); t.Failed() {
		t.FailNow()
	}
	if queues := placedQueues(t, first); len(queues) != 6 {
		t.Errorf("the first node serves clients with the queues %v, want six", queues)
	}
	awaitSpreadDefinitions(t, first, 3)
}

// A cluster does not wait forever for a missing node, and does not wait again after a restart.
func TestDefinitionsAreImportedWithoutAMissingNode(t *testing.T) {
	testkit.RunVirtual(t, testDefinitionsAreImportedWithoutAMissingNode)
}

func testDefinitionsAreImportedWithoutAMissingNode(t *testing.T) {
	options := withDefinitions(t, seededOptions(t, 3, server.Balancing{DisableLeaderRebalancing: true}))
	nodes := startTogether(t, options[:2])
	awaitSpreadDefinitions(t, nodes[0], 6)
	stop(t, nodes[1])
	options[1].Cluster.Waiting = func(why string) {
		if strings.Contains(why, "cluster nodes to run") {
			t.Errorf("the restarted node waits for %s", why)
		}
	}
	start(t, options[1])
}
