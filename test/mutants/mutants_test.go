package mutants

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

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
	arguments []string // for a simulation, the number of seeds
}

// TestMutantsApply compiles nothing, so CI can notice immediately that a change has made a mutant stale.
func TestMutantsApply(t *testing.T) {
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) { m.writeOverlay(t) })
	}
}

func TestMutants(t *testing.T) {
	passes := map[string]bool{} // the tests that are known to pass without a mutant
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			if key := m.test.pkg + " " + m.test.run; !passes[key] {
				if out, err := m.test.execute(); err != nil || !strings.Contains(out, "\n--- PASS") {
					t.Fatalf("%s does not pass without the mutant (error: %v):\n%s", key, err, out)
				}
				passes[key] = true
			}
			out, err := m.test.execute(append([]string{"-overlay=" + m.writeOverlay(t)}, m.test.arguments...)...)
			if err == nil || !m.test.detected(out) {
				t.Errorf("%s did not detect the mutant (error: %v):\n%s", m.test.run, err, out[max(0, len(out)-20_000):])
			}
		})
	}
}

func (c test) execute(flags ...string) (string, error) {
	timeout := "-timeout=2m"
	if c.arguments != nil {
		timeout = "-timeout=15m"
	}
	cmd := exec.Command("test/go.sh",
		append([]string{"test", "-C", c.pkg, ".", "-v", "-failfast", "-count=1", timeout, "-run=" + c.run},
			flags...)...)
	cmd.Dir = filepath.Join("..", "..")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// detected reports whether the output of a failed run shows that a test failed, crashed or hung. The timeout of a
// simulation proves nothing, because a slow machine may simply not have finished the seeds.
func (c test) detected(out string) bool {
	switch {
	case !strings.Contains(out, "=== RUN"):
		return false
	case strings.Contains(out, "--- FAIL"):
		return true
	case strings.Contains(out, "panic: test timed out"):
		return c.arguments == nil
	}
	return strings.Contains(out, "\npanic: ") || strings.Contains(out, "\nfatal error: ")
}

func TestOnlyFailedTestsDetectMutants(t *testing.T) {
	for out, want := range map[string]bool{
		"=== RUN TestX\n--- FAIL: TestX":                 true,
		"=== RUN TestX\npanic: index out of range":       true,
		"=== RUN TestX\npanic: test timed out after 15m": false,
		"=== RUN TestX\nsignal: killed":                  false,
		"flag provided but not defined: -seeds":          false,
		"FAIL [build failed]":                            false,
	} {
		if got := operations.detected(out); got != want {
			t.Errorf("detected(%q) = %v, want %v", out, got, want)
		}
	}
}

// writeOverlay writes the mutated file and a build overlay that substitutes it for the original. It
// returns the path of the overlay.
func (m *mutant) writeOverlay(t *testing.T) (overlay string) {
	file, err := filepath.Abs(filepath.Join("..", "..", m.file))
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
