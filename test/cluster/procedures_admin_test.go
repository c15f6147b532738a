package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// These tests run the commands of the routine procedures as the documentation prints them: upgrades,
// backups and user management.

// runProcedure runs the commands under a heading of a page on one node, and returns their output.
// Unlike follow, it supports stopping the node, server flags and quoted arguments without spaces.
// password is the standard input of every command.
func (n *node) runProcedure(page, heading, password string) (output string) {
	n.t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", page))
	_, section, found := strings.Cut(string(text), "\n### "+heading+"\n")
	if err != nil || !found {
		n.t.Fatalf("%s has no procedure %q: %v", page, heading, err)
	}
	section, _, _ = strings.Cut(section, "\n#")
	placeholders := strings.NewReplacer("DIR", n.Dir(), "FILE", n.backupFile(), "SCRATCH", n.t.TempDir(), "'", "")
	for line := range strings.Lines(section) {
		line = strings.TrimSpace(line)
		if flags, isStart := strings.CutPrefix(line, "leveret server --data-dir DIR"); isStart {
			n.Launch(strings.Fields(flags)...)
			n.Await()
		} else if arguments, isCommand := strings.CutPrefix(line, "leveret "); isCommand {
			words := strings.Fields(placeholders.Replace(arguments))
			out, err := n.StartCLI(harness.Program{Arguments: words, Input: password + "\n"})()
			if output += out; err != nil {
				n.t.Fatalf("%s: %v: %s", line, err, out)
			}
			if strings.HasSuffix(line, " stop") {
				n.AwaitEnd()
			}
		}
	}
	return output
}

// TestRollingUpgradeProcedure restarts each node by the documented steps, and checks that no message
// is lost. TestRollingUpgrade covers the change of version.
//
//tier:race
func TestRollingUpgradeProcedure(t *testing.T) { testcluster.Run(t, testRollingUpgradeProcedure) }

func testRollingUpgradeProcedure(t *testing.T) {
	nodes := startCluster(t, 3)
	nodes[0].declareFilled("work", quorumType, 50)
	nodes[1].declareFilled("own", nil, 5)
	for _, n := range nodes {
		pid := n.PID()
		expectText(t, n.runProcedure("operate/upgrading.md", "Rolling upgrade", ""), "Versions")
		if n.PID() == pid {
			t.Fatal("the procedure did not restart the node")
		}
	}
	output := nodes[2].runProcedure("operate/upgrading.md", "Rebalance after a rolling upgrade", "")
	expectText(t, output, "work\trunning", "own\trunning\t5")
	consumeRange(nodes[2], "work", 50)
	consumeRange(nodes[2], "own", 5)
}

// TestStandaloneProcedures checks that messages survive the documented upgrade, salvage, backup and
// restore of a standalone node.
func TestStandaloneProcedures(t *testing.T) { testcluster.Run(t, testStandaloneProcedures) }

func testStandaloneProcedures(t *testing.T) {
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.Start()
	n.declareFilled("work", nil, 50)
	expectText(t, n.runProcedure("operate/upgrading.md", "Upgrade a standalone node", ""), "work\t50")
	n.Stop()
	expectText(t, n.runProcedure("operate/backup-and-recovery.md", "Salvage a corrupt data directory", ""), "work\t50")
	n.runProcedure("operate/backup-and-recovery.md", "Back up a node", "")
	publishRange(n, "work", 50, 60)
	loseDisks(n)
	expectText(t, n.runProcedure("operate/backup-and-recovery.md", "Restore a standalone node", ""), "work\t50")
	consumeRange(n, "work", 50)
}

// TestAccessControlProcedures checks that the documented user has only the documented permissions,
// and that a password reset locks out the old password and closes its connections.
func TestAccessControlProcedures(t *testing.T) { testcluster.Run(t, testAccessControlProcedures) }

func testAccessControlProcedures(t *testing.T) {
	const page = "operate/access-control.md"
	n := prepareStandalone(t, testcluster.Reserve(t, 1), 0)
	n.Start()
	expectText(t, n.runProcedure(page, "Create an administrator", "secret"), "admin\t[administrator]")
	n.runProcedure(page, "Create a user with permissions", "old")
	dial := func(password string) (*amqp.Connection, error) {
		return client.Dial("amqp://orders:" + password + "@" + n.Address() + "/shop")
	}
	conn, err := dial("old")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ch := client.OpenOn(t, conn)
	ch.Declare("orders.new", true, nil)
	if _, err := ch.QueueDeclare("billing", true, false, false, false, nil); client.ReplyCode(err) != amqp.AccessRefused {
		t.Errorf("declaring a queue outside the permissions returned %v, want 403", err)
	}

	expectText(t, n.runProcedure(page, "Reset a password", "new"), "Success")
	eventually(t, "the connection with the old password is closed", conn.IsClosed)
	if _, err := dial("old"); client.ReplyCode(err) != amqp.AccessRefused {
		t.Errorf("logging in with the old password returned %v, want 403", err)
	}
	renewed, err := dial("new")
	if err != nil {
		t.Fatal(err)
	}
	renewed.Close()
}
