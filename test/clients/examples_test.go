package clients

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testport"
	"github.com/leveretmq/leveret/test/harness"
)

// exampleOutput lists the lines that each Python program in examples/ must print. Their order is
// not checked, because retries of different jobs can interleave.
var exampleOutput = map[string][]string{
	"work-queue": {
		"confirmed: resize image 1", "confirmed: resize image 2", "confirmed: resize image 3",
		"done: resize image 1", "done: resize image 2", "done: resize image 3",
	},
	"retry": {
		"good: attempt 1 succeeded",
		"flaky: attempt 1 failed: service unavailable",
		"flaky: attempt 2 succeeded",
		"broken: attempt 1 failed: service unavailable",
		"broken: attempt 2 failed: service unavailable",
		"broken: attempt 3 failed: service unavailable",
		"broken: attempt 4 failed: service unavailable",
		"broken: dead-lettered from example.jobs, reason delivery_limit",
	},
	"task-history": {
		"report: ready", "cancelled over HTTP: 1", "report: finished, cancelled", "reminder: finished, cancelled",
		"invoice: finished, rejected", "invoice: finished, rejected, acked",
	},
	"scheduled-delivery": {"welcome: due", "first reminder: due", "second reminder: due"},
	"rate-limit":         {"11 calls by 4 workers", "at most 10 per second: True", "at most 2 at a time: True"},
	"message-groups": {
		"ordered, ada: created, paid, shipped", "ordered, bob: created, paid, shipped",
		"fair: large, small, large, small, large, large ...",
	},
	"rpc":    {"square(2) = 4", "square(3) = 9", "square(12) = 144"},
	"celery": {"2 + 3 = 5", "20 + 22 = 42"},
}

// TestExamples runs each Python program in examples/ against its own broker and checks its output.
func TestExamples(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "python3-pika", python, "/usr/lib/python3/dist-packages/pika")
	requireInstalled(t, "python3-celery", "/usr/lib/python3/dist-packages/celery")
	programs, err := filepath.Glob("../../examples/*/main.py")
	if err != nil || len(programs) != len(exampleOutput) {
		t.Fatalf("found the programs %q (error: %v), want one for each entry of exampleOutput", programs, err)
	}
	for _, program := range programs {
		name := filepath.Base(filepath.Dir(program))
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			api := "127.0.0.1:" + testport.Reserve(t)
			broker := harness.StartWith(t, harness.Options{Arguments: []string{"--http", api}})
			got := runExample(t, program, broker.URL(), "MANAGEMENT_URL=http://"+api)
			want := exampleOutput[name]
			if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
				t.Errorf("output:\n%s\nwant, in any order:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
		})
	}
}

// runExample runs a Python program until it exits, and returns the lines of its standard output.
func runExample(t *testing.T, program, url string, env ...string) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, python, program)
	cmd.Env = append(append(os.Environ(), env...), "AMQP_URL="+url, "PYTHONDONTWRITEBYTECODE=1")
	// On a timeout, kill the whole process group, which includes the Celery worker.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\nstandard output:\n%s\nstandard error:\n%s", program, err, out, &stderr)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}
