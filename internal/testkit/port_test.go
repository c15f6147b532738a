package testkit

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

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
