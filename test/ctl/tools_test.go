package ctl

import (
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

// TestDefinitionsRoundTrip checks that exported definitions load into an empty node, which then
// lists identical objects. RabbitMQ fails this for operator policies.
func TestDefinitionsRoundTrip(t *testing.T) {
	cli := startNode(t)
	file := t.TempDir() + "/defs.json"
	if r := cli.run(t, "rabbitmqctl", "-q", "export_definitions", file); r.Exit != 0 || r.Stdout != "" {
		t.Fatalf("%+v", r)
	}
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
		t.Errorf("%v, %v: only the owner may read password hashes", info.Mode(), err)
	}
	other := &toolRunner{cli.binDir, harness.Start(t)}
	if r := other.run(t, "rabbitmqctl", "import_definitions", file); r.Exit != 0 {
		t.Fatalf("%+v", r)
	}
	for _, what := range []string{"list_operator_policies", "list_policies", "list_users", "list_queues", "list_bindings"} {
		if a, b := cli.run(t, "rabbitmqctl", "-s", what), other.run(t, "rabbitmqctl", "-s", what); a.Stdout != b.Stdout || a.Stdout == "" {
			t.Errorf("%s: %q, and after the import %q", what, a.Stdout, b.Stdout)
		}
	}
}

// TestImportSkipsUnchangedDefinitions checks that a repeated import does not bring back a user that
// was deleted since the first one, unless the file has changed.
func TestImportSkipsUnchangedDefinitions(t *testing.T) {
	cli := startNode(t)
	file := t.TempDir() + "/defs.json"
	write := func(tags string) {
		if err := os.WriteFile(file, []byte(`{"users":[{"name":"former","password":"x","tags":"`+tags+`"}]}`), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	command := "rabbitmqctl import_definitions --skip-if-unchanged " + file
	write("administrator")
	cli.expect(t, []toolCase{
		{command, "Importing", "", 0},
		{"rabbitmqctl -q delete_user former", "", "", 0},
		{command, "were skipped", "", 0},
		{"rabbitmqctl -q authenticate_user former x", "", "Error:", 65},
	})
	write("monitoring")
	cli.expect(t, []toolCase{{command, "Importing", "", 0}, {"rabbitmqctl -q authenticate_user former x", "Success", "", 0}})
}

// TestEnablePluginOnRunningNode switches the event exchange on and off without a restart.
func TestEnablePluginOnRunningNode(t *testing.T) {
	cli := startNode(t)
	cli.expect(t, []toolCase{
		{"rabbitmq-plugins -q is_enabled rabbitmq_event_exchange", "", "Error:", 69},
		{"rabbitmq-plugins -q enable rabbitmq_event_exchange", "been enabled:\n  rabbitmq_event_exchange\n", "", 0},
		{"rabbitmq-plugins -q is_enabled rabbitmq_event_exchange", "is enabled", "", 0},
	})
	ch := client.Open(t, cli.node.URL())
	events := ch.Deliveries(ch.Temporary("amq.rabbitmq.event", "user.created"), true)
	cli.expect(t, []toolCase{
		{"rabbitmq-plugins -q set rabbitmq_management", "been changed:\n  rabbitmq_event_exchange\n", "", 0},
		{"rabbitmqctl -q add_user unseen x", "", "", 0},
		{"rabbitmq-plugins -q enable rabbitmq_event_exchange", "been enabled", "", 0},
		{"rabbitmqctl -q add_user seen x", "", "", 0},
	})
	if name := client.Take(t, events, 1)[0].Headers["name"]; name != "seen" {
		t.Errorf("the first event is for the user %v, who was added while the plugin was disabled", name)
	}
}

// TestEnablePluginOffline changes the enabled_plugins file without a node, as a Dockerfile does.
func TestEnablePluginOffline(t *testing.T) {
	file := t.TempDir() + "/enabled_plugins"
	if err := os.WriteFile(file, []byte("[rabbitmq_management].\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ command, want string }{
		{"enable --offline rabbitmq_event_exchange", "[rabbitmq_management,rabbitmq_event_exchange].\n"},
		{"is_enabled --offline rabbitmq_event_exchange", "[rabbitmq_management,rabbitmq_event_exchange].\n"},
		{"disable rabbitmq_event_exchange", "[rabbitmq_management].\n"},
	} {
		cmd := harness.Command(t, append([]string{"plugins"}, strings.Fields(c.command)...)...)
		cmd.Dir, cmd.Env = t.TempDir(), []string{"RABBITMQ_ENABLED_PLUGINS_FILE=" + file, harness.CoverageEnv()}
		output, err := cmd.CombinedOutput()
		if got, _ := os.ReadFile(file); err != nil || string(got) != c.want {
			t.Errorf("%s: %v: %s\nthe file has %q, want %q", c.command, err, output, got, c.want)
		}
	}
}

// TestQueueCommands covers the queue commands that scripts use, including in a virtual host in
// which no user has permissions.
func TestQueueCommands(t *testing.T) {
	cli := startNode(t)
	ch := client.Open(t, cli.node.URL())
	ch.Publish("tx.jobs", 2, "a", "b")
	if _, err := ch.QueueDeclare("mine", false, false, true, false, nil); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		words, want string
		exit        int
	}{
		{"-s list_queues name messages_ready type", "tx.jobs\t2\tclassic", 0},
		{"-s list_queues name owner_pid", "mine\t127.0.0.1:", 0},
		{"-q delete_queue tx.jobs --if-empty", "", 64},
		{"-q purge_queue tx.jobs", "", 0},
		{"-s list_queues name messages_ready", "tx.jobs\t0", 0},
		{"-q delete_queue tx.jobs --if-empty --if-unused", "Queue was successfully deleted with 0 ready messages\n", 0},
		{"-q purge_queue tx.jobs", "", 69},
		{"-q purge_queue mine", "", 0}, // the tools may access exclusive queues
		{"-q delete_queue mine", "deleted with 0 ready messages\n", 0},
		{"-q delete_queue -p shop cart.log", "", 0},
		{"-s list_queues -p shop", "", 0},
	} {
		if r := cli.run(t, append([]string{"rabbitmqctl"}, strings.Fields(c.words)...)...); r.Exit != c.exit ||
			!strings.Contains(r.Stdout, c.want) {
			t.Errorf("%s: %+v, want %d %q", c.words, r, c.exit, c.want)
		}
	}
}

// TestCloseConnection closes one connection by its listed pid, and then all connections. The
// clients must receive the reason.
func TestCloseConnection(t *testing.T) {
	cli := startNode(t)
	closeOne := func() {
		pid := strings.TrimSpace(cli.run(t, "rabbitmqctl", "-s", "list_connections", "pid").Stdout)
		if r := cli.run(t, "rabbitmqctl", "-q", "close_connection", pid, "the reason"); r.Exit != 0 {
			t.Errorf("%+v", r)
		}
	}
	closeAll := func() {
		if r := cli.run(t, "rabbitmqctl", "-q", "close_all_connections", "the reason"); r.Exit != 0 || r.Stdout != "Closed 1 connections\n" {
			t.Errorf("%+v", r)
		}
	}
	for _, closing := range []func(){closeOne, closeAll} {
		testkit.Eventually(t, "no earlier connection is listed", func() bool {
			return cli.run(t, "rabbitmqctl", "-s", "list_connections", "pid").Stdout == ""
		})
		conn, err := amqp.Dial(cli.node.URL())
		if err != nil {
			t.Fatal(err)
		}
		closed := conn.NotifyClose(make(chan *amqp.Error, 1))
		closing()
		select {
		case err := <-closed:
			if err == nil || err.Code != 320 || !strings.Contains(err.Reason, "the reason") {
				t.Errorf("the connection closed with %v", err)
			}
		case <-time.After(client.Timeout):
			t.Error("the connection is still open")
		}
	}
}

// TestStop checks that `stop` works after stop_app and returns when the process has exited. Later
// commands must fail.
func TestStop(t *testing.T) {
	cli := startNode(t)
	cli.expect(t, []toolCase{
		{"rabbitmqctl -q stop_app", "", "", 0},
		{"rabbitmqctl stop", "Stopping and halting node rabbit@host ...\n", "", 0},
	})
	cli.node.AwaitEnd()
	cli.expect(t, []toolCase{
		{"rabbitmqctl await_startup -t 0.1", "", "Error: unable to perform an operation on node '", 69},
		{"rabbitmqctl stop", "", "Error: unable to perform an operation on node '", 69},
		{"rabbitmqctl stop --idempotent", "", "", 0},
	})
}

// TestDoctor checks that doctor reports nothing for a healthy node, and finds real problems.
func TestDoctor(t *testing.T) {
	node := harness.Start(t)
	doctor := func(want int) string {
		t.Helper()
		cmd := harness.Command(t, "doctor", "--data-dir", node.Dir())
		out, err := cmd.Output()
		if cmd.ProcessState == nil {
			t.Fatal(err)
		}
		if code := cmd.ProcessState.ExitCode(); code != want {
			t.Errorf("exit code %d, want %d: %s", code, want, out)
		}
		return string(out)
	}
	if out := doctor(0); !strings.Contains(out, " is healthy.\n") {
		t.Errorf("a new node: %s", out)
	}
	ch := client.Open(t, node.URL())
	ch.Declare("q", true, amqp.Table{"x-dead-letter-exchange": "nowhere"})
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	var last *amqp.DeferredConfirmation
	for n := range 1001 {
		exchange, key := "", "q"
		if n == 0 {
			exchange, key = "amq.direct", "unbound"
		}
		var err error
		if last, err = ch.PublishWithDeferredConfirm(exchange, key, false, false,
			amqp.Publishing{Body: []byte("x")}); err != nil {
			t.Fatal(err)
		}
	}
	if !last.Wait() {
		t.Fatal("not confirmed")
	}
	out := doctor(1)
	for _, want := range []string{
		`no_consumers: queue "q" in virtual host "/", 1000 messages: `,
		`dead_letter_undeliverable: queue "q" in virtual host "/", 1000 messages: the dead-letter exchange does not exist ("nowhere")`,
		`unroutable: 1 unroutable messages to exchange "amq.direct" with routing key "unbound" in virtual host "/" were dropped`,
	} {
		if !strings.Contains(out, want) {
			t.Errorf("%s does not contain %s", out, want)
		}
	}
	node.Stop()
	if out := doctor(1); out != "not_running: the node with data directory "+node.Dir()+" is not running. Start it with `leveret server --data-dir "+node.Dir()+"`.\n" {
		t.Errorf("a stopped node: %s", out)
	}
	if err := os.WriteFile(node.Dir()+"/meta.db", []byte("no metadata"), 0o600); err != nil {
		t.Fatal(err)
	}
	if out := doctor(1); !strings.Contains(out, "\ndata_directory: the node cannot start on data directory "+node.Dir()+": meta.db is corrupt") {
		t.Errorf("corrupt metadata: %s", out)
	}
}

func TestDoctorKnowsPluginsOfFlag(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "leveret.conf")
	if err := os.WriteFile(file, []byte("mqtt.listeners.tcp.1 = 127.0.0.1:0"), 0o600); err != nil {
		t.Fatal(err)
	}
	b := harness.StartWith(t, harness.Options{Arguments: []string{"--config", file, "--enable", "mqtt"}})
	if out, err := harness.Command(t, "doctor", "--data-dir", b.Dir()).CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestToolsPrintNextRunsAndSkippedDefinitions(t *testing.T) {
	cli := startNode(t)
	const value = `{"cron":"@annually","timezone":"Asia/Tokyo","queue":"q"}`
	file := t.TempDir() + "/defs.json"
	if err := os.WriteFile(file, []byte(`{"parameters":[{"component":"schedule","vhost":"/","name":"s","value":`+value+`}],
		"queues":[{"vhost":"/","name":"bad","auto_delete":true,"arguments":{"x-queue-type":"quorum"}}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	cli.expect(t, []toolCase{
		{"rabbitmqctl set_parameter schedule s " + value, "-01-01 00:00:00 in Asia/Tokyo)", "", 0},
		{"rabbitmqctl import_definitions " + file, "-12-31T15:00:00Z, ", `Warning: queue "bad" in vhost "/": skipped: `, 0},
	})
}
