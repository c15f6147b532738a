package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// External reports whether the suites run against another broker, which LEVERET_TARGET_CMD starts.
func External() bool { return os.Getenv("LEVERET_TARGET_CMD") != "" }

// Command returns a command, not yet started, that runs the leveret binary with the given
// arguments.
func Command(t testing.TB, arguments ...string) *exec.Cmd {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	return exec.Command(path, arguments...)
}

// CoverageEnv returns the variable that a command with its own environment needs under "make coverage".
func CoverageEnv() string { return "GOCOVERDIR=" + os.Getenv("GOCOVERDIR") }

var binary = sync.OnceValues(func() (string, error) {
	if path := os.Getenv("LEVERET_BIN"); path != "" {
		return filepath.Abs(path)
	}
	root, err := moduleRoot()
	if err != nil {
		return "", err
	}
	return build(root)
})

// build writes bin/quick/leveret. The test processes of several packages call it concurrently, so a
// file lock serializes the builds; all but the first find the binary up to date.
func build(root string) (string, error) {
	bin := filepath.Join(root, "bin", "quick")
	if err := os.MkdirAll(bin, 0o755); err != nil {
		return "", err
	}
	lock, err := lockDir(bin)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	path := filepath.Join(bin, "leveret")
	cmd := exec.Command(filepath.Join(root, "test", "go.sh"), "build", "-o", path, "./cmd/leveret")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build ./cmd/leveret: %w\n%s", err, out)
	}
	return path, nil
}

// moduleRoot returns the directory of Leveret's main module.
func moduleRoot() (string, error) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/leveretmq/leveret").Output()
	if err != nil {
		return "", fmt.Errorf("find the main module: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}

// lockDir waits until no other test process builds in dir. Closing the result releases the lock.
func lockDir(dir string) (*os.File, error) {
	lock, err := os.OpenFile(filepath.Join(dir, ".lock"), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", lock.Name(), err), lock.Close())
	}
	return lock, nil
}
