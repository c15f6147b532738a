package crash

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/test/harness"
)

// runCtl runs `leveret ctl` and returns its exit code and standard error.
func runCtl(t *testing.T, words ...string) (int, string) {
	t.Helper()
	cmd := harness.Command(t, append([]string{"ctl"}, words...)...)
	var errOut bytes.Buffer
	cmd.Stderr = &errOut
	if err := cmd.Run(); err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), errOut.String()
}

// TestBackup backs up a broker under load, kills it, and starts a broker on the restored backup.
// That broker must have every message that was confirmed before the backup and not acked since, no
// message whose ack was durable before the backup, and no duplicates. Messages published during the
// backup may or may not be present.
func TestBackup(t *testing.T) {
	broker := harness.Start(t)
	declareQueues(t, broker.URL())
	tr := newTracker()
	tr.startRound()
	work := &workload{url: broker.URL(), seed: 3, tracker: tr}
	x := newTransactions()
	if err := work.startAll(x); err != nil {
		t.Fatal(err)
	}
	time.Sleep(1500 * time.Millisecond)
	tr.keepAcked.Store(true) // the backup can contain a message that is both published and acked while it runs
	before := tr.clone()
	file := filepath.Join(t.TempDir(), "backup.tar")
	began := time.Now()
	if code, text := runCtl(t, "backup", file, "--data-dir", broker.Dir()); code != 0 {
		t.Fatalf("backup: %d, %s", code, text)
	}
	took := time.Since(began)
	for id, m := range tr.clone().messages { // find the messages published, delivered or acked during the backup
		if old := before.messages[id]; old == nil || old.acked.IsZero() && !m.acked.IsZero() ||
			old.delivered != m.delivered {
			before.messages[id] = m
			m.confirmed = false // the backup need not contain it
		}
	}
	time.Sleep(300 * time.Millisecond)
	broker.Kill()
	work.clients.Wait()
	dir := filepath.Join(t.TempDir(), "restored")
	if code, text := runCtl(t, "restore", file, "--data-dir", dir); code != 0 {
		t.Fatalf("restore: %d, %s", code, text)
	}
	restored := harness.StartWith(t, harness.Options{Dir: dir})
	before.recordKill(began)
	seen := 0
	for n := range queueCount {
		seen += verifyQueue(t, restored.URL(), queueName(n), before, 1, rand.New(rand.NewPCG(1, 1)))
	}
	before.finishRound(1)
	for _, violation := range before.violations {
		t.Error(violation)
	}
	t.Logf("the backup took %v; %d messages published, %d in the backup", took, before.next, seen)
	if seen == 0 {
		t.Error("the backup is empty")
	}
}

// clone returns a snapshot of the tracker.
func (tr *tracker) clone() *tracker {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	c := &tracker{next: tr.next, messages: map[int]*message{}, roundStart: tr.roundStart,
		maxConfirmLatency: tr.maxConfirmLatency}
	for id, m := range tr.messages {
		copied := *m
		c.messages[id] = &copied
	}
	return c
}

// TestRestoreRefused checks that restore refuses a directory that is in use, and that it refuses a
// corrupt backup and names the corrupt file.
func TestRestoreRefused(t *testing.T) {
	broker := harness.Start(t)
	declareQueues(t, broker.URL())
	file := filepath.Join(t.TempDir(), "backup.tar")
	if code, text := runCtl(t, "backup", file, "--data-dir", broker.Dir()); code != 0 {
		t.Fatalf("backup: %d, %s", code, text)
	}
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
		t.Errorf("%v, %v: only the owner may read messages and password hashes", info.Mode(), err)
	}
	if code, text := runCtl(t, "restore", file, "--data-dir", broker.Dir()); code == 0 || !strings.Contains(text, "is not empty") {
		t.Errorf("restore over a running node: %d, %s", code, text)
	}
	flipBit(t, file, 3000) // inside meta.db, the first file of the archive
	dir := filepath.Join(t.TempDir(), "new")
	if code, text := runCtl(t, "restore", file, "--data-dir", dir); code == 0 || !strings.Contains(text, "meta.db: file is corrupt") {
		t.Errorf("restore of a corrupt backup: %d, %s", code, text)
	}
}

func TestInterruptedBackupLeavesNoFile(t *testing.T) {
	t.Parallel()
	broker := harness.StartWith(t, harness.Options{Environ: []string{trial.BackupDelayVariable + "1h"}})
	dir := t.TempDir()
	cmd := harness.Command(t, "ctl", "backup_cluster", filepath.Join(dir, "backup"), "--data-dir", broker.Dir())
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the backup begins", func() bool { return strings.Contains(broker.Output(), "step=prepare") })
	if cmd.Process.Signal(syscall.SIGTERM) != nil || cmd.Wait() == nil {
		t.Fatal("the command was not interrupted")
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the command has left %v", left)
	}
}
