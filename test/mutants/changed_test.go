package mutants

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func git(t *testing.T, arguments ...string) string {
	t.Helper()
	cmd := exec.Command("git", arguments...)
	cmd.Dir, cmd.Stderr = root, t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("git %s: %v; BASE must name a commit, as in make ci-full BASE=main", strings.Join(arguments, " "), err)
	}
	return string(out)
}

// changedSince returns the mutants that are affected by the differences between the work tree and its common ancestor
// with base.
func changedSince(t *testing.T, base string) []mutant {
	base = strings.TrimSpace(git(t, "merge-base", "HEAD", base))
	files := strings.Fields(git(t, "diff", "--name-only", "--diff-filter=d", base) +
		git(t, "ls-files", "--others", "--exclude-standard"))
	table := git(t, "show", base+":test/mutants/table_test.go")
	return slices.DeleteFunc(slices.Clone(mutants), func(m mutant) bool { return !m.affected(t, files, table) })
}

// affected reports whether files include the mutant's file or the file of its test, or its row is not in the source
// text of an earlier table.
func (m mutant) affected(t *testing.T, files []string, table string) bool {
	name, _, _ := strings.Cut(m.test.run, "/")
	declaration := regexp.MustCompile(`(?m)^func (` + name + `)`)
	for _, file := range files {
		if path.Dir(file) == m.test.pkg && strings.HasSuffix(file, "_test.go") {
			text, err := os.ReadFile(filepath.Join(root, file))
			if err != nil {
				t.Fatal(err)
			}
			if declaration.Match(text) {
				return true
			}
		}
	}
	return slices.Contains(files, m.file) || !strings.Contains(table, m.name) || !strings.Contains(table, m.test.run)
}

func TestChangesSelectMutants(t *testing.T) {
	m := mutant{name: "a bug", file: "queue/a.go", test: test{pkg: "test/mutants", run: "TestChangesSelect/case"}}
	const table = "a bug, TestChangesSelect/case"
	for _, c := range []struct {
		file, table string
		want        bool
	}{
		{"queue/a.go", table, true},
		{"test/mutants/changed_test.go", table, true},
		{"queue/b.go", "another bug, TestChangesSelect/case", true},
		{"queue/b.go", "a bug, TestOther", true},
		{"queue/b.go", table, false},
		{"test/mutants/mutants_test.go", table, false},
	} {
		if got := m.affected(t, []string{c.file}, c.table); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
