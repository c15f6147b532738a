package clients

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// adminNode is a broker together with the rabbitmqadmin program that is run against it: either the
// leveret binary under that name, or RabbitMQ's Python script.
type adminNode struct {
	*harness.Broker
	program, port string
	dir           string // replaces DIR in arguments
}

func startAdmin(t *testing.T, program string) *adminNode {
	t.Helper()
	port := testkit.ReservePort(t)
	broker := harness.StartWith(t, harness.Options{Arguments: []string{"--http", "127.0.0.1:" + port}})
	return &adminNode{Broker: broker, program: program, port: port, dir: t.TempDir()}
}

// adminSymlink returns the path of a symlink named rabbitmqadmin that points to the leveret binary.
func adminSymlink(t *testing.T) string {
	t.Helper()
	link := filepath.Join(t.TempDir(), "rabbitmqadmin")
	if err := os.Symlink(harness.Command(t).Path, link); err != nil {
		t.Fatal(err)
	}
	return link
}

// run runs the program and returns its standard output, standard error and exit code.
func (n *adminNode) run(t *testing.T, args ...string) (out, errOut string, exit int) {
	t.Helper()
	all := []string{"-H", "127.0.0.1", "-P", n.port}
	for _, a := range args {
		all = append(all, strings.ReplaceAll(a, "DIR", n.dir))
	}
	cmd := exec.Command(n.program, all...)
	cmd.Env = []string{"HOME=" + n.dir, "PATH=/usr/bin:/bin", "PYTHONIOENCODING=utf-8", harness.CoverageEnv()}
	cmd.Stdin = strings.NewReader("from standard input\n")
	var o, e bytes.Buffer
	cmd.Stdout, cmd.Stderr = &o, &e
	if err := cmd.Run(); err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(o.String(), n.dir, "DIR"), e.String(), cmd.ProcessState.ExitCode()
}

// wantRefused is the expected output of a step that must fail.
const wantRefused = "\x00"

// adminSteps are run in order against one node. Each step lists a substring of its expected output.
var adminSteps = []struct{ args, want string }{ // read-only
	{"list policies", "No items\n"},
	{"list vhosts name", "| / "},
	{`declare queue name=q durable=true arguments={"x-max-length":100}`, "queue declared\n"},
	{`declare queue name=q durable=true arguments={"x-max-length":101}`, wantRefused},
	{"declare queue name=quorum/é queue_type=quorum", "queue declared\n"},
	{"declare exchange name=x type=topic internal=false", "exchange declared\n"},
	{"declare exchange name=y type=nosuch", wantRefused},
	{"declare exchange name=y type=fanout auto_delete=false", "exchange declared\n"},
	{"declare binding source=x destination=q routing_key=k.#", "binding declared\n"},
	{`declare binding source=x destination=y destination_type=exchange arguments={"h":1}`, "binding declared\n"},
	{"declare binding source=nosuch destination=q", wantRefused},
	{"declare vhost name=shop", "vhost declared\n"},
	{"declare user name=app password=s3cret tags=management,policymaker", "user declared\n"},
	{"declare permission vhost=shop user=app configure=.* write=.* read=.*", "permission declared\n"},
	{`declare policy name=p pattern=^q definition={"max-length":9} priority=1 apply-to=queues`, "policy declared\n"},
	{`declare policy name=bad pattern=^q definition={"max-length":-9}`, wantRefused},
	{`declare operator_policy name=o pattern=^q definition={"message-ttl":60000} apply-to=queues`, "operator_policy declared\n"},
	{"declare vhost_limit vhost=shop name=max-queues value=5", "vhost_limit declared\n"},
	{"-V shop declare queue name=in-shop", "queue declared\n"},
	{"-V nosuch declare queue name=q", wantRefused},
	{"-u app -p s3cret -V shop list queues name vhost", "in-shop"},
	{"-u app -p wrong list queues", wantRefused},
	{"-u app -p s3cret list users", wantRefused},
	{`publish exchange=x routing_key=k.1 payload=hello properties={"delivery_mode":2,"headers":{"a":[1,"b",false]}}`, "Message published\n"},
	{"publish exchange=x routing_key=k.2", "Message published\n"},
	{"publish routing_key=nowhere payload=hello", "Message published but NOT routed\n"},
	{"publish exchange=nosuch routing_key=q payload=hello", wantRefused},
	{"get queue=q count=10", "from standard input"},
	{"-d 4 get queue=q count=10", "properties.headers.a"},
	{"-f pretty_json get queue=q count=10", `"payload": "from standard input\n"`},
	{"-f kvp get queue=q ackmode=ack_requeue_false", `payload="hello"`},
	{"get queue=q ackmode=ack_requeue_false payload_file=DIR/payload", "payload_bytes"},
	{"publish routing_key=q payload=/wBi payload_encoding=base64", "Message published\n"},
	{"-f raw_json get queue=q count=10", `"payload":"/wBi"`},
	{"get queue=nosuch", wantRefused},
	{"list queues name messages durable arguments.x-max-length", "quorum/é"},
	{"-f tsv -S name -R list queues name type", "quorum/é\tquorum"},
	{"-f long list bindings", "routing_key: k.#"},
	{"-f kvp list exchanges name type durable internal auto_delete", `name="amq.topic" type="topic"`},
	{"list users name tags", "management"},
	{"list users name limits", "app"},
	{"list permissions", "configure"},
	{"list policies", `{"max-length": 9}`},
	{"list operator_policies", `{"message-ttl": 60000}`},
	{"list parameters", `| {"max-queues": 5} `},
	{"list vhost_limits", "max-queues"},
	{"list vhosts name messages", "shop"},
	{"list nodes name type running", "True"},
	{"-f bash list queues", "q quorum/é"},
	{"list consumers queue.name consumer_tag ack_required prefetch_count", "work"},
	{"list connections user vhost protocol channels", "AMQP 0-9-1"},
	{"list channels user vhost number consumer_count", "guest"},
	{"show overview object_totals.queues queue_totals.messages", "object_totals.queues"},
	{"-f bash show overview cluster_name", ""},
	{"-q export DIR/definitions.json", ""},
	{"export DIR/definitions.json", "Exported definitions for 127.0.0.1 to \"DIR/definitions.json\"\n"},
	{"-V shop export DIR/shop.json", "Exported definitions for 127.0.0.1"},
	{"purge queue name=q", "queue purged\n"},
	{"purge queue name=nosuch", wantRefused},
	{"delete binding source=x destination_type=queue destination=q properties_key=nosuch", wantRefused},
	{"delete binding source=x destination_type=queue destination=q properties_key=k.#", "binding deleted\n"},
	{"delete queue name=quorum/é", "queue deleted\n"},
	{"delete exchange name=x", "exchange deleted\n"},
	{"delete exchange name=amq.topic", wantRefused},
	{"delete policy name=p", "policy deleted\n"},
	{"delete operator_policy name=o", "operator_policy deleted\n"},
	{"delete vhost_limit vhost=shop name=max-queues", "vhost_limit deleted\n"},
	{"delete permission vhost=shop user=app", "permission deleted\n"},
	{"delete user name=app", "user deleted\n"},
	{"delete vhost name=shop", "vhost deleted\n"},
	{"-q import DIR/definitions.json", ""},
	{"list queues name vhost", "in-shop"},
	{"-q import DIR/payload", wantRefused},
	{"close connection name=nosuch", wantRefused},
	{"delete queue name=nosuch", wantRefused},
}

// TestAdmin runs adminSteps with the leveret binary invoked as rabbitmqadmin. It also runs them with
// RabbitMQ's script against a second node, and requires identical output and exit codes.
func TestAdmin(t *testing.T) {
	t.Parallel()
	ours := startAdmin(t, adminSymlink(t))
	// PATH is not searched, because Leveret installs a command of the same name.
	script, _ := filepath.Abs("../../bin/rabbitmq/usr/bin/rabbitmqadmin") // unpacked by test/rabbitmq.sh
	if installed, _ := filepath.Glob("/usr/lib/rabbitmq/lib/*/plugins/*/priv/www/cli/rabbitmqadmin"); installed != nil {
		script = installed[0]
	}
	requireInstalled(t, "rabbitmq-server", script)
	nodes := []*adminNode{ours, startAdmin(t, script)}
	for _, n := range nodes {
		ch := client.Open(t, n.URL())
		ch.Declare("work", false, nil)
		ch.Subscribe("work", "w", false, nil)
	}
	for _, s := range adminSteps {
		out, errOut, exit := ours.run(t, strings.Fields(s.args)...)
		if s.want != wantRefused && !strings.Contains(out, s.want) ||
			(s.want == wantRefused) != (exit == 1 && errOut != "") || strings.Contains(errOut, "s3cret") {
			t.Errorf("%s: %s%s, exit %d, want %q", s.args, out, errOut, exit, s.want)
		}
		for _, n := range nodes[1:] {
			scriptOut, scriptErr, scriptExit := n.run(t, strings.Fields(s.args)...)
			if out != scriptOut || exit != scriptExit {
				t.Errorf("%s: exit %d\n%s%s\nthe script: exit %d\n%s%s", s.args, exit, out, errOut, scriptExit, scriptOut, scriptErr)
			}
		}
	}
	if raw, err := os.ReadFile(filepath.Join(ours.dir, "payload")); err != nil || string(raw) != "from standard input\n" {
		t.Errorf("payload_file has %q, %v", raw, err)
	}
	checkSameDefinitions(t, nodes)
}

// checkSameDefinitions checks that all nodes export identical definitions.
func checkSameDefinitions(t *testing.T, nodes []*adminNode) {
	t.Helper()
	var all []string
	for _, n := range nodes {
		out, errOut, exit := n.run(t, "-q", "export", "DIR/end.json")
		raw, err := os.ReadFile(filepath.Join(n.dir, "end.json"))
		if exit != 0 || err != nil {
			t.Fatal(out, errOut, err)
		}
		var d struct{ VHosts, Queues, Exchanges, Bindings, Policies, Permissions json.RawMessage }
		if err := json.Unmarshal(raw, &d); err != nil {
			t.Fatal(err)
		}
		text, err := json.Marshal(d)
		if err != nil {
			t.Fatal(err)
		}
		if all = append(all, string(text)); text == nil || all[0] != string(text) {
			t.Errorf("the nodes differ:\n%s\n%s", all[0], text)
		}
	}
}

// TestAdminDownload checks that the program served at /cli/rabbitmqadmin runs.
func TestAdminDownload(t *testing.T) {
	t.Parallel()
	n := startAdmin(t, filepath.Join(t.TempDir(), "rabbitmqadmin"))
	resp := apitest.Client{HTTP: http.DefaultClient}.Send(t, "GET", "http://127.0.0.1:"+n.port+"/cli/rabbitmqadmin", "")
	raw := []byte(resp.Text)
	if resp.StatusCode != http.StatusOK || int64(len(raw)) != resp.ContentLength {
		t.Fatalf("status %d, %d bytes of %d", resp.StatusCode, len(raw), resp.ContentLength)
	}
	if err := os.WriteFile(n.program, raw, 0o700); err != nil {
		t.Fatal(err)
	}
	if out, errOut, exit := n.run(t, "list", "vhosts", "name"); exit != 0 || !strings.Contains(out, "| /    |") {
		t.Errorf("exit %d: %s%s", exit, out, errOut)
	}
}
