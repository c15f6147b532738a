package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
)

var findTestsOnce = sync.OnceValues(findTests)

func repositoryTests(t *testing.T) []testFunc {
	t.Helper()
	t.Chdir("../..")
	tests, err := findTestsOnce()
	if err != nil || len(tests) < 1000 {
		t.Fatalf("found %d tests (error: %v)", len(tests), err)
	}
	return tests
}

// selections returns, for each row that runs a part of a test, the row and the subtests that it selects and skips.
func selections(t testFunc, rows []goTest) (found []selection) {
	subtests := func(g goTest, flag string) []string {
		return slices.DeleteFunc(split(g.value(flag), '|'), func(p string) bool { return !t.matchedBy(p) })
	}
	for _, g := range rows {
		if g.runsPartOf(t) {
			s := selection{goTest: g, skipped: subtests(g, "-skip")}
			if !g.names("-run", t) {
				s.selected = subtests(g, "-run")
			}
			found = append(found, s)
		}
	}
	return found
}

type selection struct {
	goTest
	selected, skipped []string // selected is empty if the row selects the whole test
}

// complements reports whether s runs exactly the subtests that other skips.
func (s selection) complements(other selection) bool {
	return len(s.selected) > 0 && slices.Equal(s.selected, other.skipped)
}

func goTests(tests []testFunc) (rows []goTest) {
	for _, r := range table {
		if g, ok := r.goTest(tests); ok {
			rows = append(rows, g)
		}
	}
	return rows
}

// Rows with -short do not count, because a test may then omit cases. Package lint restricts skips.
func TestEveryTestRunsInSomeRow(t *testing.T) {
	tests := repositoryTests(t)
	rows := slices.DeleteFunc(goTests(tests), func(g goTest) bool { return g.has("-short") })
	for _, test := range tests {
		if test.noOutput {
			t.Errorf("%s/%s: %s never runs, because it has no output comment", test.dir, test.file, test.name)
		}
		_, needed := test.tiers[needsProcesses]
		found := slices.DeleteFunc(selections(test, rows), func(s selection) bool { return s.has("-processes") != needed })
		inFull := func(s selection) bool {
			return len(s.selected) == 0 && (len(s.skipped) == 0 ||
				slices.ContainsFunc(found, func(rest selection) bool { return rest.complements(s) }))
		}
		byScript := func(r row) bool { return strings.HasSuffix(r.command, ".sh -run="+test.name) }
		if !slices.ContainsFunc(found, inFull) && !slices.ContainsFunc(table, byScript) {
			t.Errorf("%s/%s: no row of test/ci/table.go runs %s in full", test.dir, test.file, test.name)
		}
	}
}

func TestNoRowRepeatsAnother(t *testing.T) {
	tests := repositoryTests(t)
	settings := func(s selection) string {
		flags := s.with("-run", "-skip", "-timeout", "-parallel", "-p", "-count").flags
		return fmt.Sprint(s.env, slices.Sorted(slices.Values(flags)))
	}
	rows := goTests(tests)
	for _, test := range tests {
		found := selections(test, rows)
		for i, a := range found {
			for _, b := range found[:i] {
				if settings(a) == settings(b) && !a.complements(b) && !b.complements(a) {
					t.Errorf("two rows run %s %s with %s", test.dir, test.name, settings(a))
				}
			}
		}
	}
}

// A declaration that no row asks for would have no effect.
func TestDeclaredTiersTakeEffect(t *testing.T) {
	tests := repositoryTests(t)
	for _, test := range tests {
		for tier := range test.tiers {
			if !slices.Contains(declarableTiers, tier) && tier != needsProcesses {
				t.Errorf("%s/%s: %s has the unknown tier %q; valid tiers: %q",
					test.dir, test.file, test.name, tier, declarableTiers)
			} else if !slices.ContainsFunc(table, func(r row) bool {
				g, ok := r.goTest(nil)
				return ok && strings.Contains(r.command, "@"+tier) && g.builds(test)
			}) {
				t.Errorf("%s/%s: %s has the tier %s, which no row of its package uses", test.dir, test.file, test.name, tier)
			}
		}
	}
}

func TestTableNamesExistingTests(t *testing.T) {
	tests := repositoryTests(t)
	for _, r := range table {
		g, ok := r.goTest(tests)
		if !ok {
			continue
		}
		for _, pattern := range append(split(g.value("-run"), '|'), split(g.value("-skip"), '|')...) {
			if !slices.ContainsFunc(tests, func(f testFunc) bool { return f.matchedBy(pattern) && g.builds(f) }) {
				t.Errorf("%s matches no test in: %s", pattern, r.command)
			}
		}
		for _, pkg := range g.packages {
			if g.packages = []string{pkg}; !slices.ContainsFunc(tests, g.builds) {
				t.Errorf("%s has no test in: %s", pkg, r.command)
			}
		}
	}
}

func TestMakefileHasEveryTarget(t *testing.T) {
	text, err := os.ReadFile("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range table {
		for _, name := range []string{r.stage, r.target} {
			if name != "" && !strings.Contains(string(text), "\n"+name+":") {
				t.Errorf("the Makefile has no target %s", name)
			}
		}
	}
}

// A background row would compile beside the real deadlines of these stages.
func TestRealProcessesRunAlone(t *testing.T) {
	for _, r := range slices.Concat(rowsOf(e2e), rowsOf(fullE2E)) {
		if r.inBackground() {
			t.Errorf("stage %s has a background row: %s", r.stage, r.command)
		}
	}
}

// See test/go.sh.
func TestRaceDetectorHasOneThreadInVirtualTime(t *testing.T) {
	tests := repositoryTests(t)
	flags, err := exec.Command("env", "GO=sh", "test/go.sh", "-c", `echo "$GOFLAGS"`, "-race").Output()
	if !slices.Contains(strings.Fields(string(flags)), "-cpu=1") {
		t.Errorf("with -race, GOFLAGS is %s (error: %v)", flags, err)
	}
	packages := map[string]map[string]string{}
	for _, r := range table {
		g, ok := r.goTest(tests)
		if !ok || !g.has("-race") || g.value("-cpu") == "" {
			continue
		}
		for _, test := range tests {
			if !g.runsPartOf(test) {
				continue
			}
			if packages[test.dir] == nil {
				if packages[test.dir], err = readPackage(test.dir); err != nil {
					t.Fatal(err)
				}
			}
			if test.isVirtual(packages[test.dir]) {
				t.Errorf("%s uses virtual time in: %s", test.name, r.command)
			}
		}
	}
}
