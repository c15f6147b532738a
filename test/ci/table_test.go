package main

import (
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

// A test may skip under -short, and a cluster test without -processes, so such rows do not count. Package lint
// restricts all other skips.
func TestEveryTestBelongsToATier(t *testing.T) {
	for _, test := range repositoryTests(t) {
		if test.noOutput {
			t.Errorf("%s/%s: %s never runs, because it has no output comment", test.dir, test.file, test.name)
		}
		if !slices.ContainsFunc(rowsOf("ci-full"), func(r row) bool {
			g, ok := r.goTest()
			return ok && !g.has("-short") && (test.dir != "test/cluster" || g.has("-processes")) && g.runs(test)
		}) {
			t.Errorf("%s/%s: no row of test/ci/table.go runs %s in full", test.dir, test.file, test.name)
		}
	}
}

func TestTableNamesExistingTests(t *testing.T) {
	tests := repositoryTests(t)
	for _, r := range table {
		g, ok := r.goTest()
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
			if name != "" && name != full && !strings.Contains(string(text), "\n"+name+":") {
				t.Errorf("the Makefile has no target %s", name)
			}
		}
	}
}

// A background row would compile beside the real deadlines of these stages.
func TestRealProcessesRunAlone(t *testing.T) {
	for _, r := range slices.Concat(rowsOf(e2e), rowsOf(full)) {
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
		g, ok := r.goTest()
		if !ok || !g.has("-race") || g.value("-cpu") == "" {
			continue
		}
		for _, test := range tests {
			if !g.runs(test) {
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
