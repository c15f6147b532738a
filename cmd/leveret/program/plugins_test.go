//go:build unix

package program

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// expectCommand runs a command line, and checks its exit code and a part of its output.
func expectCommand(t *testing.T, line string, code int, says string, environ ...string) {
	t.Helper()
	var out strings.Builder
	got := Process{Environ: environ, Stdout: &out, Stderr: &out}.Run(t.Context(), strings.Fields(line))
	if got != code || !strings.Contains(out.String(), says) {
		t.Fatalf("%s: exit code %d, want %d and %q:\n%s", line, got, code, says, &out)
	}
}

func TestPluginChangesSurviveRestarts(t *testing.T) {
	r := startNode(t, ephemeralPorts)
	r.await("Server startup complete")
	dir := filepath.Join(filepath.Dir(r.file), "data")
	expect := func(line string, code int, says string) {
		t.Helper()
		expectCommand(t, line+" --data-dir "+dir, code, says)
	}
	stop := func() {
		r.stop()
		for range r.lines { // until the node has exited
		}
	}
	restart := func(text, logs string) {
		t.Helper()
		stop()
		r = startNode(t, ephemeralPorts+text, "LEVERET_DATA_DIR="+dir)
		r.await(logs)
		r.await("Server startup complete")
	}
	expect("plugins enable shovels", 70, "[:shovels]}\nUnknown plugin \"shovels\"; did you mean shovel?")
	expect("plugins enable shovel", 0, "enabled:\n  rabbitmq_shovel\n  rabbitmq_shovel_management\n")
	expect("ctl stop_app", 0, "")
	expect("plugins enable federation", 0, "Offline change")
	expect("ctl reset", 0, "")
	expect("ctl start_app", 0, "")
	expect("plugins is_enabled shovel federation", 0, "")
	stop()
	expect("plugins enable event-exchange", 0, "Offline change")
	expect("plugins disable --offline federation", 0, "Offline change")

	restart("enabled_plugins = rabbitmq_shovel", "enabled in addition to the configuration")
	expect("plugins is_enabled shovel-management event-exchange", 0, "")
	expect("plugins is_enabled federation", 69, "")

	restart("enabled_plugins = federation", "removed from the configuration")
	expect("plugins is_enabled shovel", 69, "")
	expect("plugins disable federation", 0, "when the node restarts; to prevent that, remove it from "+r.file+":4")
	expect("ctl set_log_level info", 0, "") // reloads the configuration
	expect("plugins is_enabled federation", 69, "")
	expect("ctl stop_app", 0, "")
	expect("ctl start_app", 0, "")
	expect("plugins is_enabled federation event-exchange", 0, "")
}

func TestEnableRetriesClosedListeners(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:"+testkit.ReservePort(t))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	r := startNode(t, ephemeralPorts+"mqtt.listeners.tcp.1 = "+other.Addr().String())
	r.await("Server startup complete")
	at := " --data-dir " + filepath.Join(filepath.Dir(r.file), "data")
	for range 2 {
		expectCommand(t, "plugins enable mqtt"+at, 69, "address already in use")
	}
	other.Close()
	expectCommand(t, "plugins enable mqtt"+at, 0, "")
	expectCommand(t, "diagnostics check_protocol_listener mqtt"+at, 0, "")
}

func TestPluginsBeforeTheFirstStart(t *testing.T) {
	parent, owner := t.TempDir(), os.Geteuid()
	if owner == 0 && os.Chown(parent, 999, 999) == nil {
		owner = 999
	}
	dir := filepath.Join(parent, "data")
	expectCommand(t, "plugins enable kafka --data-dir "+dir, 69, "unable to perform an operation")
	expectCommand(t, "plugins enable --offline kafka --data-dir "+dir, 0, "Offline change")
	for _, name := range []string{dir, filepath.Join(dir, "plugins.json")} {
		var stat syscall.Stat_t
		if err := syscall.Stat(name, &stat); err != nil || int(stat.Uid) != owner {
			t.Errorf("%s belongs to %d: %v", name, stat.Uid, err)
		}
	}
	expectCommand(t, "server --enable mqtt,kafak --data-dir "+dir, 1, `unknown plugin "kafak"; did you mean kafka?`)
	flags := Process{}.serverCommand().Flags()
	args := []string{"--enable=mqtt,rabbitmq_stomp", "--enable=web-mqtt", "--data-dir", dir}
	if err := flags.Parse(args); err != nil {
		t.Fatal(err)
	}
	o, err := loadConfig(flags, nil)
	if err != nil || foreignDataWarnings(o) != nil ||
		strings.Join(o.Plugins, " ") != "rabbitmq_mqtt rabbitmq_stomp rabbitmq_web_mqtt leveret_kafka" {
		t.Errorf("%v, %v, %q", o.Plugins, err, foreignDataWarnings(o))
	}
}
