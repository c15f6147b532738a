package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"filippo.io/age"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/archivetest"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/olddata"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const backupPage = "operate/backup-and-recovery.md"

// startSlowBackups starts three nodes, of which the last delays each step of a cluster backup.
func startSlowBackups(t *testing.T, delay, config string) (nodes []*node) {
	first := testcluster.Reserve(t, 3)
	for i, delay := range []string{"0", "0", delay} {
		nodes = append(nodes, prepareNode(t, first, i, 3, "secret", fixedLeaders+config, trial.BackupDelayVariable+delay))
	}
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	return nodes
}

func (n *node) expectExit(code int, command string, texts ...string) {
	n.t.Helper()
	output, err := n.ctl(command)
	if !errors.Is(err, testcluster.ExitCode(code)) {
		n.t.Fatalf("%s: %v, want exit code %d: %s", command, err, code, output)
	}
	expectText(n.t.(*testing.T), output, texts...)
}

func expectNoFiles(t *testing.T, pattern string) {
	t.Helper()
	if files, _ := filepath.Glob(pattern); len(files) > 0 {
		t.Errorf("the command has left %v", files)
	}
}

// startBackup returns when slow is about to take a step of the backup.
func (n *node) startBackup(slow *node, step string, arguments ...string) (wait func() (string, error)) {
	before := slow.countLogLines("step=" + step)
	wait = n.StartCLI(harness.Program{Arguments: append([]string{"ctl", "--data-dir", n.Dir(), "backup_cluster"}, arguments...)})
	for began := time.Now(); slow.countLogLines("step="+step) == before; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			n.t.Fatal(wait())
		}
	}
	return wait
}

func TestRestoreCluster(t *testing.T) { testcluster.Run(t, testRestoreCluster) }

func testRestoreCluster(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].declareFilled("work", quorumType, 50)
	nodes[1].declareFilled("own", nil, 5)
	nodes[2].declareFilled("stream", streamWithReplicas(3), 4)
	expectText(t, follow(t, backupPage, "Back up a cluster", "", nodes[0]), "is complete", "is valid")
	nodes[1].Restart()
	for _, n := range nodes[1:] {
		n.awaitResponse(":15692/metrics", `rabbitmq_backup_age_seconds{scope="cluster"} `)
		if err := os.Link(nodes[0].backupFile(), n.backupFile()); err != nil {
			t.Fatal(err)
		}
	}
	restore := "restore_cluster " + nodes[0].backupFile()
	nodes[0].expectExit(65, restore+" --member "+nodes[0].name(0), "is not empty")
	loseDisks(nodes...)
	nodes[0].expectExit(65, restore, "no member gets this node's name", nodes[2].name(2))
	nodes[0].expectExit(65, restore+" --member a@b", `no member "a@b"`)
	nodes[0].expectExit(65, restore+" --rename "+nodes[0].name(0)+"="+nodes[1].name(1), "two members")
	nodes[0].expectExit(65, "restore "+nodes[0].backupFile(), "restore_cluster")
	follow(t, backupPage, "Restore a cluster", "", nodes...)
	consumeRange(nodes[2], "work", 50)
	consumeRange(nodes[2], "own", 5)
	nodes[0].readFromFirstOffset("stream").readTo(4)
	nodes[1].mustRun("ctl", "backup_cluster "+nodes[1].backupFile())
}

func newIdentity(t *testing.T) (file, recipient string) {
	key, err := age.GenerateX25519Identity()
	file = filepath.Join(t.TempDir(), "key.txt")
	if err != nil || os.WriteFile(file, []byte(key.String()), 0o600) != nil {
		t.Fatal("cannot write an identity", err)
	}
	return file, key.Recipient().String()
}

func TestRestoreClusterFromStore(t *testing.T) { testcluster.Run(t, testRestoreClusterFromStore) }

func testRestoreClusterFromStore(t *testing.T) {
	store := testcluster.StartObjectStore(t)
	nodes := startClusterWith(t, 3, store.Config("main"))
	first, last := nodes[0], nodes[2]
	first.declareFilled("secret-queue", quorumType, 50)
	key, recipient := newIdentity(t)
	first.expectExit(69, "backup_cluster --store main", "needs a recipient")
	first.expectExit(69, "backup_cluster --store other --unencrypted", `no store "other"`)
	first.expectExit(69, "backup_cluster --store main --recipient age1", "not a public key")
	store.SetFault(archivetest.LoseAnswer)
	first.expectExit(69, "backup_cluster --store main --recipient "+recipient, "cannot back up node")
	list := "list_backups --store main --config " + first.ConfigFile
	expectText(t, first.mustRun("ctl", list), "\tincomplete\t", "no cluster.json")
	time.AfterFunc(2*time.Second, func() { store.SetFault(archivetest.None) })
	id := strings.TrimSpace(first.mustRun("ctl", "-q backup_cluster --store main --recipient "+recipient))
	expectText(t, first.mustRun("ctl", list), id+"\tcomplete\t", last.name(2))
	for name, data := range store.Objects("") {
		if strings.Contains(string(data), "secret-queue") {
			t.Errorf("%s is not encrypted", name)
		}
	}
	loseDisks(nodes...)

	restore := func(n *node) string {
		return "restore_cluster --store main --backup " + id + " --config " + n.ConfigFile
	}
	wrong, _ := newIdentity(t)
	last.expectExit(65, restore(last), "is encrypted")
	last.expectExit(65, restore(last)+" --identity "+wrong, "does not decrypt")
	expectText(t, last.mustRun("ctl", restore(last)+" --verify"), "only its checksums")
	_ = store.Delete(t.Context(), "backups/"+id+"/members/n2%40"+last.NodeIP()+"/000000")
	last.expectExit(65, restore(last)+" --identity "+key, "000000 is missing")
	first.expectExit(65, restore(first)+" --verify --identity "+key, "000000 is missing")
	expectText(t, first.mustRun("ctl", list), id+"\tincomplete\t")
	expectNoFiles(t, last.Dir()+"/*")
	store.Undelete()
	for _, n := range nodes {
		n.mustRun("ctl", restore(n)+" --identity "+key)
	}
	first.Launch()
	first.awaitLogLine("waiting for the other nodes")
	first.Kill()
	launchCluster(t, nodes)
	consumeRange(last, "secret-queue", 50)
}

func TestClusterBackupRefusals(t *testing.T) { testcluster.Run(t, testClusterBackupRefusals) }

func testClusterBackupRefusals(t *testing.T) {
	nodes := startSlowBackups(t, "600ms", "")
	file, slow := nodes[0].backupFile(), nodes[2]
	stop := watchConfirms(t, nodes[1])
	wait := nodes[0].startBackup(slow, "await", file)
	if _, err := nodes[1].Request("POST", ":15672/api/leveret/backup/cluster", ""); !strings.HasPrefix(fmt.Sprint(err), "409") {
		t.Errorf("a second backup: %v", err)
	}
	nodes[1].expectExit(69, "backup "+file, "in progress")
	output, _ := wait()
	expectText(t, output, "no consistent cut in 3 attempts", "load of node "+slow.name(2))
	stop()
	nodes[1].put("leveret/alarms/disk", "")
	nodes[0].expectExit(69, "backup_cluster "+file, nodes[1].name(1)+": it has a disk alarm")
	nodes[1].Stop()
	nodes[0].expectExit(69, "backup_cluster "+file, "cannot back up node "+nodes[1].name(1))
	expectNoFiles(t, file+"*")
}

// watchConfirms publishes to a queue on n until stop. In virtual time, no confirm may take more than 500 ms.
func watchConfirms(t *testing.T, n *node) (stop func()) {
	ch := n.open()
	ch.Declare("watched", true, nil)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			began := time.Now()
			if ch.Publish("watched", amqp.Persistent, "m"); testcluster.Virtual() && time.Since(began) > 500*time.Millisecond {
				t.Errorf("a confirm took %v", time.Since(began))
			}
		}
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

// TestClusterBackupUnderFaults kills or freezes the coordinator or a member in each step.
func TestClusterBackupUnderFaults(t *testing.T) {
	for _, fault := range []string{"kill-member", "kill-coordinator", "freeze-member", "freeze-coordinator"} {
		testcluster.RunCase(t, fault, func(t *testing.T) { testClusterBackupUnderFault(t, fault) })
	}
}

func testClusterBackupUnderFault(t *testing.T, fault string) {
	store := testcluster.StartObjectStore(t)
	nodes := startSlowBackups(t, "200ms", store.Config("main"))
	coordinator, victim, file := nodes[0], nodes[2], nodes[0].backupFile()
	if strings.HasSuffix(fault, "coordinator") {
		coordinator = victim
	}
	steps := []string{"prepare", "await", "hold", "release", "copy", "copy"}
	if testing.Short() || !testcluster.Virtual() {
		steps = []string{"hold"}
	}
	for i, step := range steps {
		stop := watchConfirms(t, nodes[1])
		wait := coordinator.startBackup(victim, step, [][]string{{file}, {"--store", "main", "--unencrypted"}}[i%2]...)
		strike, heal, patience := victim.Kill, victim.Start, time.Duration(0)
		if strings.HasPrefix(fault, "freeze") {
			strike, heal, patience = victim.Freeze, victim.Thaw, time.Minute
		}
		strike()
		time.Sleep(2 * time.Second)
		stop()
		time.Sleep(patience)
		nodes[1].backUp() // so its pins are gone
		heal()
		if output, err := wait(); !errors.Is(err, testcluster.ExitCode(69)) {
			t.Fatalf("a fault in step %s: %v: %s", step, err, output)
		} else if victim != coordinator {
			expectText(t, output, "cannot back up node "+victim.name(2))
		}
		expectNoFiles(t, file+"*")
		for _, n := range nodes {
			n.awaitResponse(":15692/metrics", "rabbitmq_unreachable_cluster_peers_count 0", "rabbitmq_metadata_has_quorum 1")
		}
	}
	for name := range store.Objects("") {
		if strings.HasSuffix(name, "cluster.json") {
			t.Error("a failed backup has", name)
		}
	}
	coordinator.mustRun("ctl", "backup_cluster "+file)
}

// TestClusterBackupBesideDeclarations needs the pause of metadata changes, or every cut would be invalid.
//
//tier:race
func TestClusterBackupBesideDeclarations(t *testing.T) {
	testcluster.Run(t, testClusterBackupBesideDeclarations)
}

func testClusterBackupBesideDeclarations(t *testing.T) {
	nodes := startSlowBackups(t, "50ms", "")
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for i := range 4 {
		ch := nodes[i%3].open()
		running.Go(func() {
			for number := 0; ctx.Err() == nil; number++ {
				ch.Declare(fmt.Sprint("q", i, "-", number), true, nil)
			}
		})
	}
	for _, n := range nodes {
		n.mustRun("ctl", "backup_cluster "+n.backupFile())
	}
}

// TestRestoreClusterBackupOfRelease lets the latest release take a cluster backup, which the current version restores.
// A backup that either version takes in the middle of a rolling upgrade must work too.
//
//tier:e2e before-upgrade
func TestRestoreClusterBackupOfRelease(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	for name, upgraded := range map[string][]int{"before-upgrade": nil, "mixed-through-new": {0}, "mixed-through-old": {1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := prepareCluster(t, 3, fixedLeaders)
			configureAllProtocols(nodes)
			useRelease(t, harness.LatestRelease, nodes...)
			launchCluster(t, nodes)
			awaitVoters(t, nodes)
			data := olddata.WriteSample(t, nodes[1].listeners(), "old")
			tools := harness.Released(t, harness.LatestRelease)
			for _, i := range upgraded {
				nodes[i].UseBinary("")
				if nodes[i].Restart(); i == 0 {
					tools = ""
				}
			}
			file := nodes[0].backupFile()
			eventuallySucceeds(t, func() error { // once the nodes have connected
				output, err := nodes[0].StartCLI(harness.Program{Binary: tools,
					Arguments: []string{"ctl", "--data-dir", nodes[0].Dir(), "backup_cluster", file}})()
				if err != nil {
					return fmt.Errorf("%w: %s", err, output)
				}
				return nil
			})

			loseDisks(nodes...)
			for _, n := range nodes {
				n.UseBinary("")
				n.mustRun("ctl", "restore_cluster "+file+" --config "+n.ConfigFile)
			}
			launchCluster(t, nodes)
			awaitClusterVersion(t, nodes)
			data.Verify(t, nodes[2].listeners())
		})
	}
}

// TestBackupAfterFailedOne begins while the slow node is still in a step of the backup that its disk has failed.
func TestBackupAfterFailedOne(t *testing.T) {
	for _, command := range []string{"backup", "backup_cluster"} {
		testcluster.RunCase(t, command, func(t *testing.T) {
			nodes := startCluster(t, 3)
			awaitVoters(t, nodes)
			slow := nodes[2]
			ch := slow.open()
			ch.Declare("q", true, nil)
			restore := slow.DelaySyncs(slow.Process(), 70*time.Second)
			ch.Send("", "q", amqp.Publishing{DeliveryMode: amqp.Persistent})
			time.Sleep(time.Second)
			nodes[0].expectExit(69, "backup_cluster "+nodes[0].backupFile(), slow.name(2)+": it has made no progress")
			defer time.AfterFunc(5*time.Second, restore).Stop()
			slow.mustRun("ctl", command+" "+slow.backupFile())
		})
	}
}

// Every Celery worker has such a binding.
func TestBackupWithBoundTemporaryQueue(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes := startCluster(t, 3)
		nodes[0].open().Temporary("amq.topic", "#")
		awaitSameDefinitions(t, nodes)
		nodes[1].get(":15672/api/leveret/backup")
		if _, err := nodes[1].Request("POST", ":15672/api/leveret/backup/cluster", `{"unencrypted":true}`); err != nil {
			t.Fatal(err)
		}
	})
}
