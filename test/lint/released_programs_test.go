package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

// archiveProgram completes the statements in docs/guides/archive.md.
const archiveProgram = `package program

import (
	"context"

	"MODULE/archive"
	"MODULE/archive/s3"
	"MODULE/server"
)

func run(ctx context.Context) error {
	STATEMENTS
	return node.Shutdown(ctx)
}`

// TestReleasedProgramsRun runs the Go programs of the latest release's manual and examples against the current code.
func TestReleasedProgramsRun(t *testing.T) {
	released := func(file string) string { return runInRoot(t, "git", "show", harness.LatestRelease+":"+file) }
	block := func(page, start string) string {
		found := regexp.MustCompile("(?ms)^```go\n(" + start + ".*?)^```").FindStringSubmatch(released(page))
		if found == nil {
			t.Fatalf("%s has no Go code that starts with %q", page, start)
		}
		return found[1]
	}
	const page = "docs/start/integration-testing.md"
	archiving := strings.NewReplacer("MODULE", module, "STATEMENTS", block("docs/guides/archive.md", "store"))
	for _, p := range []struct{ file, text, command, want string }{
		{"main.go", block(page, "package main"), "run", "hello <nil>"},
		{"shop_test.go", block(page, "package shop_test"), "test -v", "--- PASS: "},
		{"orders_test.go", released("examples/gotest/orders_test.go"), "test -v", "--- PASS: "},
		{"archive.go", archiving.Replace(archiveProgram), "build", ""}, // it needs an object store to run
	} {
		t.Run(p.file, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), p.file)
			if err := os.WriteFile(file, []byte(p.text), 0o600); err != nil {
				t.Fatal(err)
			}
			if out := runInRoot(t, "go", append(strings.Fields(p.command), file)...); !strings.Contains(out, p.want) {
				t.Errorf("the output lacks %q: %s", p.want, out)
			}
		})
	}
}

func runInRoot(t *testing.T, name string, arguments ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, arguments...)
	cmd.Dir, cmd.Stderr = "../..", t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}
