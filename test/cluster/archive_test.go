package cluster

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/archivetest"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// archiveStatus is the field archive of a stream in the management API.
type archiveStatus struct {
	LocalFirst int `json:"local_first_offset"`
	Archived   int `json:"archived_end_offset"`
	Exported   int `json:"exported_end_offset"`
	Failures   []archiveFailure
}

type archiveFailure struct{ Operation, Cause string }

func (n *node) awaitArchive(stream, what string, wanted func(archiveStatus) bool) archiveStatus {
	n.t.Helper()
	return testkit.Await(n.t, what, func() archiveStatus {
		return getJSON[struct{ Archive archiveStatus }](n, "/api/queues/%2F/"+stream).Archive
	}, wanted)
}

// expectExportedOnce checks that the export has exactly the messages of publishRange below end.
func expectExportedOnce(t *testing.T, store *testcluster.ObjectStore, end int) {
	t.Helper()
	seen := map[int]bool{}
	for key, data := range store.Objects("vhost=") {
		lines, err := gzip.NewReader(bytes.NewReader(data))
		if err != nil {
			t.Fatalf("%s: %v", key, err)
		}
		for d := json.NewDecoder(lines); d.More(); {
			var row struct {
				Offset int
				Body   string
			}
			if err := d.Decode(&row); err != nil || seen[row.Offset] || row.Body != fmt.Sprint("m", row.Offset) {
				t.Fatalf("%s has the wrong or duplicated row %+v (error: %v)", key, row, err)
			}
			seen[row.Offset] = true
		}
	}
	if len(seen) != end {
		t.Errorf("%d messages are exported, want %d", len(seen), end)
	}
}

// TestArchiveSurvivesFailoverAndOutage kills a stream's leader while the object store, which has the only copy
// of the oldest messages, is down.
//
//tier:race
func TestArchiveSurvivesFailoverAndOutage(t *testing.T) {
	testcluster.Run(t, testArchiveSurvivesFailoverAndOutage)
}

func testArchiveSurvivesFailoverAndOutage(t *testing.T) {
	const batch, half, total = 100, 600, 1200
	store := testcluster.StartObjectStore(t)
	nodes := startClusterWith(t, 3, store.Config("cold"))
	awaitVoters(t, nodes) // a new leader registers its uploads in the metadata
	leader, survivor := nodes[0], nodes[1]
	leader.put("policies/%2F/p", `{"pattern":"^s$","apply-to":"queues","definition":
		{"archive":"cold","export":"cold","local-max-length-bytes":4000,"stream-max-segment-age":"5s"}}`)
	leader.open().Declare("s", true, streamWithReplicas(3))
	publish := func(from, to int) {
		for ; from < to; from += batch { // a segment ends only between batches
			publishRange(survivor, "s", from, from+batch)
		}
	}
	awaitUploads := func(from, to int) {
		t.Helper()
		survivor.awaitArchive("s", "the uploads and local retention", func(s archiveStatus) bool {
			return s.Archived == to && s.Exported == to && s.LocalFirst > from && len(s.Failures) == 0
		})
	}
	publish(0, half)
	awaitUploads(0, half)
	survivor.awaitStreamReplicas("s", half, allNames(nodes)...)
	if got := survivor.queueInfo("s").Leader; got != leader.name(0) {
		t.Fatalf("the leader is %s, want the first node", got)
	}

	store.SetFault(archivetest.Down)
	leader.Kill()
	publish(half, total)
	reader := nodes[2].readFromFirstOffset("s")
	during := survivor.awaitArchive("s", "the new leader reports the outage", func(s archiveStatus) bool {
		return slices.Contains(s.Failures, archiveFailure{"read", "unreachable"})
	})
	if during.Archived != half || during.LocalFirst == 0 || during.LocalFirst > half {
		t.Errorf("during the outage: got %+v, want %d archived messages and all later ones on the disk", during, half)
	}

	store.SetFault(archivetest.None)
	reader.readTo(total)
	awaitUploads(half, total)
	leader.Start()
	survivor.awaitStreamReplicas("s", total, allNames(nodes)...)
	leader.readFromFirstOffset("s").readTo(total)

	survivor.deleteByAPI("queues/%2F/s", "")
	eventually(t, "the archive is deleted", func() bool { return len(store.Objects("streams/")) == 0 })
	expectExportedOnce(t, store, total)
}

// TestBrowseTopicWhileStoreHangs asks a node that waits only a limited time for the partitions' leader.
func TestBrowseTopicWhileStoreHangs(t *testing.T) { testcluster.Run(t, testBrowseTopicWhileStoreHangs) }

func testBrowseTopicWhileStoreHangs(t *testing.T) {
	store := testcluster.StartObjectStore(t)
	nodes := startClusterWith(t, 3, streamConfig+store.Config("cold"))
	leader := nodes[0]
	leader.put("policies/%2F/p", `{"pattern":"^orders-0","apply-to":"queues","definition":
		{"archive":"cold","local-max-length-bytes":4000}}`)
	leader.put("stream/super-streams/%2F/orders", `{"partitions":2,"arguments":
		{"queue-leader-locator":"client-local","stream-max-segment-size-bytes":4000}}`)
	publishRange(leader, "orders-1", 0, 10)
	until := time.Now().UnixMilli()
	for from := 0; from < 600; from += 100 {
		time.Sleep(2 * time.Millisecond)
		publishRange(leader, "orders-0", from, from+100)
	}
	leader.awaitArchive("orders-0", "local retention", func(s archiveStatus) bool { return s.LocalFirst > 0 })
	store.SetFault(archivetest.Hang)
	got := nodes[1].get(fmt.Sprint(ordersTopic, "/messages?until=", until))
	if want := `"scanned":10,"unavailable":[0]`; !strings.Contains(string(got), want) {
		t.Errorf("got %s, want %s", got, want)
	}
	store.SetFault(archivetest.None)
	eventually(t, "all messages are listed", func() bool { return len(nodes[1].pageThroughOrders("limit=500")) == 610 })
}

// TestDeletingAnArchivedStream deletes through each node, because only one deletes objects, and only one leads.
func TestDeletingAnArchivedStream(t *testing.T) { testcluster.Run(t, testDeletingAnArchivedStream) }

func testDeletingAnArchivedStream(t *testing.T) {
	store := testcluster.StartObjectStore(t)
	nodes := startClusterWith(t, 3, store.Config("cold"))
	leader := nodes[0]
	leader.put("policies/%2F/p", `{"pattern":"^s","definition":{"archive":"cold","export":"cold"}}`)
	for i, n := range nodes {
		name := fmt.Sprint("s", i)
		leader.open().Declare(name, true, streamWithReplicas(3))
		publishRange(leader, name, 0, 300)
		leader.awaitArchive(name, "an upload", func(s archiveStatus) bool { return s.Archived > 0 && s.Exported > 0 })
		publishRange(leader, name, 300, 301)
		if out, err := n.ctl("delete_queue " + name); err != nil || !strings.Contains(out, "not exported yet") {
			t.Fatalf("delete_queue returned %v:\n%s", err, out)
		}
		deleted := time.Now()
		eventually(t, "the archive is deleted", func() bool { return len(store.Objects("streams/")) == 0 })
		if d := time.Since(deleted); d > 20*time.Second {
			t.Errorf("the objects of %s stayed for %v", name, d)
		}
		eventually(t, "doctor reports the gap", func() bool {
			out, _ := n.CLI("doctor", "--data-dir", n.Dir())
			return strings.Contains(out, "archive_export_gap") && strings.Contains(out, `"`+name+`"`)
		})
	}
}

func TestFlushExport(t *testing.T) { testcluster.Run(t, testFlushExport) }

func testFlushExport(t *testing.T) {
	store := testcluster.StartObjectStore(t)
	nodes := startClusterWith(t, 3, store.Config("cold"))
	leader := nodes[0]
	expectError := func(want string) {
		t.Helper()
		if out, err := nodes[1].tool("streams", "flush_export s"); err == nil || !strings.Contains(out, want) {
			t.Fatalf("flush_export returned %v, want %q:\n%s", err, want, out)
		}
	}
	leader.open().Declare("s", true, streamWithReplicas(3))
	expectError("no policy")
	leader.put("policies/%2F/p", `{"pattern":"^s","definition":{"export":"cold"}}`)
	for i, n := range nodes {
		publishRange(leader, "s", i, i+1)
		n.mustRun("streams", "flush_export s")
		expectExportedOnce(t, store, i+1)
	}
	store.SetFault(archivetest.Down)
	publishRange(leader, "s", 3, 4)
	expectError("the export has failed")
}
