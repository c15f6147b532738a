package testkit

import (
	"os"
	"testing"
)

// SocketDir returns a directory for Unix sockets, and removes it when t ends.
//
// The path of a socket is limited to 104 bytes on macOS, whose temporary directory takes half of that.
// t.TempDir adds the name of the test, and so exceeds the limit.
func SocketDir(t testing.TB) string {
	t.Helper()
	// A parent of this length leaves 32 bytes for the name of the socket.
	const maxParent = 59
	parent := os.TempDir()
	if len(parent) > maxParent && os.PathSeparator == '/' {
		parent = "/tmp"
	}
	dir, err := os.MkdirTemp(parent, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
