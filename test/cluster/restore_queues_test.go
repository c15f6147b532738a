package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// restoreForced replaces the data of the nodes with their backups, and does not start them.
func restoreForced(nodes ...*node) {
	loseDisks(nodes...)
	for _, n := range nodes {
		n.runCtl("restore " + n.backupFile())
		n.runCtl("force_boot")
	}
}

// launchWithKills starts the nodes, and kills some at random moments of their start.
func launchWithKills(t *testing.T, nodes []*node) {
	random := rand.New(rand.NewPCG(testcluster.Seed(), 0))
	for _, n := range nodes {
		n.Launch()
	}
	for range testkit.Size(10, 4, 2) {
		time.Sleep(time.Duration(random.IntN(1500)) * time.Millisecond)
		n := nodes[random.IntN(len(nodes))]
		n.Kill()
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
	awaitEndOfForceBoot(t, nodes)
}

func awaitEndOfForceBoot(t *testing.T, nodes []*node) {
	t.Helper()
	for _, n := range nodes {
		eventually(t, "force_boot no longer applies", func() bool {
			marks, _ := filepath.Glob(filepath.Join(n.Dir(), "cluster", "force*"))
			return len(marks) == 0
		})
	}
}

// TestRestoreAroundReplicaChanges takes the backup of one node after the replicas of many queues have changed, and the
// others before.
func TestRestoreAroundReplicaChanges(t *testing.T) {
	for late, name := range []string{"old node", "new node", "third node"} {
		if late == 2 || !testing.Short() {
			testcluster.RunCase(t, name, func(t *testing.T) { testRestoreAroundReplicaChanges(t, late) })
		}
	}
}

func testRestoreAroundReplicaChanges(t *testing.T, late int) {
	nodes := startClusterWith(t, 3, singleCopies)
	old, names := nodes[0], allNames(nodes)
	single := amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}
	move := func(q string) { old.mustRun("queues", "move "+q+" "+names[1]) }
	mirror := func(keys string) func(string) {
		return func(q string) { old.runCtl(fmt.Sprintf(`set_policy %s ^%[1]s$ {%s}`, q, keys)) }
	}
	awaitMirrors := func() {
		eventually(t, "the mirrors are in sync", func() bool { return len(old.queueInfo("mirrored").InSync) == 2 })
	}
	queues := []struct {
		name      string
		arguments amqp.Table
		change    func(queue string)
		want      [3]int // messages, by the node with the late backup
	}{
		{"moved", nil, move, [3]int{0, 30, 20}},
		{"moved-quorum", single, move, [3]int{0, 30, 20}},
		{"moved-stream", streamWithReplicas(1), move, [3]int{0, 30, 20}},
		{"mirrored", nil, mirror(`"ha-mode":"all"`), [3]int{30, 30, 30}},
		{"paired", nil, mirror(fmt.Sprintf(`"ha-mode":"nodes","ha-params":[%q,%q]`, names[0], names[1])), [3]int{30, 30, 20}},
		{"grown", single, func(q string) {
			old.mustRun("queues", "add_member "+q+" "+names[1])
			old.mustRun("queues", "add_member "+q+" "+names[2])
		}, [3]int{30, 30, 30}},
		{"shrunk", quorumType, func(q string) { old.mustRun("queues", "delete_member "+q+" "+names[2]) }, [3]int{30, 30, 20}},
		{"grown-stream", streamWithReplicas(1), func(q string) { old.mustRun("streams", "add_replica "+q+" "+names[1]) }, [3]int{30, 30, 20}},
	}
	for _, q := range queues {
		old.declareFilled(q.name, q.arguments, 20)
	}
	backUpIdle(t, nodes)
	for _, q := range queues {
		q.change(q.name)
	}
	old.declareFilled("declared", quorumType, 5)
	awaitMirrors()
	for _, q := range queues {
		publishRange(old, q.name, 20, 30)
	}
	time.Sleep(3 * time.Second) // until the followers have everything
	nodes[late].backUp()
	restoreForced(nodes...)
	launchWithKills(t, nodes)
	awaitMirrors()
	awaitInSync(t, nodes, "grown")
	for _, q := range queues {
		publishRange(nodes[2], q.name, q.want[late], 40)
	}
	for _, n := range nodes {
		n.Kill()
	}
	launchCluster(t, nodes)
	for _, q := range queues {
		if strings.HasSuffix(q.name, "stream") {
			nodes[1].readFromFirstOffset(q.name).acrossJumps().readTo(40)
		} else {
			consumeRange(nodes[1], q.name, 40)
		}
	}
	consumeRange(old, "declared", 5)
}

// TestRestoreAdoptsAnIntactCopy corrupts the first choice of two equally new copies.
func TestRestoreAdoptsAnIntactCopy(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) { testRestoreCorruptCopy(t, true) })
}

func TestRestoreReportsACorruptCopy(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) { testRestoreCorruptCopy(t, false) })
}

func testRestoreCorruptCopy(t *testing.T, hasEqual bool) {
	nodes := startCluster(t, 3)
	n := nodes[1]
	n.open().Declare("s", true, streamWithReplicas(3))
	backUpIdle(t, nodes)
	n.mustRun("streams", "delete_replica s "+nodes[2].name(2))
	publishRange(n, "s", 0, 30)
	for _, size := range []int{5 << 20, 1} { // after these, the first messages are only in the segment files
		n.open().Publish("s", amqp.Persistent, strings.Repeat("x", size))
		time.Sleep(2 * time.Second)
	}
	n.backUp()
	if hasEqual {
		nodes[0].backUp()
	}
	restoreForced(nodes...)
	file := n.segmentFiles()[0]
	n.writeAt(file, bytes.Index(n.readUsedBytes(file), []byte("m17")), []byte("bad"))
	launchCluster(t, nodes)
	if hasEqual {
		n.readFromFirstOffset("s").readTo(30)
	} else {
		n.awaitLogLine("the newest copy of a queue is corrupt", "queue=s")
	}
}

// TestRestoreDuringReplicaChanges backs up the nodes one after another while queues are in all phases of a change.
func TestRestoreDuringReplicaChanges(t *testing.T) {
	testcluster.Run(t, testRestoreDuringReplicaChanges)
}

func testRestoreDuringReplicaChanges(t *testing.T) {
	nodes, count := startClusterWith(t, 3, singleCopies), testkit.Size(24, 8, 4)
	random := rand.New(rand.NewPCG(testcluster.Seed(), 1))
	kinds := []amqp.Table{nil, streamWithReplicas(1), {"x-queue-type": "quorum", "x-quorum-initial-group-size": 1}, quorumType}
	for i := range count {
		nodes[0].declareFilled(fmt.Sprint("q", i), kinds[i%4], 10)
	}
	awaitVoters(t, nodes)
	var commands sync.WaitGroup
	for i := range count {
		delay := time.Duration(random.IntN(2000)) * time.Millisecond
		commands.Go(func() {
			time.Sleep(delay)
			command := []string{"move", "move", "add_member", "delete_member"}[i%4]
			out, err := nodes[0].CLI("queues", command, fmt.Sprint("q", i), nodes[1].name(1), "--data-dir", nodes[0].Dir())
			if err != nil {
				t.Error(err, out)
			}
		})
	}
	time.Sleep(time.Second)
	for _, n := range nodes {
		time.Sleep(time.Duration(random.IntN(500)) * time.Millisecond)
		n.backUp()
	}
	commands.Wait()
	restoreForced(nodes...)
	launchWithKills(t, nodes)
	for i := range count {
		name := fmt.Sprint("q", i)
		if publishRange(nodes[2], name, 10, 12); i%4 == 1 {
			nodes[1].readFromFirstOffset(name).acrossJumps().readTo(12)
		} else {
			consumeRange(nodes[1], name, 12)
		}
	}
}

// TestRestartsBeforeNewestNodeStarts restarts the nodes with older snapshots, as a supervisor may. One of them learns
// of the queue only from the other.
func TestRestartsBeforeNewestNodeStarts(t *testing.T) {
	testcluster.Run(t, testRestartsBeforeNewestNodeStarts)
}

func testRestartsBeforeNewestNodeStarts(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	var snapshots []string
	snapshot := func(n *node) { // a restart would change the metadata
		time.Sleep(2 * time.Second)
		n.Freeze()
		snapshots = append(snapshots, n.snapshotDataDir())
		n.Thaw()
	}
	snapshot(nodes[0])
	nodes[0].open().Declare("work", true, quorumType)
	snapshot(nodes[1])
	publishRange(nodes[0], "work", 0, 30)
	snapshot(nodes[2])
	loseDisks(nodes...)
	for i, n := range nodes {
		n.restoreDataDir(snapshots[i])
		n.runCtl("force_boot")
	}
	for range 2 {
		launchCluster(t, nodes[:2])
		time.Sleep(12 * time.Second)
		nodes[0].Kill()
		nodes[1].Stop()
	}
	launchCluster(t, nodes)
	publishRange(nodes[1], "work", 30, 40)
	awaitEndOfForceBoot(t, nodes)
	for _, n := range nodes {
		n.Kill()
	}
	launchCluster(t, nodes[:2]) // a majority suffices again
	consumeRange(nodes[0], "work", 40)
}

// TestNeedlessForceBootEnds forces a stale node whose cluster still runs, and has later definitions.
func TestNeedlessForceBootEnds(t *testing.T) { testcluster.Run(t, testNeedlessForceBootEnds) }

func testNeedlessForceBootEnds(t *testing.T) {
	nodes := startCluster(t, 3)
	n := nodes[2]
	awaitVoters(t, nodes)
	n.Stop()
	snapshot := n.snapshotDataDir()
	n.Start()
	n.declareFilled("work", quorumType, 5)
	n.Stop()
	n.restoreDataDir(snapshot)
	n.runCtl("force_boot")
	n.Start()
	awaitEndOfForceBoot(t, nodes)
	consumeRange(n, "work", 5)
}

// TestReplaceDisk takes each option of the procedure, which has no commands of its own.
func TestReplaceDisk(t *testing.T) { testcluster.Run(t, testReplaceDisk) }

func testReplaceDisk(t *testing.T) {
	const page = "operate/backup-and-recovery.md"
	expectText(t, docSection(t, page, "### Replace a disk"), "#restore-one-node-of-a-cluster", "#remove-a-lost-node")
	nodes := startClusterWith(t, 3, singleCopies)
	n := nodes[2]
	n.declareFilled("work", quorumType, 50)
	rejoined := func() {
		t.Helper()
		n.Await()
		awaitVoters(t, nodes)
		awaitInSync(t, nodes, "work")
	}
	waitsOnEmptyDisk := func() {
		t.Helper()
		n.removeData("")
		before := strings.Count(n.Output(), "such as 'own'")
		n.Launch()
		eventually(t, "the node names the queue", func() bool { return strings.Count(n.Output(), "such as 'own'") > before })
	}
	awaitVoters(t, nodes)
	loseDisks(n)
	n.Launch()
	rejoined()

	n.declareFilled("own", nil, 5)
	n.backUp()
	n.Stop()
	volume := n.snapshotDataDir()
	waitsOnEmptyDisk()
	n.Kill()
	n.restoreDataDir(volume)
	n.Launch()
	rejoined()
	consumeRange(nodes[0], "own", 5)

	loseDisks(n)
	follow(t, page, "Restore a standalone node", "", n)
	awaitInSync(t, nodes, "work")
	consumeRange(nodes[0], "own", 5)

	n.Kill()
	waitsOnEmptyDisk()
	expectText(t, follow(t, "operate/clustering.md", "Remove a lost node", n.name(2), nodes[0]), `queue "own"`)
	rejoined()
	consumeRange(n, "work", 50)
}

// TestRestartsBeforeNewestMetadata starts the older snapshots first, against the procedure. The newest node must stop
// and keep its data.
func TestRestartsBeforeNewestMetadata(t *testing.T) {
	testcluster.Run(t, testRestartsBeforeNewestMetadata)
}

func testRestartsBeforeNewestMetadata(t *testing.T) {
	nodes := startCluster(t, 3)
	awaitVoters(t, nodes)
	nodes[0].open().Declare("first", true, nil)
	time.Sleep(time.Second)
	var snapshots []string
	for _, n := range nodes[:2] {
		n.Freeze()
		snapshots = append(snapshots, n.snapshotDataDir())
		n.Thaw()
	}
	for i := range 20 {
		nodes[2].declareFilled(fmt.Sprint("q", i), nil, 1)
	}
	for _, n := range nodes {
		n.Kill()
	}
	for i, n := range nodes {
		if i < 2 {
			n.restoreDataDir(snapshots[i])
		}
		n.runCtl("force_boot")
	}
	launchCluster(t, nodes[:2])
	nodes[0].open().Declare("other", true, nil)
	nodes[2].Launch()
	nodes[2].awaitLogged("start the newest first")
	nodes[2].AwaitEnd()
	nodes[0].Kill()
	nodes[1].Kill()
	launchCluster(t, nodes[:2])
	for i := range 50 {
		nodes[0].open().Declare(fmt.Sprint("later", i), true, nil)
	}
	nodes[2].Launch()
	nodes[2].AwaitEnd()
	loseDisks(nodes[:2]...)
	nodes[2].runCtl("force_boot --alone")
	nodes[2].Start()
	consumeRange(nodes[2], "q19", 1)
}
