package ctl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

// TestLinkPlugins switches the shovel and federation plugins through their dependencies, on a running node and across
// restarts.
func TestLinkPlugins(t *testing.T) {
	data, etc := t.TempDir(), t.TempDir()
	env := []string{"RABBITMQ_CONFIG_FILE=" + filepath.Join(etc, "rabbitmq.conf"),
		"RABBITMQ_ADVANCED_CONFIG_FILE=" + filepath.Join(etc, "advanced.config"),
		"RABBITMQ_ENABLED_PLUGINS_FILE=" + filepath.Join(etc, "enabled_plugins")}
	for name, text := range map[string]string{
		"rabbitmq.conf": "data_dir = " + data,
		"advanced.config": `[{rabbitmq_shovel, [{shovels, [{s, [
			{source, [{uris, ["amqp://"]}, {queue, <<"a">>}]},
			{destination, [{uris, ["amqp://nobody:s3cret@/"]}]}]}]}]}].`,
	} {
		if err := os.WriteFile(filepath.Join(etc, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	node := harness.StartWith(t, harness.Options{Dir: data, Under: append([]string{"env"}, env...)})
	expect := func(command string, succeeds bool, want string) {
		t.Helper()
		cmd := harness.Command(t, strings.Fields(command)...)
		cmd.Dir, cmd.Env = etc, append([]string{harness.CoverageEnv()}, env...)
		out, err := cmd.CombinedOutput()
		if text := string(out); (err == nil) != succeeds || !strings.Contains(text, want) ||
			strings.Contains(text, "Warning") || strings.Contains(text+node.Output(), "s3cret") {
			t.Fatalf("%s: %v\n%s\nwant %q", command, err, out, want)
		}
	}
	const (
		setShovel   = `ctl set_parameter shovel d {"src-uri":"amqp://","src-queue":"a","dest-uri":"amqp://","dest-queue":"b"}`
		setUpstream = `ctl set_parameter federation-upstream u {"uri":"amqp://"}`
	)
	expect("config check", true, "static shovels do not run until the plugin rabbitmq_shovel is enabled")
	expect("ctl environment", true, "rabbitmq_shovel")
	expect(setShovel, false, "rabbitmq_shovel")

	expect("plugins enable rabbitmq_shovel_management rabbitmq_federation_management", true, "been enabled")
	for range 2 {
		expect("plugins is_enabled rabbitmq_shovel rabbitmq_federation rabbitmq_queue_federation", true, "are enabled")
		expect("plugins list ^rabbitmq_shovel$", true, "[e*] rabbitmq_shovel ")
		expect("plugins list -E -m shovel|federation", true, "...\nrabbitmq_federation_management\nrabbitmq_shovel_management\n")
		expect("plugins list -e -m shovel", true, "...\nrabbitmq_shovel\nrabbitmq_shovel_management\n")
		expect(setShovel, true, "")
		expect(setUpstream, true, "")
		expect("ctl shovel_status", true, "static")
		node.Restart()
	}

	expect("plugins disable rabbitmq_shovel", true, "been disabled:\n  rabbitmq_shovel_management\n")
	expect(setUpstream, true, "")
	expect("plugins disable rabbitmq_exchange_federation", true, "been disabled:\n  rabbitmq_federation_management\n")
	for range 2 {
		expect("plugins is_enabled rabbitmq_shovel", false, "is not enabled")
		expect(setShovel, false, "rabbitmq_shovel")
		expect(setUpstream, false, "rabbitmq_federation")
		node.Restart()
	}
}
