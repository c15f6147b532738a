package clients

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// exampleOutput lists the lines that each program in examples/ must print. Their order is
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
	"rpc": {"square(2) = 4", "square(3) = 9", "square(12) = 144"},
	"celery": {"2 + 3 = 5", "tomorrow's task, run now: 20 + 22 = 42", "example.read without its file: rejected",
		"a periodic task has created the file", "example.read replayed: acked"},
	"amqp-1.0": {"accepted: order 1", "accepted: order 2", "accepted: order 3", "done: order 1",
		"done: order 2, requeued because: out of stock", "done: order 3"},
	"exactly-once": {"the job crashes after writing invoice 4", "read_uncommitted sees the invoices 1 2 3 4 4 5 6",
		"read_committed sees the invoices 1 2 3 4 5 6"},
	"mqtt": {"example/kitchen/temperature 21.5", "example/heater/power on", "example/heater/target 22"},
}

// examplePhrases has a part of the output of the examples whose lines vary.
var examplePhrases = map[string]string{
	"super-stream":    "worker-2 processed order 2 of sue", // TestSuperStreamExample checks the rest
	"fault-injection": "Ran 4 tests",
}

// examplesElsewhere are run by test/browser, by test/kafka and as a unit test.
var examplesElsewhere = []string{"browser", "pipeline", "gotest"}

const examplesDir = "../../examples/"

// TestExamples runs the examples in the order of their README, twice and against one node. The doctor must pass after
// each.
func TestExamples(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "python3-pika", python, "/usr/lib/python3/dist-packages/pika")
	requireInstalled(t, "python3-celery", "/usr/lib/python3/dist-packages/celery")
	requireInstalled(t, "python3-confluent-kafka", "/usr/lib/python3/dist-packages/confluent_kafka")
	requireInstalled(t, "mosquitto-clients", "/usr/bin/mosquitto_pub")
	api, stream, mqtt := "127.0.0.1:"+testkit.ReservePort(t), "127.0.0.1:"+testkit.ReservePort(t), testkit.ReservePort(t)
	kafka := "127.0.0.1:" + testkit.ReservePort(t)
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--http", api, "--enable", "stream,mqtt,kafka"},
		Environ: []string{"LEVERET_STREAM__LISTENERS__TCP__1=" + stream, "LEVERET_MQTT__LISTENERS__TCP__1=127.0.0.1:" + mqtt,
			"LEVERET_KAFKA__LISTENERS__TCP__1=" + kafka}})
	env := []string{"AMQP_URL=" + b.URL(), "MANAGEMENT_URL=http://" + api, "MQTT_PORT=" + mqtt, "KAFKA_BROKER=" + kafka,
		"STREAM_URL=rabbitmq-stream://guest:guest@" + stream + "/%2f", "PYTHONDONTWRITEBYTECODE=1",
		"PATH=" + filepath.Dir(harness.Command(t).Path) + ":" + os.Getenv("PATH")}
	restart := func(arguments ...string) {
		b.Stop()
		b.Launch(arguments...)
		b.Await()
	}
	for _, program := range slices.Repeat(listExamples(t), 2) {
		switch name := filepath.Dir(program); {
		case slices.Contains(examplesElsewhere, name):
			continue
		case name == "fault-injection":
			restart("--testing")
			runExample(t, program, env)
			restart()
		default:
			runExample(t, program, env)
		}
		if out, err := harness.Command(t, "doctor", "--data-dir", b.Dir()).CombinedOutput(); err != nil {
			t.Fatalf("doctor after %s: %v\n%s", program, err, out)
		}
	}
}

// listExamples returns the files that the tables of the README link, which must be one for each directory.
func listExamples(t *testing.T) (programs []string) {
	t.Helper()
	readme, err := os.ReadFile(examplesDir + "README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`(?m)^\| \[.*?\]\((.*?)\)`).FindAllStringSubmatch(string(readme), -1) {
		programs = append(programs, m[1])
	}
	entries, err := os.ReadDir(examplesDir)
	dirs := slices.DeleteFunc(entries, func(e os.DirEntry) bool { return !e.IsDir() })
	if err != nil || len(dirs) != len(programs) {
		t.Fatalf("the README lists %q, but the directories are %v (error: %v)", programs, dirs, err)
	}
	return programs
}

// runExample runs a program until it exits, and checks its output.
func runExample(t *testing.T, program string, env []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	name, command := filepath.Dir(program), []string{examplesDir + program}
	switch filepath.Ext(program) {
	case ".py":
		command = []string{python, examplesDir + program}
	case ".go":
		command = []string{"go", "run", "-C", examplesDir + name, "-buildvcs=false", "."}
	}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env = append(os.Environ(), env...)
	// On a timeout, kill the whole process group, which includes the Celery worker.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\nstandard output:\n%s\nstandard error:\n%s", program, err, out, &stderr)
	}
	got, want := strings.Split(strings.TrimSpace(string(out)), "\n"), exampleOutput[name]
	if phrase, varies := examplePhrases[name]; varies {
		if !strings.Contains(string(out)+stderr.String(), phrase) {
			t.Errorf("the output of %s lacks %q:\n%s%s", name, phrase, out, &stderr)
		}
	} else if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
		t.Errorf("output of %s:\n%s\nwant, in any order:\n%s", name, out, strings.Join(want, "\n"))
	}
}
