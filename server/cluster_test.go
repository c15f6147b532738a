package server_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/server"
)

func TestMain(m *testing.M) {
	iolock.Simulate() // tests with several nodes run in virtual time
	m.Run()
}

// nodeNames are the names of the nodes that startCluster starts.
var nodeNames = []string{"n0@127.0.0.1", "n1@127.0.0.1", "n2@127.0.0.1"}

// clusterNodeOptions returns the options of a cluster node in virtual time, and its inter-node address.
func clusterNodeOptions(t *testing.T, name string) (server.Options, string) {
	t.Helper()
	o := server.Options{DataDir: t.TempDir(), NodeName: name + "@127.0.0.1",
		HTTP: testkit.FreeAddress(t), Metrics: "127.0.0.1:0",
		Logger:  slog.New(slog.NewTextHandler(t.Output(), nil)).With("node", name),
		Cluster: server.Cluster{Listen: testkit.FreeAddress(t), Secret: []byte("secret")}}
	o.Trial.Network = testkit.ServerNetwork()
	return o, o.Cluster.Listen
}

// seededOptions returns the options of count nodes that form a cluster.
func seededOptions(t *testing.T, count int, b server.Balancing) []server.Options {
	t.Helper()
	seeds, all := make([]string, count), make([]server.Options, count)
	for i := range all {
		all[i], seeds[i] = clusterNodeOptions(t, fmt.Sprint("n", i))
		all[i].Cluster.Seeds, all[i].Cluster.Balancing = seeds, b
	}
	return all
}

type nodeRow struct {
	Name    string
	Running bool
}

// startTogether starts nodes concurrently, and waits until each reaches all others.
func startTogether(t *testing.T, options []server.Options) []*server.Server {
	t.Helper()
	nodes := make([]*server.Server, len(options))
	var wg sync.WaitGroup
	for i, o := range options {
		wg.Go(func() { nodes[i] = start(t, o) })
	}
	if wg.Wait(); t.Failed() {
		t.FailNow()
	}
	for _, n := range nodes {
		await(t, "the node reaches all others", func() bool {
			rows := getJSON[[]nodeRow](t, n, "/api/nodes")
			return len(rows) == len(nodes) && !slices.ContainsFunc(rows, func(r nodeRow) bool { return !r.Running })
		})
	}
	return nodes
}

// startCluster starts nodes that have the same list of seeds.
func startCluster(t *testing.T, count int) []*server.Server {
	t.Helper()
	return startTogether(t, seededOptions(t, count, server.Balancing{}))
}

var (
	await     = testkit.Eventually
	apiClient = testkit.HTTPClient(testkit.WaitLimit)
)

// getJSON sends a GET request to a node's management API and decodes the response.
func getJSON[T any](t *testing.T, n *server.Server, path string) (response T) {
	t.Helper()
	return apitest.Get[T](t, apitest.Client{URL: "http://guest:guest@" + n.HTTPAddr()}, path)
}

// TestMemberRefusesToStartStandalone checks that a member does not start without its cluster
// configuration, because its definitions would diverge from those of the other nodes.
func TestMemberRefusesToStartStandalone(t *testing.T) {
	o := server.Options{DataDir: t.TempDir(), NodeName: "n@127.0.0.1",
		Cluster: server.Cluster{Listen: "127.0.0.1:0", Secret: []byte("secret")}}
	s, err := server.Start(t.Context(), o)
	if err == nil {
		err = s.Shutdown(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	o.Cluster = server.Cluster{}
	if _, err := server.Start(t.Context(), o); err == nil ||
		!strings.Contains(err.Error(), "belongs to a cluster node") {
		t.Fatal("want an error when a member starts as a standalone node, got", err)
	}
}
