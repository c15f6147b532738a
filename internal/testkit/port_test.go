package testkit

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPortIsReservedWithoutListener(t *testing.T) {
	port := ReservePort(t)
	if tryReserve(t, port) {
		t.Errorf("port %s was reserved twice", port)
	}
	l, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatalf("cannot listen on the reserved port: %v", err)
	}
	l.Close()
}

func TestSocketDirFitsTheLimitOfMacOS(t *testing.T) {
	long := filepath.Join(t.TempDir(), strings.Repeat("d", 60))
	if err := os.Mkdir(long, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, tmp := range []string{os.TempDir(), long} {
		t.Setenv("TMPDIR", tmp)
		if path := filepath.Join(SocketDir(t), strings.Repeat("s", 32)); len(path) >= 104 {
			t.Errorf("%s has %d bytes", path, len(path))
		}
	}
}
