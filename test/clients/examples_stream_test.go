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
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/internal/testkit/nodetest"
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
	nodes := nodetest.StartAll(t, nodetest.Cluster(t, 3, server.Options{HTTP: "127.0.0.1:0",
		Stream: server.Stream{Listeners: []server.Listener{{Addr: "127.0.0.1:0"}}}})...)
	for _, n := range nodes {
		client.AwaitNodes(t, n.HTTPAddr(), len(nodes))
	}
	return nodes
}
