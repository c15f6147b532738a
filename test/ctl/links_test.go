package ctl

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// await repeats a command until its output contains a text, and returns that output.
func (cli *toolRunner) await(t *testing.T, command, part string) string {
	t.Helper()
	for deadline := time.Now().Add(client.Timeout); ; time.Sleep(10 * time.Millisecond) {
		r := cli.run(t, strings.Fields(command)...)
		if strings.Contains(r.Stdout, part) {
			return r.Stdout
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: %d %q %q, want %q", command, r.Exit, r.Stdout, r.Stderr, part)
		}
	}
}

// TestLinkCommands has the banners, errors and exit codes of RabbitMQ 4.2.5.
func TestLinkCommands(t *testing.T) {
	cli := startNode(t)
	const password = "s3cret"
	uri := strings.Replace(cli.node.URL(), ":guest@", ":"+password+"@", 1)
	setShovel := `rabbitmqctl -q set_parameter shovel s {"src-uri":"` + uri + `","src-queue":"a","dest-uri":"amqp://"}`
	cli.expect(t, []toolCase{
		{"rabbitmqctl -q shovel_status", "", "Error:\nCommand 'shovel_status' needs the plugin rabbitmq_shovel", 64},
		{"rabbitmqctl -q restart_federation_link a", "", "Error:\nCommand 'restart_federation_link' needs the plugin rabbitmq_federation", 64},
		{"rabbitmqctl -q clear_parameter shovel move-src", "", "", 0}, // from the imported definitions
		{setShovel, "", "Error:\nValidation failed", 69},
		{"rabbitmq-plugins -q enable rabbitmq_shovel rabbitmq_federation", "been enabled", "", 0},
		{"rabbitmqctl -q shovel_status", "", "", 0},
		{"rabbitmq-diagnostics federation_status", "Listing federation links on node rabbit@host...\n[]\n", "", 0},
		{"rabbitmqctl -q set_parameter shovel y {}", "", "Error:\nValidation failed\n\n", 69},
		{setShovel, "", "", 0},
		{`rabbitmqctl -q set_parameter federation-upstream u {"uri":"` + uri + `"}`, "", "", 0},
		{`rabbitmqctl -q set_parameter federation-upstream-set set [{"upstream":"u"}]`, "", "", 0},
		{`rabbitmqctl -q set_policy --priority 99 f ^amq.topic$ {"federation-upstream-set":"set"}`, "", "", 0},
	})
	output := cli.await(t, "rabbitmq-diagnostics shovel_status", "ACCESS_REFUSED") +
		cli.await(t, "rabbitmqctl shovel_status --formatter json", `"source_queue":"a"`) +
		cli.await(t, "rabbitmqctl federation_status --only-down", "status => error,type => exchange") +
		cli.await(t, "rabbitmqctl federation_status --formatter json", `"upstream_exchange":"amq.topic"`)
	for _, want := range []string{
		`^Shovel status on node rabbit@host\nname\ttype\tstate\tsource\tdestination\tvhost\tlast_changed\ttermination_reason\t`,
		`\ns\tdynamic\tterminated\tamqp://127[^\t]*\tamqp://[^\t]*\t/\t\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\t`,
		`Listing federation links which are down on node rabbit@host\.\.\.\n\[#\{error => <<".*ACCESS_REFUSED`,
	} {
		if !regexp.MustCompile(want).MatchString(output) {
			t.Errorf("the output does not match %s: %s", want, output)
		}
	}
	id := regexp.MustCompile(`"id":"(\w+)"`).FindStringSubmatch(output)
	if id == nil || strings.Contains(output, password) {
		t.Fatalf("the output lacks the link's ID, or shows the password: %s", output)
	}
	notFound := "Error:\nShovel with the given name was not found on the target node 'rabbit@host' and"
	cli.expect(t, []toolCase{
		{"rabbitmqctl restart_shovel s", "Restarting dynamic Shovel s in virtual host / on node rabbit@host\n", "", 0},
		{"rabbitmqctl -q restart_shovel s -p other", "", notFound + " / or virtual host 'other'", 69},
		{"rabbitmqctl delete_shovel s --force", "Deleting shovel s in vhost /\n", "", 0},
		{"rabbitmqctl -q delete_shovel s", "", notFound + "/or virtual host '/'", 69},
		{"rabbitmqctl restart_federation_link " + id[1], "Restarting federation link " + id[1] + " on node rabbit@host\n", "", 0},
		{"rabbitmqctl -q clear_parameter federation-upstream-set set", "", "", 0},
		{"rabbitmqctl -q restart_federation_link " + id[1], "", "Error:\nLink with the given ID was not found", 69},
		{"rabbitmqctl -q clear_parameter federation-upstream u", "", "", 0},
	})
}
