package server_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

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
		t.Run(fmt.Sprint("hint=", hint), func(t *testing.T) {
			t.Parallel()
			b := server.Balancing{DisableLeaderRebalancing: true, TargetClusterSize: hint}
			awaitSpreadDefinitions(t, startTogether(t, withDefinitions(t, seededOptions(t, 3, b)))[0], 3)
		})
	}
}

// The first node becomes ready without the second, as an ordered StatefulSet requires. It creates
// the queues when the second node has joined, even if that node has no definitions to load.
func TestDefinitionsWaitForTheHintedNodes(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	options := seededOptions(t, 2, server.Balancing{DisableLeaderRebalancing: true, TargetClusterSize: 2})
	options[0].Cluster.Seeds, options[1].Cluster.Seeds = nil, nil
	first := start(t, withDefinitions(t, options[:1])[0])
	if queues := placedQueues(t, first); len(queues) > 0 {
		t.Fatalf("the first node has created %v without waiting for the second", queues)
	}
	if err := server.JoinCluster(t.Context(), options[1], options[0].Cluster.Listen); err != nil {
		t.Fatal(err)
	}
	start(t, options[1])
	awaitSpreadDefinitions(t, first, 3)
}
