// Command ci runs the rows of table.go for the Makefile and .ci/run. It continues after a failure, and never retries.
// test/ci.sh builds it and starts it in the repository's root.
package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/leveretmq/leveret/test/harness"
)

const module = "github.com/leveretmq/leveret"

const usage = `usage: test/ci.sh NAME           run a stage or a target of test/ci/table.go, such as test-e2e or kafka
       test/ci.sh report RUN     summarize the last results of each stage of ci or ci-full
       test/ci.sh coverage NAME  print the statement coverage of ci, ci-full, a stage or a target
       test/ci.sh releases       build the released commits for the upgrade tests
       test/ci.sh stress [-h]    repeat tests under CPU load`

func main() {
	r := &runner{out: os.Stdout}
	err := r.main(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	if !summarize(r.out, r.results) || err != nil {
		os.Exit(1)
	}
}

func (r *runner) main(args []string) error {
	switch {
	case len(args) > 0 && args[0] == "stress":
		return errors.Join(r.stress(args[1:]), save("stress", r.results))
	case len(args) == 2 && args[0] == "report" && runs[args[1]] != nil:
		for _, stage := range runs[args[1]] {
			r.results = append(r.results, load(stage)...)
		}
		printTimes(r.out, r.results)
		return nil
	case len(args) == 2 && args[0] == "coverage" && rowsOf(args[1]) != nil:
		return r.coverage(rowsOf(args[1]))
	case len(args) == 1 && args[0] == "releases":
		return buildReleases()
	case len(args) == 1 && rowsOf(args[0]) != nil:
		return r.run(args[0], rowsOf(args[0]))
	}
	return errors.New(usage)
}

// runs has the stages of "make ci" and "make ci-full". The latter runs the first stage in test/unprivileged.sh.
var runs = map[string][]string{"ci": stages[:slices.Index(stages, fullSim)], "ci-full": stages[1:]} // read-only

// rowsOf returns the rows of a run, a stage or a target.
func rowsOf(name string) (rows []row) {
	for _, r := range table {
		if name != "" && (r.stage == name || r.target == name || slices.Contains(runs[name], r.stage)) {
			rows = append(rows, r)
		}
	}
	return rows
}

// run runs the rows and saves their results under name.
func (r *runner) run(name string, rows []row) error {
	tests, err := findTests()
	if err != nil {
		return err
	}
	defer r.wait(0)
	began := time.Now()
	for i, row := range rows {
		g, ok := row.goTest(tests)
		r.stage = row.stage
		r.buildBinaries(g, "bin/quick/leveret", "")
		r.title = row.command
		switch {
		case !ok:
			r.shell(row.command)
		case row.inBackground():
			r.start(g)
		default:
			r.test(g)
		}
		r.title = ""
		if i == len(rows)-1 || rows[i+1].stage != row.stage {
			r.wait(0)
			r.results = append(r.results, result{seconds: time.Since(began).Seconds(), stage: row.stage, outcome: pass})
			began = time.Now()
		}
		// An interrupted run keeps its times, but must not count as a pass.
		results := slices.Clip(r.results)
		if i < len(rows)-1 {
			results = append(results, result{stage: row.stage, outcome: fail, command: "test/ci.sh " + name})
		}
		if err := save(name, results); err != nil {
			return err
		}
	}
	return nil
}

// buildBinaries builds the brokers that g may start, so that no compiler runs beside tests with real deadlines. The
// current version goes to path, unless LEVERET_BIN already names one.
func (r *runner) buildBinaries(g goTest, path, flags string) {
	if g.module != "test" || r.stage != e2e && r.stage != fullE2E {
		return
	}
	if os.Getenv("LEVERET_BIN") == "" {
		command := "test/go.sh build " + flags + "-o " + path + " ./cmd/leveret"
		r.step(command, func() error {
			path, err := filepath.Abs(path)
			if err := errors.Join(err, r.execute(command)); err != nil {
				return err // LEVERET_BIN stays unset, so that no test runs a stale binary
			}
			return os.Setenv("LEVERET_BIN", path)
		})
	}
	if g.has("-processes") || slices.Contains(g.packages, "./crash") {
		r.step("test/ci.sh releases", buildReleases)
	}
}

func buildReleases() error {
	for _, commit := range harness.Releases {
		if _, err := harness.BuildReleased(commit); err != nil {
			return err
		}
	}
	return nil
}
