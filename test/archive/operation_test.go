package archive

import (
	"crypto/md5"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/archive/s3"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/seaweed"
)

// TestOperation shares one store between its subtests, because a store takes seconds to start.
func TestOperation(t *testing.T) {
	t.Parallel()
	store := seaweed.Start(t)
	for name, test := range map[string]func(*testing.T, *seaweed.Server){
		"restore": testRestore, "delete": testDelete, "export": testExport, "checksum": testChecksum,
		"force-boot": testForceBoot, "force-boot-member": testForceBootMember, "clone": testClone,
		"forget-node": testForgetNode,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, store)
		})
	}
}

func expectText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

// testRestore restores a backup while the original has gone on archiving.
func testRestore(t *testing.T, store *seaweed.Server) {
	a := startArchived(t, store, "restore", smallPolicy)
	expectText(t, a.tool("ctl", "resume_archive"), "not read-only")
	backup, dir, inBackup := filepath.Join(t.TempDir(), "backup"), t.TempDir(), a.end
	a.tool("ctl", "backup", backup)
	a.write(4)
	// An upload that Stop cancels could still complete, and would look like one of the restored node.
	a.setPolicy(smallPolicy + `, "stream-max-segment-age": "1s"`)
	a.await(events, "the original archives everything", func(s status) bool {
		return s.Archive.ArchivedEnd == a.end && s.Archive.LocalFirst > inBackup+2*perMB
	})
	a.Stop()
	original := objects(t, store, "restore/")

	if out, err := harness.Command(t, "ctl", "restore", backup, "--data-dir", dir).CombinedOutput(); err != nil {
		t.Fatalf("restore: %v\n%s", err, out)
	}
	a.node, a.end = prepareNode(t, "n", dir, a.config), inBackup
	a.Start()
	a.write(2)
	startReaders(t, []*node{a.node}, a.end)()
	a.awaitDoctor("archive_read_only: ", "resume_archive", "archive_backlog: ")
	expectText(t, a.scrape("/metrics"), "\nrabbitmq_archive_read_only 1\n")
	a.Restart()
	a.await(events, "the archive is still read-only", func(s status) bool { return s.Archive.ReadOnly })
	if now := objects(t, store, "restore/"); !maps.Equal(now, original) {
		t.Errorf("the restored node has changed the objects from %v to %v", original, now)
	}

	expectText(t, a.tool("ctl", "resume_archive", "--delete-unknown"), "Warning: resume_archive deletes",
		"has resumed")
	a.await(events, "local retention continues", func(s status) bool { return s.Archive.LocalFirst >= inBackup })
	a.awaitNoOrphans(store, "restore/cold/")
	a.Restart() // empties the cache
	startReaders(t, []*node{a.node}, a.end)()
	a.awaitDoctor()
}

// testClone starts a copy of a data directory while the original is running.
func testClone(t *testing.T, store *seaweed.Server) {
	dir, copied := t.TempDir(), t.TempDir()
	a := &archived{node: prepareNode(t, "n", dir, storesConfig(store.URL(), "clone"))}
	a.Start()
	a.setPolicy(smallPolicy)
	a.declare(events)
	a.write(3)
	a.await(events, "old messages leave the disk", func(s status) bool { return s.Archive.LocalFirst > 0 })
	a.Stop()
	testkit.Check(t, os.CopyFS(copied, os.DirFS(dir)))
	inCopy := a.end
	a.Start()
	a.write(3)
	a.await(events, "new messages leave the disk", func(s status) bool { return s.Archive.LocalFirst > inCopy })

	clone := prepareNode(t, "n", copied, storesConfig(store.URL(), "clone"))
	clone.Start()
	clone.awaitDoctor("archive_read_only: ", "resume_archive")
	startReaders(t, []*node{clone}, inCopy)()
	a.Restart() // empties the cache, and lists the objects
	startReaders(t, []*node{a.node}, a.end)()
	a.awaitDoctor()
}

// testForgetNode recovers an unreplicated stream from a node that the cluster has removed.
func testForgetNode(t *testing.T, store *seaweed.Server) {
	const end = 3 * perMB
	nodes := startCluster(t, storesConfig(store.URL(), "forget-node"))
	nodes[0].setPolicy(smallPolicy + `, "initial-cluster-size": 1`)
	nodes[0].declare(events)
	write(t, nodes, 0, end, nil)
	s := nodes[0].await(events, "old messages leave the disk", func(s status) bool { return s.Archive.LocalFirst > 0 })
	at := slices.IndexFunc(nodes, func(n *node) bool { return n.name == s.Leader })
	home, other := nodes[at], nodes[(at+1)%len(nodes)]
	home.Kill()
	eventually(t, "the node is seen as down", func() error {
		return unless(strings.Contains(other.api(http.MethodGet, "nodes?columns=running", ""), "false"))
	})
	other.tool("ctl", "forget_cluster_node", home.name, "--yes")
	if stats := other.api(http.MethodGet, "leveret/archive", ""); strings.Contains(stats, `"deleted_streams":1`) {
		t.Fatalf("the stream's objects are being deleted: %s", stats)
	}
	home.tool("ctl", "force_boot", "--alone", "--yes")
	home.Start()
	startReaders(t, []*node{home}, end)()
}

// testForceBoot lets one node continue without its cluster, which could still be using the objects.
func testForceBoot(t *testing.T, store *seaweed.Server) {
	const end = 3 * perMB
	nodes := startCluster(t, storesConfig(store.URL(), "force-boot"))
	nodes[0].setPolicy(smallPolicy)
	nodes[0].declare(events)
	write(t, nodes, 0, end, nil)
	s := nodes[0].await(events, "old messages leave the disk", func(s status) bool { return s.Archive.LocalFirst > 0 })
	n := nodes[slices.IndexFunc(nodes, func(n *node) bool { return n.name == s.Leader })]
	for _, each := range nodes {
		each.Kill()
	}
	n.tool("ctl", "force_boot", "--alone", "--yes")
	n.Start()
	n.await(events, "the archive is read-only", func(s status) bool { return s.Archive.ReadOnly })
	startReaders(t, []*node{n}, end)()

	expectText(t, n.tool("ctl", "resume_archive"), "has resumed")
	write(t, []*node{n}, end, end+2*perMB, nil)
	n.await(events, "local retention continues", func(s status) bool { return s.Archive.LocalFirst >= end })
	n.awaitNoOrphans(store, "force-boot/cold/")
}

// testForceBootMember is a step of the recovery from snapshots, which are older than the objects in the store.
func testForceBootMember(t *testing.T, store *seaweed.Server) {
	n := startCluster(t, storesConfig(store.URL(), "force-boot-member"))[0]
	n.setPolicy(smallPolicy)
	n.declare(events)
	n.Kill()
	n.tool("ctl", "force_boot")
	n.Start()
	n.await(events, "the archive is read-only", func(s status) bool { return s.Archive.ReadOnly })
}

// testDelete checks the statistics of a stream, and then that deleting it deletes its objects but not its
// exported files.
func testDelete(t *testing.T, store *seaweed.Server) {
	a := startArchived(t, store, "delete", smallPolicy+`, "export": "lake", "stream-max-segment-age": "1s"`)
	s := a.await(events, "everything is uploaded", func(s status) bool {
		return s.Archive.ArchivedEnd == a.end && s.Archive.ExportedEnd == a.end
	})
	exported := objects(t, store, "delete/lake/")
	expectText(t, a.scrape("/metrics/detailed?family=stream_archive_metrics"),
		fmt.Sprintf("_stream_archive_objects{vhost=\"/\",queue=\"events\"} %d\n", s.Archive.Objects))
	expectText(t, a.scrape("/metrics"), "\nrabbitmq_archive_failures 0\n", "\nrabbitmq_stream_archive_backlog_messages 0\n",
		fmt.Sprintf("\nrabbitmq_archive_exported_files_total{store=\"lake\"} %d\n", len(exported)))
	expectText(t, a.api(http.MethodGet, "leveret/archive", ""), fmt.Sprintf(`"uploaded_bytes":%d,`, s.Archive.Bytes))

	expectText(t, a.tool("ctl", "delete_queue", events), "also deletes its archived messages",
		fmt.Sprintf("deleted with %d ready messages", a.end))
	eventually(t, "the objects are deleted", func() error {
		left := objects(t, store, "delete/")
		return unless(maps.Equal(left, exported), left)
	})
}

// testExport lets DuckDB read unusual names, and messages that differ from the 20,480 from which it infers
// the schema.
func testExport(t *testing.T, store *seaweed.Server) {
	const odd, uniform = "a/../b=1 +ü%2F*", 25_000
	n := startNode(t, storesConfig(store.URL(), "export"))
	c := client.Open(t, n.URL())
	for _, stream := range []string{odd, "NULL"} {
		n.declare(stream)
	}
	for i := range uniform {
		c.Send("", "NULL", amqp.Publishing{Headers: amqp.Table{"n": i}, Body: []byte(`{"total": 2}`)})
	}
	c.Send("", "NULL", amqp.Publishing{Headers: amqp.Table{"n": "text", "x-kafka-key": "k", "new": amqp.Table{"a": []any{1.5, "b"}}},
		MessageId: "id", Body: []byte{0xff}})
	c.Send("", odd, amqp.Publishing{Body: []byte("ü\n")})
	n.setPolicy(`"export": "lake", "stream-max-segment-age": "1s"`)
	for stream, end := range map[string]int{odd: 1, "NULL": uniform + 1} {
		n.await(stream, "everything is exported", func(s status) bool { return s.Archive.ExportedEnd == end })
	}
	got := query(t, store, "export/lake", `
		SELECT vhost, coalesce(stream, 'missing'), count(*), bool_and(date - timestamp::DATE IN (0)) FROM exported GROUP BY ALL ORDER BY 3;
		SELECT sum((body->>'total')::INT), sum((headers->>'n')::INT) FROM exported WHERE stream = 'NULL' AND body IS NOT NULL;
		SELECT headers->>'n', headers->>'$.new.a[1]', properties->>'message_id', key IS NOT NULL
			FROM exported WHERE body_base64 IS NOT NULL;
		SELECT count(DISTINCT left(parse_filename(filename), 32)) FROM exported`)
	want := fmt.Sprintf("/,\"%s\",1,true\n/,NULL,%d,true\n%d,%d\ntext,b,id,true\n2",
		odd, uniform+1, 2*uniform, uniform*(uniform-1)/2)
	if got != want {
		t.Errorf("DuckDB returns\n%s\nwant\n%s", got, want)
	}
}

func testChecksum(t *testing.T, store *seaweed.Server) {
	s, err := s3.New(s3.Options{Endpoint: store.URL(), Bucket: seaweed.Bucket, Prefix: "checksum",
		AccessKeyID: seaweed.AccessKey, SecretAccessKey: seaweed.SecretKey})
	testkit.Check(t, err)
	defer s.Close()
	err = s.Put(t.Context(), "object", []byte("changed on the way"), md5.Sum([]byte("original")))
	if left := objects(t, store, "checksum/"); err == nil || !strings.Contains(err.Error(), "arrived corrupt") || len(left) > 0 {
		t.Errorf("an upload with a wrong checksum returned %v, and left %v", err, left)
	}
}
