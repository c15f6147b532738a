package clients

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// TestGoPages runs the complete programs in the manual's pages on Go, which are the code blocks that start with a
// package clause. They are outside the module, so they cannot import its internal packages.
//
//tier:full failover_test|shop_test
func TestGoPages(t *testing.T) {
	if harness.External() {
		t.Skip("not run against an external broker: the programs start Leveret themselves")
	}
	for page, want := range map[string]int{"start/testing-in-go.md": 3, "reference/go-api.md": 1} {
		programs := 0
		for _, b := range codeBlocks(t, "../../docs/"+page) {
			clause := regexp.MustCompile(`^package (\w+)`).FindStringSubmatch(b.text)
			if clause == nil {
				continue
			}
			programs++
			t.Run(clause[1], func(t *testing.T) {
				t.Parallel()
				file := filepath.Join(t.TempDir(), clause[1]+".go")
				testkit.Check(t, os.WriteFile(file, []byte(b.text), 0o600))
				arguments, output := []string{"test", "-v", file}, "--- PASS: "
				if clause[1] == "main" {
					arguments, output = []string{"run", file}, "hello <nil>"
				}
				out, err := exec.CommandContext(t.Context(), "go", arguments...).CombinedOutput()
				if err != nil || !strings.Contains(string(out), output) {
					t.Errorf("%v: %s", err, out)
				}
			})
		}
		testkit.Equal(t, "programs in "+page, programs, want)
	}
}
