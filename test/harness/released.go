package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// The released commits, whose data and cluster protocol every later version must support.
const (
	Release1 = "91e9dbe" // data format 1; standalone nodes only
	Release2 = "bb65c89" // data format 2; inter-node protocol 1
)

// Released returns the path of the binary of a released commit. It builds the binary from the Git
// history on first use and keeps it in bin/released.
func Released(t testing.TB, commit string) string {
	t.Helper()
	path, err := buildReleased(commit, t.TempDir())
	if err != nil {
		t.Fatalf("build release %s (in a shallow clone, run git fetch --unshallow first): %v", commit, err)
	}
	return path
}

func buildReleased(commit, scratch string) (string, error) {
	root, err := moduleRoot()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(root, "bin", "released")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	lock, err := lockDir(dir)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	path := filepath.Join(dir, "leveret-"+commit)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	archive := filepath.Join(scratch, "source.tar")
	for _, step := range [][]string{
		{"git", "-C", root, "archive", "-o", archive, commit},
		{"tar", "-xf", archive},
		{"go", "build", "-trimpath", "-pgo=off", "-o", path + ".new", "./cmd/leveret"},
	} {
		cmd := exec.Command(step[0], step[1:]...)
		cmd.Dir, cmd.Env = scratch, append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("%s: %w\n%s", cmd, err, out)
		}
	}
	return path, os.Rename(path+".new", path)
}
