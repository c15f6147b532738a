package deploy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// TestDetached covers scripts that start the broker with -detached and continue when the command
// returns. By then the node must accept clients, or the exit code must report the failure.
func TestDetached(t *testing.T) {
	port := testkit.ReservePort(t)
	launch := func(dir string) (string, error) {
		out, err := harness.Command(t, "server", "-detached", "--data-dir", dir, "--amqp", "127.0.0.1:"+port, "--http", "127.0.0.1:0", "--metrics", "127.0.0.1:0").CombinedOutput()
		return string(out), err
	}
	dir, other := t.TempDir(), t.TempDir()
	if out, err := launch(dir); err != nil || out != "" {
		t.Fatalf("%v: %s", err, out)
	}
	t.Cleanup(func() {
		if out, err := harness.Command(t, "ctl", "stop", "--data-dir", dir).CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})
	if out, err := harness.Command(t, "diagnostics", "-q", "check_port_connectivity", "--data-dir", dir).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	out, err := launch(other) // the port is in use
	logs, _ := filepath.Glob(filepath.Join(other, "logs", "*.log"))
	if err == nil || len(logs) != 1 || !strings.Contains(out, "the node failed to start; see "+logs[0]) {
		t.Fatalf("%v: %q, logs %q", err, out, logs)
	}
	if text, err := os.ReadFile(logs[0]); err != nil || !strings.Contains(string(text), "address already in use") {
		t.Errorf("%v: %s", err, text)
	}
}
