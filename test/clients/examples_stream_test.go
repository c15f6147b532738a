package clients

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
)

// TestSuperStreamExample runs examples/super-stream against a three-node cluster.
func TestSuperStreamExample(t *testing.T) {
	t.Parallel()
	program := filepath.Join(t.TempDir(), "super-stream")
	build := exec.Command("go", "build", "-C", "../../examples/super-stream", "-buildvcs=false", "-o", program)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	nodes := startExampleCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program)
	cmd.Env = append(os.Environ(), "STREAM_URL="+nodes[1].StreamURL())
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Logf("output:\n%s", out)

	before, after, _ := strings.Cut(string(out), "worker-1 stopped\n")
	for _, customer := range []string{"ann", "bob", "eve", "joe", "kim", "sue"} {
		first := regexp.MustCompile(`worker-[12] processed order 1 of ` + customer + ` from (.*)`).FindStringSubmatch(before)
		if first == nil || !strings.Contains(after, "worker-2 processed order 2 of "+customer+" from "+first[1]) {
			t.Errorf("the orders of %s were not processed from one partition, the second by worker-2", customer)
		}
	}
	leaders := map[string]bool{}
	for n := range 3 {
		var partition struct {
			Leader  string
			Members []string
		}
		resp, err := http.Get(fmt.Sprintf("http://guest:guest@%s/api/queues/%%2F/example.orders-%d", nodes[0].HTTPAddr(), n))
		if err != nil {
			t.Fatal(err)
		}
		err = json.NewDecoder(resp.Body).Decode(&partition)
		if _ = resp.Body.Close(); err != nil || len(partition.Members) != 3 {
			t.Errorf("partition %d has the replicas %q (error: %v), want three", n, partition.Members, err)
		}
		leaders[partition.Leader] = true
	}
	if len(leaders) < 2 {
		t.Errorf("all partitions have the same leader: %v", leaders)
	}
}

// startExampleCluster starts three nodes with stream listeners, and waits until all are members.
func startExampleCluster(t *testing.T) []*server.Server {
	t.Helper()
	seeds := testkit.ReserveAddresses(t, 3)
	nodes := make([]*server.Server, len(seeds))
	var starting sync.WaitGroup
	for i := range nodes {
		o := server.Options{DataDir: t.TempDir(), NodeName: fmt.Sprintf("n%d@127.0.0.1", i), HTTP: "127.0.0.1:0",
			Stream:  server.Stream{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}}},
			Cluster: server.Cluster{Listen: seeds[i], Seeds: seeds, Secret: []byte("secret")}}
		starting.Go(func() {
			s, err := server.Start(t.Context(), o)
			if nodes[i] = s; err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { _ = s.Shutdown(context.Background()) }) // other tests check shutdowns
		})
	}
	if starting.Wait(); t.Failed() {
		t.FailNow()
	}
	for _, n := range nodes {
		for deadline := time.Now().Add(time.Minute); runningNodes(t, n) < len(nodes); {
			if time.Sleep(20 * time.Millisecond); time.Now().After(deadline) {
				t.Fatal("the cluster has not formed")
			}
		}
	}
	return nodes
}

func runningNodes(t *testing.T, n *server.Server) (count int) {
	t.Helper()
	resp, err := http.Get("http://guest:guest@" + n.HTTPAddr() + "/api/nodes")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var rows []struct{ Running bool }
	if err := json.NewDecoder(resp.Body).Decode(&rows); err != nil {
		t.Fatal(err)
	}
	for _, row := range rows {
		if row.Running {
			count++
		}
	}
	return count
}
