package mutants

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

const root = "../.."

// mutant is a small change to one file that breaks a safety rule. It replaces the only occurrence
// of old with replacement.
type mutant struct {
	name             string
	file             string // relative to the repository root
	old, replacement string
	test             test
}

// test selects the test that a mutant must make fail.
type test struct {
	pkg, run  string
	arguments []string // for a simulation, the seeds; it stops at the first one that fails
}

// TestMutantsApply compiles nothing, so CI can notice immediately that a change has made a mutant stale.
func TestMutantsApply(t *testing.T) {
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) { m.writeOverlay(t) })
	}
}

// TestMutants runs all mutants, or only the changed ones if LEVERET_BASE names a commit.
func TestMutants(t *testing.T) {
	selected := mutants
	if base := os.Getenv("LEVERET_BASE"); base != "" {
		selected = changedSince(t, base)
		t.Logf("%d of %d mutants have changed since %s", len(selected), len(mutants), base)
	}
	originals := map[string]func() (string, error){} // the test binaries without a mutant, by package
	for _, m := range selected {
		if originals[m.test.pkg] == nil {
			dir := t.TempDir()
			originals[m.test.pkg] = sync.OnceValues(func() (string, error) { return m.test.build(dir) })
		}
		buildOriginal := originals[m.test.pkg]
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			original, err := buildOriginal()
			mutated, mutantErr := m.test.build(t.TempDir(), "-overlay="+m.writeOverlay(t))
			if err := errors.Join(err, mutantErr); err != nil {
				t.Fatal(err)
			}
			// Most tests detect their mutant at the short size, which costs a fraction of the full one.
			if m.test.arguments == nil && m.test.detects(t, original, mutated, "-test.short") {
				return
			}
			if !m.test.detects(t, original, mutated) {
				t.Errorf("%s did not detect the mutant", m.test.run)
			}
		})
	}
}

// build compiles the test's package into dir, and returns the path of the binary.
func (c test) build(dir string, flags ...string) (string, error) {
	binary := filepath.Join(dir, "test")
	cmd := exec.Command("test/go.sh", append([]string{"test", "-C", c.pkg, "-c", "-o", binary}, flags...)...)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", c.pkg, err, out)
	}
	return binary, nil
}

// The time limits of a test without a mutant, and of a simulation's seeds.
const testLimit, seedsLimit = 10 * time.Minute, 20 * time.Minute

// detects reports whether the test fails in the mutated binary. It ends t unless the test passes in the original one.
func (c test) detects(t *testing.T, original, mutated string, flags ...string) bool {
	mustPass := func(limit time.Duration) {
		if got, out := c.execute(original, limit, flags); got != passed {
			t.Fatalf("%s %s does not pass within %v without the mutant:\n%s", c.pkg, c.run, limit, out)
		}
	}
	began := time.Now()
	mustPass(testLimit)
	limit := 20*time.Second + 5*time.Since(began)
	if c.arguments != nil {
		limit, flags = seedsLimit, c.arguments
	}
	got, out := c.execute(mutated, limit, flags)
	t.Logf("%s %q: %s %s", c.run, flags, got, failedSeed.FindString(out))
	switch got {
	case timedOut:
		// The machine may just be slow, so the original must now finish the same work well within the limit.
		mustPass(limit / 2)
	case broken:
		t.Fatalf("the test did not run to its end:\n%s", out)
	}
	return got != passed
}

var failedSeed = regexp.MustCompile(`(?m)seed \d+:?$`)

// execute runs the test in a binary, and returns its outcome and the end of its output.
func (c test) execute(binary string, limit time.Duration, flags []string) (outcome, string) {
	cmd := exec.Command(binary,
		append([]string{"-test.v", "-test.failfast", "-test.timeout=" + limit.String(), "-test.run=" + c.run}, flags...)...)
	cmd.Dir = filepath.Join(root, c.pkg)
	out, err := cmd.CombinedOutput()
	return outcomeOf(string(out), err == nil), string(out[max(0, len(out)-100_000):])
}

type outcome string

const (
	passed   outcome = "passed"
	failed   outcome = "failed" // or crashed
	timedOut outcome = "timed out"
	broken   outcome = "did not run" // or was killed
)

func outcomeOf(out string, succeeded bool) outcome {
	switch {
	case !strings.Contains(out, "=== RUN"):
		return broken
	case succeeded && strings.Contains(out, "\n--- PASS"):
		return passed
	case succeeded:
		return broken
	case strings.Contains(out, "--- FAIL"):
		return failed
	case strings.Contains(out, "panic: test timed out"):
		return timedOut
	case strings.Contains(out, "\npanic: ") || strings.Contains(out, "\nfatal error: "):
		return failed
	}
	return broken
}

func TestOnlyFailedTestsDetectMutants(t *testing.T) {
	for out, want := range map[string]outcome{
		"=== RUN TestX\n--- FAIL: TestX":                 failed,
		"=== RUN TestX\npanic: index out of range":       failed,
		"=== RUN TestX\npanic: test timed out after 15m": timedOut,
		"=== RUN TestX\nsignal: killed":                  broken,
		"flag provided but not defined: -seeds":          broken,
		"=== RUN TestX\n--- PASS: TestX\nPASS":           passed,
		"=== RUN TestX\n--- SKIP: TestX\nPASS":           broken,
		"testing: warning: no tests to run\nPASS":        broken,
	} {
		if got := outcomeOf(out, strings.HasSuffix(out, "PASS")); got != want {
			t.Errorf("%q counts as %q, want %q", out, got, want)
		}
	}
}

// writeOverlay writes the mutated file and a build overlay that substitutes it for the original. It
// returns the path of the overlay.
func (m *mutant) writeOverlay(t *testing.T) (overlay string) {
	file, err := filepath.Abs(filepath.Join(root, m.file))
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), m.old); n != 1 {
		t.Fatalf("%s contains the mutant's text %d times, want 1; update the mutant to break the same rule:\n%s",
			m.file, n, m.old)
	}
	dir := t.TempDir()
	changed := filepath.Join(dir, "changed.go")
	list, err := json.Marshal(map[string]map[string]string{"Replace": {file: changed}})
	if err != nil {
		t.Fatal(err)
	}
	overlay = filepath.Join(dir, "overlay.json")
	for name, data := range map[string]string{
		changed: strings.Replace(string(text), m.old, m.replacement, 1), overlay: string(list),
	} {
		if err := os.WriteFile(name, []byte(data), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return overlay
}
