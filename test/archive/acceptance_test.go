package archive

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/seaweed"
)

var (
	totalMB = flag.Int("total-mb", 24, "how much TestClusterArchivesThroughFailures writes")
	localMB = flag.Int("local-mb", 2, "its local retention")
	kills   = flag.Int("kills", 3, "how often it kills the leader; at least 3")
)

// TestClusterArchivesThroughFailures writes a stream through a small local retention on three nodes, while
// leaders are killed and the store fails.
func TestClusterArchivesThroughFailures(t *testing.T) {
	t.Parallel()
	began, store := time.Now(), seaweed.Start(t)
	proxy := store.Proxy(t)
	nodes := startCluster(t, storesConfig(proxy.URL, "cluster"))
	n, end := nodes[0], *totalMB*perMB
	policy := fmt.Sprintf(`"archive": "cold", "export": "lake", "local-max-length-bytes": %d`, *localMB*1_000_000)
	n.setPolicy(policy)
	n.declare(events)
	leader := func() *node {
		s := n.await(events, "all replicas are online", func(s status) bool { return s.Availability == "ok" })
		return nodes[slices.IndexFunc(nodes, func(n *node) bool { return n.name == s.Leader })]
	}

	written := perMB
	n.writeAMQP(0, written/2)
	n.writeKafka(written/2, written)
	for round := range *kills {
		killed, next := leader(), end*(round+1) / *kills
		switch round % 8 {
		case 1: // the leader dies with an uploaded object that it has not committed
			proxy.Set(seaweed.LoseResponse)
			middle := min(written+2**localMB*perMB, next-1)
			write(t, nodes, written, middle, nil)
			n.await(events, "an upload fails", func(s status) bool { return s.isFailing("upload") })
			written = middle
		case 2:
			store.Stop()
		}
		write(t, nodes, written, next, killed.Kill)
		written = next
		killed.Start()
		if proxy.Set(seaweed.None); round%8 == 2 {
			testkit.Check(t, store.Restart())
		}
		s := n.await(events, "the archive catches up", func(s status) bool { return written-s.Archive.LocalFirst <= 2**localMB*perMB })
		t.Logf("%v: round %d: %+v", time.Since(began).Round(time.Second), round, s)
	}

	n.setPolicy(policy + `, "stream-max-segment-age": "1s"`) // for the newest segment
	s := n.await(events, "everything is archived and exported", func(s status) bool {
		return s.Archive.ArchivedEnd == end && s.Archive.ExportedEnd == end
	})
	if s.Archive.First != 0 || s.Messages != end {
		t.Errorf("the stream should have all %d messages: %+v", end, s)
	}
	startReaders(t, nodes, end)()
	t.Logf("%v: all protocols have read %d messages", time.Since(began).Round(time.Second), end)

	got := query(t, store, "cluster/lake", `SELECT count(*), count(DISTINCT "offset"), min("offset"), max("offset"),
		count(*) FILTER (body[:12]::BIGINT = "offset" AND length(body) = 1000), count(key) FROM exported`)
	if want := fmt.Sprintf("%d,%[1]d,0,%d,%[1]d,%[3]d", end, end-1, perMB/2); got != want {
		t.Errorf("DuckDB counts %s, want %s", got, want)
	}

	leader().Restart() // a new leader sweeps without waiting for an hour
	n.awaitNoOrphans(store, "cluster/cold/")
}
