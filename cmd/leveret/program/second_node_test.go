//go:build unix

package program

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/testkit"
)

// TestSecondNodeRefused starts a node beside one that holds only its control socket, as after stop_app.
func TestSecondNodeRefused(t *testing.T) {
	o := config.Default()
	o.DataDir = testkit.SocketDir(t)
	o.PIDFile = filepath.Join(o.DataDir, "pid")
	if err := os.WriteFile(o.PIDFile, []byte("1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	first, err := net.ListenUnix("unix", &net.UnixAddr{Name: controlSocket(o), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // a node that is not refused must not keep running
	n := node{out: io.Discard, errOut: io.Discard,
		configure: func(...config.Setting) (config.Options, error) { return o, nil }}
	if err := n.run(ctx); err == nil || !strings.Contains(err.Error(), "in use by another node") {
		t.Errorf("the second node returned %v", err)
	}
	if pid, _ := os.ReadFile(o.PIDFile); string(pid) != "1\n" {
		t.Errorf("the PID file of the first node contains %q", pid)
	}
	first.SetUnlinkOnClose(false)
	first.Close()
	if err := checkNoOtherNode(t.Context(), o); err != nil {
		t.Errorf("a stale socket blocks the start: %v", err)
	}
}
