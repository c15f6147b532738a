package program

import (
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestNotifyReachesSystemd(t *testing.T) {
	path := filepath.Join(testkit.SocketDir(t), "notify")
	for _, name := range []string{path, "@" + path} {
		t.Setenv("NOTIFY_SOCKET", name)
		notify("STATUS=sent before the socket exists")
		systemd, err := net.ListenPacket("unixgram", name)
		testkit.Check(t, err)
		defer systemd.Close()
		notify("READY=1")
		testkit.Check(t, systemd.SetReadDeadline(time.Now().Add(time.Minute)))
		state := make([]byte, 100)
		if n, _, err := systemd.ReadFrom(state); err != nil || string(state[:n]) != "READY=1" {
			t.Errorf("%s received %q (error: %v), want READY=1", name, state[:n], err)
		}
	}
}
