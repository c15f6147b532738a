package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// snapshotDataDir copies the node's data directory and returns the path of the copy.
func (n *node) snapshotDataDir() string {
	n.t.Helper()
	to := n.t.TempDir()
	if err := os.CopyFS(to+"/copy", withoutSockets{os.DirFS(n.Dir())}); err != nil {
		n.t.Fatal(err)
	}
	return to + "/copy"
}

// withoutSockets hides the control socket of a frozen node, which os.CopyFS would refuse.
type withoutSockets struct{ fs.FS }

func (w withoutSockets) ReadDir(name string) ([]fs.DirEntry, error) {
	entries, err := fs.ReadDir(w.FS, name)
	return slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Type() == fs.ModeSocket }), err
}

// restoreDataDir replaces the node's data directory with a copy from snapshotDataDir.
func (n *node) restoreDataDir(from string) {
	n.t.Helper()
	if err := os.RemoveAll(n.Dir()); err != nil {
		n.t.Fatal(err)
	}
	if err := os.CopyFS(n.Dir(), os.DirFS(from)); err != nil {
		n.t.Fatal(err)
	}
}

// publishRange publishes the persistent messages m<from> to m<to-1> through a node, and waits for
// their confirms.
func publishRange(n *node, queue string, from, to int) {
	n.t.Helper()
	var bodies []string
	for i := from; i < to; i++ {
		bodies = append(bodies, fmt.Sprint("m", i))
	}
	ch := n.open()
	ch.Publish(queue, amqp.Persistent, bodies...)
	ch.Close()
}

// awaitInSync waits until a queue has a leader and a running, voting replica on each node.
func awaitInSync(t *testing.T, nodes []*node, queue string) {
	t.Helper()
	eventually(t, "all replicas of "+queue+" are in sync", func() bool {
		for _, n := range nodes {
			s := n.quorumStatus(queue)
			if strings.Count(s, `"voter"`) == len(nodes) && !strings.Contains(s, "noproc") &&
				strings.Count(s, `"follower"`) == len(nodes)-1 {
				return true
			}
		}
		return false
	})
}

// quorumStatus returns the node's JSON report on the replicas of a queue, or "" if the request
// fails.
func (n *node) quorumStatus(queue string) string {
	s, err := n.Request(http.MethodGet, ":15672/api/queues/quorum/%2F/"+queue+"/status", "")
	if err != nil {
		return ""
	}
	return string(s)
}

// consumeRange consumes through a node and requires the messages m0 to m<count-1>, in order.
func consumeRange(n *node, queue string, count int) {
	n.t.Helper()
	ch := n.open()
	for i, d := range client.Take(n.t, ch.Deliveries(queue, true), count) {
		if string(d.Body) != fmt.Sprint("m", i) {
			n.t.Fatalf("message %d is %q", i, d.Body)
		}
	}
	ch.Close()
}

// TestStaleNodeResynchronizes restarts a node from an old copy of its data directory. Together with
// the node that lacks the newest messages, it would form a majority. It must therefore not vote,
// and must resynchronize from the node that has these messages.
//
//tier:race
func TestStaleNodeResynchronizes(t *testing.T) { testcluster.Run(t, testStaleNodeResynchronizes) }

func testStaleNodeResynchronizes(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].open().Declare("work", true, amqp.Table{"x-queue-type": "quorum"})
	publishRange(nodes[0], "work", 0, 100)
	nodes[2].Stop()
	old := nodes[2].snapshotDataDir()
	nodes[2].Start()
	awaitInSync(t, nodes, "work")
	nodes[1].open().Declare("later", true, amqp.Table{"x-queue-type": "quorum"})
	time.Sleep(11 * time.Second) // after 10 s all nodes vote in the metadata Raft group
	nodes[0].Kill()
	publishRange(nodes[1], "work", 100, 200)
	publishRange(nodes[1], "later", 0, 100)
	nodes[2].Kill()
	nodes[1].Kill()
	nodes[2].restoreDataDir(old)
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
	if !strings.Contains(nodes[2].Output(), "local data is stale or corrupt") {
		t.Error("the node did not log that its data is stale")
	}
	awaitInSync(t, nodes, "work")
	awaitInSync(t, nodes, "later")
	nodes[1].Kill()
	consumeRange(nodes[2], "work", 200)
	consumeRange(nodes[2], "later", 100)
	nodes[1].Start()

	// Now the stale node starts first, while no other node is running to tell it that it is stale.
	awaitInSync(t, nodes, "work")
	publishRange(nodes[1], "work", 0, 100)
	for _, n := range nodes {
		n.Kill()
	}
	nodes[2].restoreDataDir(old)
	nodes[2].Start()
	nodes[1].Start()
	eventually(t, "the node detects that its data is stale", func() bool {
		return strings.Contains(nodes[2].Output(), "another node has seen newer data on this node")
	})
	nodes[0].Start()
	eventually(t, "the node has restarted", func() bool {
		return strings.Count(nodes[2].Output(), "Server startup complete") == 5
	})
	awaitInSync(t, nodes, "work")
	consumeRange(nodes[2], "work", 100)
}

// corruptions are the ways in which the test corrupts the files of a stopped node.
var corruptions = []struct { // read-only
	name string
	do   func(n *node)
}{
	{"bits flip in the message store", func(n *node) { n.flipBits("log", 20) }},
	{"the message store is truncated", func(n *node) { n.truncateNewest("log") }},
	{"the oldest log segment is deleted", func(n *node) { n.removeData("log/" + filepath.Base(n.dataFiles("log")[0])) }},
	{"the message store is deleted", func(n *node) { n.removeData("log") }},
	{"bits flip in the metadata Raft log", func(n *node) { n.flipBits("cluster", 5) }},
	{"the metadata Raft log is truncated", func(n *node) { n.truncateNewest("cluster") }},
	{"the metadata Raft log is deleted", func(n *node) { n.removeData("cluster") }},
	{"a bit flips in a metadata value", func(n *node) { n.flipKeys("administrator") }},
	{"bits flip in the metadata keys", func(n *node) { n.flipKeys("\x00\x04work", "\x00\x05guest", "\x00\x0aamq.fanout") }},
}

// dataFiles returns the data files in a subdirectory of the node's data directory, the newest last.
// It skips spare and quarantined files and the markers of the log.
func (n *node) dataFiles(subdir string) (names []string) {
	n.t.Helper()
	err := filepath.WalkDir(filepath.Join(n.Dir(), subdir), func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() && !strings.Contains(name, "spare") &&
			!strings.HasSuffix(name, ".bad") && !strings.HasSuffix(name, "clean") && !strings.HasSuffix(name, "in-use") {
			names = append(names, name)
		}
		return err
	})
	if err != nil || len(names) == 0 {
		n.t.Fatalf("no data files in %s: %v", subdir, err)
	}
	return names
}

// readUsedBytes returns the contents of a file without its trailing zeros.
func (n *node) readUsedBytes(file string) []byte {
	n.t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		n.t.Fatal(err)
	}
	return bytes.TrimRight(b, "\x00")
}

func (n *node) flipBits(subdir string, times int) {
	n.t.Helper()
	names := n.dataFiles(subdir)
	for range times {
		name := names[rand.IntN(len(names))]
		b := n.readUsedBytes(name)
		if len(b) == 0 {
			continue
		}
		at := rand.IntN(len(b))
		b[at] ^= 1 << rand.IntN(8)
		n.writeAt(name, at, b[at:at+1])
		n.t.Logf("flipped a bit in byte %d of %s", at, name)
	}
}

// flipKeys flips a bit in the last byte of every occurrence of the texts in meta.db.
func (n *node) flipKeys(texts ...string) {
	n.t.Helper()
	name := filepath.Join(n.Dir(), "meta.db")
	b := n.readUsedBytes(name)
	for _, text := range texts {
		if !bytes.Contains(b, []byte(text)) {
			n.t.Fatalf("%s has no key with %q", name, text)
		}
		flipped := []byte(text)
		flipped[len(flipped)-1] ^= 1
		b = bytes.ReplaceAll(b, []byte(text), flipped)
	}
	n.writeAt(name, 0, b)
}

func (n *node) writeAt(name string, at int, b []byte) {
	n.t.Helper()
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt(b, int64(at))
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

// truncateNewest cuts up to a quarter off the newest file in subdir that contains records.
func (n *node) truncateNewest(subdir string) {
	n.t.Helper()
	names := n.dataFiles(subdir)
	name := names[len(names)-1]
	for i := len(names) - 2; i >= 0 && len(n.readUsedBytes(name)) < 1000; i-- { // skip preallocated files
		name = names[i]
	}
	size := len(n.readUsedBytes(name))
	to := size - 1 - rand.IntN(size/4)
	if err := os.Truncate(name, int64(to)); err != nil {
		n.t.Fatal(err)
	}
	n.t.Logf("truncated %s to %d of %d bytes", name, to, size)
}

func (n *node) removeData(subdir string) {
	n.t.Helper()
	if err := os.RemoveAll(filepath.Join(n.Dir(), subdir)); err != nil {
		n.t.Fatal(err)
	}
}

// startOrSalvage starts the node. If the node refuses to start, its log must recommend --salvage,
// and startOrSalvage starts it with that flag.
func (n *node) startOrSalvage() {
	n.t.Helper()
	from := len(n.Output())
	n.Launch()
	eventually(n.t, "the node starts or exits", func() bool {
		return !n.Alive() || strings.Contains(n.Output()[from:], "Server startup complete")
	})
	if n.Alive() {
		return
	}
	if output := n.Output()[from:]; !strings.Contains(output, "--salvage") {
		n.t.Fatalf("the node failed to start and did not recommend --salvage: %s", output)
	}
	n.Launch("--salvage")
	n.Await()
}

// TestCorruptNodeResynchronizes corrupts the files of one node in several ways. Each time, its
// replicas must return to being in sync, and no confirmed message may be lost.
func TestCorruptNodeResynchronizes(t *testing.T) { testcluster.Run(t, testCorruptNodeResynchronizes) }

func testCorruptNodeResynchronizes(t *testing.T) {
	nodes := startCluster(t, 3)
	victim := nodes[2]
	victim.open().Declare("work", true, amqp.Table{"x-queue-type": "quorum"})
	time.Sleep(11 * time.Second) // after 10 s all nodes vote in the metadata Raft group
	count := 0
	for _, d := range corruptions {
		t.Log(time.Now().Format(time.TimeOnly), d.name)
		publishRange(nodes[0], "work", count, count+100)
		count += 100
		awaitInSync(t, nodes, "work")
		victim.Kill()
		d.do(victim)
		publishRange(nodes[1], "work", count, count+100)
		count += 100
		victim.startOrSalvage()
		awaitInSync(t, nodes, "work")
	}
	for !strings.Contains(victim.quorumStatus("work"), `"leader","Membership":"voter","Last Log Index":`) {
		for _, n := range nodes[:2] {
			n.Restart()
			awaitInSync(t, nodes, "work")
		}
	}
	consumeRange(victim, "work", count)
}

// TestRestoreAllNodesFromSnapshots restores all nodes from snapshots that were taken at different
// times. The stale nodes wait, and do not vote, until the operator declares with force_boot that no
// newer data exists.
func TestRestoreAllNodesFromSnapshots(t *testing.T) {
	testcluster.Run(t, testRestoreAllNodesFromSnapshots)
}

func testRestoreAllNodesFromSnapshots(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].open().Declare("work", true, amqp.Table{"x-queue-type": "quorum"})
	time.Sleep(11 * time.Second) // after 10 s all nodes vote in the metadata Raft group
	var copies []string
	for i, n := range nodes {
		publishRange(nodes[0], "work", 100*i, 100*(i+1))
		awaitInSync(t, nodes, "work")
		time.Sleep(2 * time.Second) // nodes exchange their disk generations every second
		n.Stop()
		copies = append(copies, n.snapshotDataDir())
		n.Start()
	}
	publishRange(nodes[0], "work", 300, 400)
	awaitInSync(t, nodes, "work")
	for i, n := range nodes {
		n.Kill()
		n.restoreDataDir(copies[i])
	}
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes[:2] {
		eventually(t, "a stale node waits", func() bool {
			return strings.Contains(n.Output(), "waiting for a majority of the other nodes before resynchronizing")
		})
	}
	for _, n := range nodes {
		n.Kill()
	}
	newestFirst := []*node{nodes[2], nodes[1], nodes[0]}
	followInOrder(t, "reference/recovery.md", "Restore all nodes from snapshots", "", newestFirst, newestFirst[:2])
	awaitInSync(t, nodes, "work")
	consumeRange(nodes[0], "work", 300)
}

func TestRetentionOnAFullDisk(t *testing.T) { testcluster.Run(t, testRetentionOnAFullDisk) }

func testRetentionOnAFullDisk(t *testing.T) {
	const stream = ":15672/api/leveret/streams/%2F/s"
	nodes := prepareCluster(t, 3, "")
	home := nodes[2]
	home.UseSmallDisk()
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	home.open().Declare("s", true, streamWithReplicas(1))
	home.mustRun("streams", "set_topic_config s retention.ms=20000")
	home.update("k=expires")
	home.FillDisk()
	time.Sleep(20 * time.Second)
	home.awaitResponse(stream, `"start_offset":1,`)

	home.FreeDisk()
	home.update("k=stays")
	home.FillDisk()
	home.Partition()
	eventuallySucceeds(t, func() error {
		_, err := nodes[0].Request(http.MethodPut, stream+"/config", `{"config":{"retention.ms":"3600000"}}`)
		return err
	})
	time.Sleep(90 * time.Second)
	home.Heal()
	home.FreeDisk()
	awaitSameDefinitions(t, nodes)
	home.expectUpdates("1 k=stays")
}
