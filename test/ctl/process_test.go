package ctl

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// toolCase is a command line with its expected result. Standard output must contain stdout, or be
// empty if stdout is "". Standard error must begin with stderr.
type toolCase struct {
	command, stdout, stderr string
	exit                    int
}

// expect runs the cases in order and checks their results.
func (cli *toolRunner) expect(t *testing.T, all []toolCase) {
	t.Helper()
	for _, c := range all {
		r := cli.run(t, strings.Fields(c.command)...)
		if r.Exit != c.exit || !strings.Contains(r.Stdout, c.stdout) || c.stdout == "" && r.Stdout != "" ||
			!strings.HasPrefix(r.Stderr, c.stderr) {
			t.Errorf("%s:\ngot  %d %q %q\nwant %d %q %q", c.command, r.Exit, r.Stdout, r.Stderr, c.exit, c.stdout, c.stderr)
		}
	}
}

// TestStoppedBroker covers stop_app and start_app, which the test suites of client libraries use,
// and a reset between the two, which scripts use. The expected output is that of RabbitMQ 3.10.8.
func TestStoppedBroker(t *testing.T) {
	cli := startNode(t)
	client.Open(t, cli.node.URL()).Declare("kept", true, nil)
	needsStop := "Error: this command requires the 'rabbit' app to be stopped on the target node. Stop it with 'rabbitmqctl stop_app'.\nArguments given:\n\treset\n"
	needsStart := "Error: this command requires the 'rabbit' app to be running on the target node. Start it with 'rabbitmqctl start_app'.\nArguments given:\n\t"
	notRunning := "RabbitMQ on node rabbit@host is not running or has not fully booted yet (check with is_booting)\n"
	cli.expect(t, []toolCase{
		{"rabbitmqctl -q reset", "", needsStop, 64},
		{"rabbitmqctl stop_app", "Stopping rabbit application on node rabbit@host ...\n", "", 0},
		{"rabbitmqctl -q stop_app", "", "", 0},
		{"rabbitmqctl -q ping", "Ping succeeded\n", "", 0},
		{"rabbitmqctl -q list_queues", "", needsStart + "list_queues\n", 64},
		{"rabbitmq-diagnostics -q check_local_alarms", "", needsStart + "check_local_alarms\n", 64},
		{"rabbitmq-diagnostics -q check_running", "", "Error:\n" + notRunning, 69},
		{"rabbitmq-diagnostics -q is_running", notRunning, "", 0},
		{"rabbitmqctl start_app", "Starting node rabbit@host ...\n", "", 0},
		{"rabbitmqctl -q start_app", "", "", 0},
		{"rabbitmqctl -s list_queues name messages", "kept\t0\n", "", 0},
		{"rabbitmqctl -q add_user gone x", "", "", 0},
		{"rabbitmqctl -q stop_app", "", "", 0},
		{"rabbitmqctl reset", "Resetting node rabbit@host ...\n", "", 0},
		{"rabbitmqctl -q start_app", "", "", 0},
		{"rabbitmqctl -q authenticate_user gone x", "", "Error:\nError: failed to authenticate user \"gone\"", 65},
	})
	if r := cli.run(t, "rabbitmqctl", "-s", "list_queues"); strings.Contains(r.Stdout, "kept") {
		t.Errorf("a queue survived a reset: %s", r.Stdout)
	}
}

// TestWatermarks covers how client test suites block publishers: by setting a tiny memory limit or
// a huge free disk space limit.
func TestWatermarks(t *testing.T) {
	cli := startNode(t)
	conn, err := amqp.Dial(cli.node.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	blocked := conn.NotifyBlocked(make(chan amqp.Blocking, 10))
	ch := client.OpenOn(t, conn)
	// RabbitMQ notifies only publishers
	ch.Send("", "nowhere", amqp.Publishing{})
	for _, c := range []struct {
		words  string
		active bool
		reason string
	}{
		{"set_vm_memory_high_watermark 0.000000001", true, "low on memory"},
		{"set_vm_memory_high_watermark 0.4", false, ""},
		{"set_disk_free_limit 1000000GB", true, "low on disk"},
		{"set_disk_free_limit 1MB", false, ""},
	} {
		if r := cli.run(t, append([]string{"rabbitmqctl", "-q"}, strings.Fields(c.words)...)...); r.Exit != 0 || r.Stdout != "" {
			t.Errorf("%s: %+v", c.words, r)
		}
		if c.active {
			ch.Send("", "nowhere", amqp.Publishing{})
		}
		select {
		case b := <-blocked:
			if b.Active != c.active || b.Reason != c.reason {
				t.Errorf("%s: %+v", c.words, b)
			}
		case <-time.After(client.Timeout):
			t.Fatalf("%s: the client received no notification", c.words)
		}
	}
	for words, want := range map[string]string{
		"set_vm_memory_high_watermark 1.5":          "Error (argument validation): Bad argument: The threshold should be a fraction between 0.0 and 1.0\n",
		"set_vm_memory_high_watermark absolute 4GX": "Error (argument validation): Bad argument: ",
		"set_disk_free_limit x":                     "Error (argument validation): Bad argument: ",
	} {
		if r := cli.run(t, append([]string{"rabbitmqctl", "-q"}, strings.Fields(words)...)...); r.Exit != 65 ||
			!strings.HasPrefix(r.Stderr, want) {
			t.Errorf("%s: %+v", words, r)
		}
	}
}

// TestLogLevel checks that set_log_level takes effect immediately.
func TestLogLevel(t *testing.T) {
	cli := startNode(t)
	if r := cli.run(t, "rabbitmqctl", "-q", "set_log_level", "loud"); r.Exit != 69 || r.Stderr != "Error:\nlevel loud is not supported. Try one of debug, info, warning, error, critical, none\n" {
		t.Errorf("%+v", r)
	}
	if r := cli.run(t, "rabbitmqctl", "set_log_level", "none"); r.Exit != 0 || r.Stdout != "Setting log level to \"none\" ...\n" {
		t.Errorf("%+v", r)
	}
	before := cli.node.Output()
	client.Open(t, cli.node.URL())
	if after := cli.node.Output(); after != before {
		t.Errorf("a line was logged: %s", after[len(before):])
	}
}

// TestConsumerTimeout changes the consumer timeout at runtime with an Erlang expression, as guides
// for long-running tasks advise. The new timeout must apply to deliveries that are already
// unacknowledged.
func TestConsumerTimeout(t *testing.T) {
	cli := startNode(t)
	ch := client.Open(t, cli.node.URL())
	ch.Declare("tasks", false, nil)
	closed := ch.NotifyClose(make(chan *amqp.Error, 1))
	deliveries := ch.Deliveries("tasks", false)
	ch.Send("", "tasks", amqp.Publishing{})
	<-deliveries
	for _, c := range [][2]string{
		{"application:get_env(rabbit, consumer_timeout).", "{ok,1800000}\n"},
		{"application:set_env(rabbit, consumer_timeout, undefined).", "ok\n"},
		{"application:get_env(rabbit, consumer_timeout).", "{ok,infinity}\n"},
		{"application:set_env(rabbit, consumer_timeout, 100).", "ok\n"},
	} {
		if r := cli.run(t, "rabbitmqctl", "eval", c[0]); r.Exit != 0 || r.Stdout != c[1] {
			t.Errorf("%s: %+v, want %q", c[0], r, c[1])
		}
	}
	select {
	case e := <-closed:
		if e == nil || e.Code != amqp.PreconditionFailed {
			t.Errorf("closed with %v", e)
		}
	case <-time.After(client.Timeout):
		t.Error("the timeout did not change")
	}
	if r := cli.run(t, "rabbitmqctl", "eval", "application:set_env(rabbit, heartbeat, 5)."); r.Exit != 65 || !strings.Contains(r.Stderr, "heartbeat cannot be changed at runtime") {
		t.Errorf("%+v", r)
	}
}

// TestStopBeforeStart checks that stop_app and stop work on a node that is still waiting for the
// other nodes of its cluster.
func TestStopBeforeStart(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "node.conf")
	text := fmt.Sprintf("node_name = rabbit@host\ncluster.listen = 127.0.0.1:0\ncluster.secret = s\ncluster.seeds.1 = 127.0.0.1:%s\n", testkit.ReservePort(t))
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cli := &toolRunner{binDir: symlinkTools(t),
		node: harness.Prepare(t, harness.Options{Arguments: []string{"--config", file}})}
	awaitStartupWait := func() {
		t.Helper()
		for deadline := time.Now().Add(client.Timeout); !strings.Contains(cli.run(t, "rabbitmqctl", "list_queues").Stderr, "or abort startup with stop_app"); {
			if time.Now().After(deadline) {
				t.Fatal("the node did not report that it is waiting")
			}
		}
	}
	cli.node.Launch()
	awaitStartupWait()
	cli.expect(t, []toolCase{
		{"rabbitmqctl stop_app", "Stopping rabbit application on node rabbit@host ...\n", "", 0},
		{"rabbitmqctl -q reset", "", "", 0},
		{"rabbitmq-diagnostics -q is_running", "RabbitMQ on node rabbit@host is not running", "", 0},
	})
	started := make(chan *toolRun, 1)
	go func() { started <- cli.run(t, "rabbitmqctl", "-q", "start_app") }() // returns after the next stop_app
	awaitStartupWait()
	cli.expect(t, []toolCase{{"rabbitmqctl -q stop_app", "", "", 0}})
	if r := <-started; r.Exit != 69 || !strings.Contains(r.Stderr, "startup aborted by stop_app") {
		t.Errorf("start_app: %+v", r)
	}
	cli.expect(t, []toolCase{{"rabbitmqctl stop", "Stopping and halting node rabbit@host ...\n", "", 0}})
	cli.node.AwaitEnd()
	cli.node.Launch()
	awaitStartupWait()
	cli.expect(t, []toolCase{{"rabbitmqctl stop --idempotent", "Stopping and halting node rabbit@host ...\n", "", 0}})
	cli.node.AwaitEnd()
}
