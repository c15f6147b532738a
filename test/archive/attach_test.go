package archive

import (
	"encoding/json"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/seaweed"
)

const quickUploads = `"archive": "cold", "stream-max-segment-age": "1s"`

// leaderAmong returns the leader of events, once all its replicas are online, and the other nodes.
func leaderAmong(nodes []*node) (leader *node, others []*node) {
	eventually(nodes[0].t, "the metadata would survive the loss of a node", func() error {
		voters := strings.Count(nodes[0].api(http.MethodGet, "nodes", ""), `"voter"`)
		return unless(voters == len(nodes), voters)
	})
	s := nodes[0].await(events, "all replicas are online", func(s status) bool { return s.Availability == "ok" })
	i := slices.IndexFunc(nodes, func(n *node) bool { return n.name == s.Leader })
	return nodes[i], slices.Delete(slices.Clone(nodes), i, i+1)
}

// loseReleasedCluster leaves the offsets below end in the bucket, with a failover and an abandoned upload. It returns
// how many objects the stream has known.
func loseReleasedCluster(t *testing.T, store *seaweed.Server, end int) (known int) {
	proxy := store.Proxy(t)
	nodes := startClusterOf(t, harness.Released(t, harness.Release3), storesConfig(proxy.URL, "lost"))
	nodes[0].setPolicy(quickUploads)
	nodes[0].declare(events)
	leader, others := leaderAmong(nodes)
	awaitEnd := func(end int) status {
		return others[0].await(events, "all is archived", func(s status) bool { return s.Archive.ArchivedEnd == end })
	}
	leader.writeAMQP(0, perMB/2)
	leader.writeKafka(perMB/2, perMB)
	awaitEnd(perMB)
	leader.Kill()
	write(t, others, perMB, 2*perMB, nil)
	awaitEnd(2 * perMB)
	proxy.Set(seaweed.LoseResponse)
	write(t, others, 2*perMB, 3*perMB, nil)
	others[0].await(events, "an upload fails", func(s status) bool { return s.isFailing("upload") })
	write(t, others, 3*perMB, end, nil)
	proxy.Set(seaweed.None)
	known = awaitEnd(end).Archive.Objects
	for _, n := range others {
		n.Kill()
	}
	return known
}

func TestAttachBucketOfARelease(t *testing.T) {
	t.Parallel()
	const end = 24 * perMB
	store := seaweed.Start(t)
	known := loseReleasedCluster(t, store, end)
	source, config := objects(t, store, "lost/"), storesConfig(store.Proxy(t).URL, "lost")
	nodes := startCluster(t, config)
	var listed []struct {
		ID      string
		Stream  *string
		Objects int
		End     int `json:"end_offset"`
		Sample  struct{ Body string }
	}
	text := nodes[0].tool("streams", "list_archives", "cold", "--formatter", "json")
	if err := json.Unmarshal([]byte(text), &listed); err != nil || len(listed) != 1 || listed[0].Stream != nil ||
		listed[0].Objects <= known || listed[0].End != end || listed[0].Sample.Body != string(bodyAt(0)[:100]) {
		t.Fatalf("want one archive without names, with more than %d objects: %s", known, text)
	}
	run := func(n *node, want string, arguments ...string) {
		t.Helper()
		out := n.tool(arguments...)
		if t.Log(out); !strings.Contains(out, want) {
			t.Fatalf("%q did not print %q", arguments, want)
		}
	}
	attach := []string{"streams", "attach_archive", "cold", listed[0].ID, events}
	nodes[0].setPolicy(quickUploads)
	run(nodes[1], "Attached offsets 0 to 23999", attach...)
	startReaders(t, nodes, end)()
	leader, others := leaderAmong(nodes)
	leader.Kill()
	write(t, others, end, end+perMB, nil)
	startReaders(t, others, end+perMB)()
	others[0].await(events, "all is archived", func(s status) bool {
		return s.Messages == end+perMB && s.Archive.ArchivedEnd == s.Last+1
	})
	run(others[0], `routing key "events"`, "streams", "list_archives", "cold")
	others[0].api(http.MethodDelete, "queues/%2F/"+events, "")
	eventually(t, "exactly the source is left", func() error {
		left := objects(t, store, "lost/")
		return unless(maps.Equal(left, source), left)
	})

	alone, backup := startNode(t, config), filepath.Join(t.TempDir(), "backup.tar")
	run(alone, "Attached", attach...)
	run(alone, backup, "ctl", "backup", backup)
	restored := prepareNode(t, "n", "", config)
	run(restored, "Restoring", "ctl", "restore", backup)
	restored.Start()
	restored.writeAMQP(end, end+1)
	startReaders(t, []*node{restored}, end+1)()
}
