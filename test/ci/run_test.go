package main

import (
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// The flag's name is split, or make stress would pass that flag to this package too.
const sample = `package p
import ("flag"; "os"; "testing"; "testing/synctest")
var _ = flag.Int("se` + `ed", 0, "")
func bubble(t *testing.T) { synctest.Test(t, func(*testing.T) {}) }
func TestVirtual(t *testing.T) { bubble(t) }
func TestPass(t *testing.T) { t.Log("hidden") }
//tier:slow
func TestLong(t *testing.T) { if testing.Short() { t.SkipNow() } }
//tier:full other
func TestFail(t *testing.T) { t.Run("sub", func(t *testing.T) { t.Error("the cause") }) }
func TestCrash(t *testing.T) { println("last words\nSIGSEGV: crash"); os.Exit(3) }
`

func write(t *testing.T, name, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(path.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o755)); err != nil {
		t.Fatal(err)
	}
}

// enterSample changes to a new repository with the package p.
func enterSample(t *testing.T) {
	t.Helper()
	script, err := os.ReadFile("../go.sh")
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	write(t, "test/go.sh", string(script))
	write(t, "go.mod", "module "+module+"\ngo 1.26\n")
	write(t, "p/p_test.go", sample)
}

func TestFailuresAreReported(t *testing.T) {
	enterSample(t)
	write(t, "broken/b_test.go", "package b\nvar _ = missing\n")
	var out strings.Builder
	r := &runner{out: &out}
	if err := r.run(unit, []row{
		{unit, "", "false"},
		{unit, "", "go test ./p ./broken -short -skip=@full &"},
		{unit, "", "go test ./p -run=TestPass|TestVirtual/renamed"},
		{unit, "", "go test ./p -no-such-flag"},
	}); err != nil {
		t.Fatal(err)
	}
	logged := out.Len()
	if summarize(&out, append(load(unit), load(lint)...)) || strings.Contains(out.String(), "hidden") {
		t.Errorf("the run passed, or shows the output of a test that passed:\n%s", &out)
	}
	if summary := out.String()[logged:]; !strings.Contains(summary, "the cause") || !strings.Contains(summary, "SIGSEGV") {
		t.Errorf("the summary omits a cause:\n%s", summary)
	}
	for _, want := range []string{"the cause", "last words", "undefined: missing", "not defined: -no-such-flag",
		`no test matches "TestVirtual/renamed"`, `
  false
  test/go.sh test ./p -short -count=1 -run='^TestFail$' -skip='^TestFail$/other'
  test/go.sh test ./p -short -count=1 -run='^TestCrash$'
  test/go.sh test ./broken -short -skip='^TestFail$/other' -count=1
  test/ci.sh lint
2 passed, 7 failed, 1 skipped
`} {
		for line := range strings.Lines(want) {
			if !strings.Contains(out.String(), line) {
				t.Errorf("%q is missing from:\n%s", line, &out)
			}
		}
	}
}

func TestRowSelectsTests(t *testing.T) {
	enterSample(t)
	write(t, "p/tag_test.go", "//go:build integration && !race\n\npackage p\nfunc TestTagged()")
	write(t, "other/go.mod", "module other")
	write(t, "other/q/q_test.go", "package q\nfunc FuzzOther()")
	tests, err := findTests()
	if err != nil {
		t.Fatal(err)
	}
	for command, want := range map[string]string{
		"./... -run=Pass|Tagged|Other|Fail/sub":     "TestPassTestFail",
		"./p -skip=Test(Virtual|Long|Crash)|Fail/x": "TestPassTestFail",
		"./p -run=@slow|@full":                      "TestLongTestFail",
		"./p -skip=@slow|@full|^TestCras$|Virtual$": "TestPassTestFailTestCrash",
		"./p -run=@race":                            "",
		"./p/... -run=Tagged -tags=integration":     "TestTagged",
		"./p -run=Tagged -tags=integration -race":   "",
		"-C=other ./...":                            "FuzzOther",
	} {
		g, _ := row{command: "go test " + command}.goTest(tests)
		got := ""
		for _, test := range tests {
			if g.runsPartOf(test) {
				got += test.name
			}
		}
		if got != want {
			t.Errorf("%s runs %q, want %q", command, got, want)
		}
	}
}

// TestVirtual changes through its helper, and TestLong must move on to a row without -short.
func TestStressRepeatsChangedTests(t *testing.T) {
	enterSample(t)
	r := &runner{out: t.Output()}
	if err := r.execute("git init -q && git add . && git -c user.name=t -c user.email=t@localhost commit -qm t"); err != nil {
		t.Fatal(err)
	}
	write(t, "p/p_test.go", strings.NewReplacer("{ synctest", "{ t.Log(); synctest", "{ if", "{ t.Log(); if").Replace(sample))
	write(t, "p/new_test.go", "package p\nimport \"testing\"\nfunc TestNew(*testing.T) {}")
	if err := r.stress([]string{"-base=HEAD", "-count=1"}); err != nil {
		t.Fatal(err)
	}
	var passed []string
	for _, result := range r.results {
		if result.test != "" && result.outcome == pass {
			passed = append(passed, result.test)
		} else if result.failed() || result.dir == "" && !strings.Contains(result.command, "-seed=") {
			t.Errorf("a failure, or a run without a seed: %+v", result)
		}
	}
	if want := []string{"TestNew", "TestVirtual", "TestLong"}; !slices.Equal(passed, want) {
		t.Errorf("%q passed, want %q", passed, want)
	}
	for _, flag := range []string{"-run=TestRenamed", "-pkg=q", "-base=missing"} {
		if r.stress([]string{flag}) == nil {
			t.Errorf("stress %s passed", flag)
		}
	}
}

func TestCoverageAddsUpTestsAndProcesses(t *testing.T) {
	enterSample(t)
	t.Setenv("LEVERET_BIN", "stale")
	write(t, "cmd/leveret/main.go", "package main\nfunc main() { print() }\nfunc f() { print() }\nfunc g() { print() }")
	write(t, "cmd/leveret/main_test.go", `package main; import "testing"; func TestF(*testing.T) { f() }`)
	write(t, "test/go.mod", "module "+module+"/test\ngo 1.26\n")
	write(t, "test/s/s_test.go", `package s; import ("os"; "os/exec"; "testing")
func TestProcess(*testing.T) { exec.Command(os.Getenv("LEVERET_BIN")).Run() }`)
	var out strings.Builder
	r := &runner{out: &out}
	err := r.coverage([]row{{unit, "", "go test ./cmd/..."}, {e2e, "", suite + "./s"}})
	if err != nil || !summarize(&out, r.results) || !strings.Contains(out.String(), "66.7%") {
		t.Errorf("want two of three statements covered (error: %v):\n%s", err, &out)
	}
}
