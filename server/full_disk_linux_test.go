//go:build integration

package server

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/persistence"
)

// TestStartOnFullBtrfs checks that a node starts on a full btrfs disk. There even an in-place write
// needs free space if an older version created the file. The node gets that space by deleting the
// message store's spare files, so that consumers can then free more.
func TestStartOnFullBtrfs(t *testing.T) {
	from, dir := t.TempDir(), t.TempDir()
	start := func(dir string) {
		t.Helper()
		s, err := Start(t.Context(), Options{DataDir: dir})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Shutdown(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	start(from)
	image := filepath.Join(from, "image")
	for _, command := range [][]string{
		{"truncate", "-s", "200M", image}, {"mkfs.btrfs", image}, {"mount", "-o", "loop", image, dir},
	} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("cannot mount btrfs: %v: %v: %s", command, err, out)
		}
	}
	defer exec.Command("umount", dir).Run()
	if err := os.Remove(filepath.Join(from, "lock")); err != nil {
		t.Fatal(err)
	}
	data := filepath.Join(dir, "data")
	script := `mkdir "$2" && cp -r "$1/log" "$1/meta.db" "$1/format" "$2" && sync -f "$2" &&
		for size in 8M 1M 64K 4K; do n=0; while fallocate -l $size "$2/../$size.$n"; do n=$((n+1)); done; done; sync -f "$2"`
	if out, err := exec.Command("sh", "-c", script, "sh", from, data).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if free, err := persistence.DiskFree(data); err != nil || free > 0 {
		t.Fatalf("%d bytes are free, %v", free, err)
	}
	start(data)
}
