package conformance

import (
	"context"
	"fmt"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/server"
)

// TestTwoNodes replays the recorded scenarios against a real two-node cluster. Clients connect to
// one node, and the other node hosts all queues.
func TestTwoNodes(t *testing.T) {
	t.Parallel()
	skipIfExternal(t, "the test starts its own cluster")
	const level = "3.13"
	list, err := loadDifferences(testdata, "testdata/levels/recorded.json")
	if err != nil {
		t.Fatal(err)
	}
	_, rerecorded := loadNewest(t)
	scenarios, err := scenariosAtLevel(level, mustLoad(t, "testdata"), list, rerecorded)
	if err != nil {
		t.Fatal(err)
	}
	b := startTwoNodes(t, level)
	runScenarios(t, level, scenarios, func(*testing.T, scenario) broker { return b })
}

// startTwoNodes starts a two-node cluster and returns the node that hosts no queues.
func startTwoNodes(t *testing.T, level string) broker {
	t.Helper()
	seeds := []string{"127.0.0.1:" + testkit.ReservePort(t), "127.0.0.1:" + testkit.ReservePort(t)}
	started := make(chan error)
	var nodes [2]*server.Server
	for i := range nodes {
		o := server.Options{DataDir: t.TempDir(), HTTP: "127.0.0.1:0", NodeName: fmt.Sprintf("n%d@127.0.0.1", i), Compatibility: level,
			Cluster: server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: []byte("secret")},
			Trial:   trial.Options{Shun: i == 0}}
		go func() {
			var err error
			nodes[i], err = server.Start(t.Context(), o)
			started <- err
		}()
	}
	for range nodes {
		if err := <-started; err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		for _, n := range nodes {
			if err := n.Shutdown(context.Background()); err != nil {
				t.Error(err)
			}
		}
	})
	return broker{address: nodes[0].Addr(), management: "http://" + nodes[0].HTTPAddr(), level: level}
}
