package program

import (
	"net"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestToolsInAnotherDirectory(t *testing.T) {
	listener := "LEVERET_LISTENERS__TCP__1=" + testkit.ReserveAddresses(t, 1)[0]
	t.Chdir(t.TempDir())
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	expectCommand(t, "doctor", 1, "but a process listens on port", "LEVERET_LISTENERS__TCP__1="+l.Addr().String())

	r := startNode(t, ephemeralPorts, listener)
	r.await("Server startup complete")
	dir, _ := filepath.EvalSymlinks(filepath.Join(filepath.Dir(r.file), "data"))
	expectCommand(t, "doctor", 0, "Checking "+dir+" instead", listener)
	expectCommand(t, "ctl stop_app", 69, "add --data-dir "+dir, listener)
	expectCommand(t, "plugins enable shovel", 69, "add --data-dir "+dir, listener)
	expectCommand(t, "plugins enable --offline shovel", 0, "add --data-dir "+dir, listener)
	expectCommand(t, "doctor", 1, "add --data-dir "+dir, listener) // ./data exists now
}
