package clients

import (
	"bytes"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

const toolsPackage = "amqp-tools"

// TestTools drives the command-line programs of librabbitmq.
func TestTools(t *testing.T) {
	t.Parallel()
	requireInstalled(t, toolsPackage, "amqp-declare-queue", "amqp-publish", "amqp-get", "amqp-consume", "amqp-delete-queue")
	broker := harness.Start(t)
	run := func(t *testing.T, input, want string, command ...string) {
		t.Helper()
		command = append(command[:1:1], append([]string{"--url", broker.URL()}, command[1:]...)...)
		out, code := runTool(t, input, command...)
		if code != 0 || out != want {
			t.Fatalf("%s: exit code %d, output %q, want %q", strings.Join(command, " "), code, out, want)
		}
	}
	run(t, "", "tools.work\n", "amqp-declare-queue", "--queue", "tools.work", "--durable")
	// redeclaring is idempotent
	run(t, "", "tools.work\n", "amqp-declare-queue", "--queue", "tools.work", "--durable")
	for n := range 5 {
		run(t, "", "", "amqp-publish", "--routing-key", "tools.work", "--persistent", "--body", fmt.Sprintf("m%d", n))
	}
	run(t, "from a pipe", "", "amqp-publish", "--routing-key", "tools.work", "--persistent", "--content-type", "text/plain")
	run(t, "", "m0", "amqp-get", "--queue", "tools.work")
	run(t, "", "m1m2", "amqp-consume", "--queue", "tools.work", "--count", "2", "--prefetch-count", "1", "cat")

	broker.Restart()
	run(t, "", "m3", "amqp-get", "--queue", "tools.work")
	run(t, "", "m4from a pipe", "amqp-consume", "--queue", "tools.work", "--count", "2", "cat")
	if out, code := runTool(t, "", "amqp-get", "--url", broker.URL(), "--queue", "tools.work"); code != 2 || out != "" {
		t.Errorf("amqp-get of an empty queue: exit code %d, output %q, want 2 and none", code, out)
	}
	run(t, "left", "", "amqp-publish", "--routing-key", "tools.work")
	if _, code := runTool(t, "", "amqp-delete-queue", "--url", broker.URL(), "--queue", "tools.work", "--if-empty"); code == 0 {
		t.Error("amqp-delete-queue --if-empty deleted a queue with a message")
	}
	run(t, "", "1\n", "amqp-delete-queue", "--queue", "tools.work")
}

// TestToolsRequeue consumes with a command that fails. amqp-consume then exits without an ack, so
// the message must be requeued.
func TestToolsRequeue(t *testing.T) {
	t.Parallel()
	requireInstalled(t, toolsPackage, "amqp-declare-queue", "amqp-publish", "amqp-get", "amqp-consume")
	broker := harness.Start(t)
	url := broker.URL()
	for _, command := range [][]string{
		{"amqp-declare-queue", "--url", url, "--queue", "tools.requeue"},
		{"amqp-publish", "--url", url, "--routing-key", "tools.requeue", "--body", "again"},
	} {
		if out, code := runTool(t, "", command...); code != 0 {
			t.Fatalf("%s: exit code %d: %s", command[0], code, out)
		}
	}
	runTool(t, "", "amqp-consume", "--url", url, "--queue", "tools.requeue", "--count", "1", "false")
	// amqp-consume can die of SIGPIPE without closing its connection, which the broker notices later.
	observer := client.Open(t, url)
	testkit.Eventually(t, "the message is requeued", func() bool {
		ready, _ := observer.Ready("tools.requeue")
		return ready == 1
	})
	if out, code := runTool(t, "", "amqp-get", "--url", url, "--queue", "tools.requeue"); code != 0 || out != "again" {
		t.Errorf("after a failed amqp-consume: exit code %d, output %q, want the message", code, out)
	}
}

// runTool runs one program and returns its standard output and exit code.
func runTool(t *testing.T, input string, command ...string) (string, int) {
	t.Helper()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = strings.NewReader(input)
	var out, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &stderr
	err := cmd.Run()
	if _, exited := err.(*exec.ExitError); err != nil && !exited {
		t.Fatalf("%s: %v", command[0], err)
	}
	if stderr.Len() > 0 {
		t.Logf("%s stderr: %s", command[0], stderr.String())
	}
	return out.String(), cmd.ProcessState.ExitCode()
}
