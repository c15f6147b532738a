package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
)

// The released commits, whose data and Go API every later version must support.
const (
	Release1 = "91e9dbe"  // data format 1; standalone nodes only
	Release2 = "bb65c89"  // data format 2; inter-node protocol 1
	Release3 = "9b2fe6a0" // data format 7; inter-node protocol 6
	Release4 = "5a9d9d8b" // data format 8; inter-node protocol 7

	// LatestRelease is the only one whose nodes can share a cluster with the current version.
	LatestRelease = Release4
)

// Releases lists the released commits, oldest first.
var Releases = []string{Release1, Release2, Release3, Release4}

// Released is like BuildReleased, and fails the test on an error.
func Released(t testing.TB, commit string) string {
	t.Helper()
	path, err := BuildReleased(commit)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// BuildReleased returns the path of the binary of a released commit, which it builds on first use. The build
// inherits GOFLAGS, so that the standard library and unchanged packages come from Go's build cache.
func BuildReleased(commit string) (string, error) {
	return ReleasedFile(commit, "leveret", func(source, path string) error {
		return runIn(source, "go", "build", "-buildvcs=false", "-trimpath", "-pgo=off", "-o", path, "./cmd/leveret")
	})
}

// ReleasedFile returns the path of a file that is derived from a released commit. All clones share these files in the
// user's cache directory, by commit, platform and name. If the file is missing, create must write it to path; source
// is a temporary copy of the commit from the Git history.
func ReleasedFile(commit, name string, create func(source, path string) error) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "leveret", "released", commit+"-"+runtime.GOOS+"-"+runtime.GOARCH)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	lock, err := lockDir(dir)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	path := filepath.Join(dir, name)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	source, err := os.MkdirTemp("", "leveret-"+commit)
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(source)
	if err := extractCommit(commit, source); err != nil {
		return "", fmt.Errorf("check out release %s (in a shallow clone, run git fetch --unshallow): %w", commit, err)
	}
	if err := create(source, path+".new"); err != nil {
		return "", fmt.Errorf("build %s of release %s: %w", name, commit, err)
	}
	return path, os.Rename(path+".new", path)
}

func extractCommit(commit, dir string) error {
	root, err := moduleRoot()
	if err != nil {
		return err
	}
	archive := filepath.Join(dir, "source.tar")
	if err := runIn(root, "git", "archive", "-o", archive, commit); err != nil {
		return err
	}
	return runIn(dir, "tar", "-xf", archive)
}

func runIn(dir, name string, arguments ...string) error {
	cmd := exec.Command(name, arguments...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}
