package conformance

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"testing"

	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/server"
)

func TestMain(m *testing.M) {
	iolock.Simulate()
	os.Exit(m.Run())
}

const clusterLevel = "3.13"

// TestRemoteQueues replays the scenarios in virtual time against a cluster in which another node hosts every queue,
// and again with every queue replicated where possible. Clients must not see a difference.
//
//tier:norace
func TestRemoteQueues(t *testing.T) {
	skipIfExternal(t, "the test starts its own cluster")
	c, err := newCodec()
	if err != nil {
		t.Fatal(err)
	}
	c.level = clusterLevel
	scenarios := append(clusterScenarios(t, "testdata", "recorded.json"), clusterScenarios(t, "testdata/own", "own.json")...)
	for _, mirrored := range []bool{false, true} {
		testkit.RunVirtualCase(t, fmt.Sprint("mirrored=", mirrored), func(t *testing.T) {
			b := startTwoNodes(t, testkit.FreeAddress(t), testkit.FreeAddress(t))
			if mirrored {
				policy := httpStep{Method: http.MethodPut, Status: http.StatusCreated}
				if err := policy.attempt(b.management+"/api/policies/%2F/mirror",
					[]byte(`{"pattern":"","apply-to":"queues","priority":-100,"definition":{"ha-mode":"all"}}`)); err != nil {
					t.Fatal(err)
				}
			}
			for _, s := range scenarios {
				if err := runScenario(b, c, s); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func clusterScenarios(t *testing.T, dir, differences string) []scenario {
	list, err := loadDifferences(testdata, "testdata/levels/"+differences)
	if err != nil {
		t.Fatal(err)
	}
	_, rerecorded := loadNewest(t)
	scenarios, err := scenariosAtLevel(clusterLevel, mustLoad(t, dir), list, rerecorded)
	if err != nil {
		t.Fatal(err)
	}
	return scenarios
}

// startTwoNodes starts a cluster on the given inter-node addresses, and returns the node that hosts no queues.
func startTwoNodes(t *testing.T, seeds ...string) broker {
	t.Helper()
	started := make(chan error)
	var nodes [2]*server.Server
	for i := range nodes {
		o := server.Options{DataDir: t.TempDir(), HTTP: "127.0.0.1:0", NodeName: fmt.Sprintf("n%d@127.0.0.1", i),
			Compatibility: clusterLevel, Cluster: server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: []byte("secret")},
			Trial: trial.Options{Shun: i == 0, Network: testkit.ServerNetwork()}}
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
	return broker{address: nodes[0].Addr(), management: "http://" + nodes[0].HTTPAddr(), level: clusterLevel}
}
