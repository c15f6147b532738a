package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The outcomes, as "go test -json" names them.
const pass, fail, skip = "pass", "fail", "skip"

// resultsDir has a file for each stage or target, with one result per line and tabs between the fields.
const resultsDir = "bin/results/"

// result is the outcome of a test or subtest, of a package (test is ""), of a command (dir is "" too), or the time of a
// stage (command is "" too).
type result struct {
	seconds                   float64
	stage, outcome, dir, test string
	command                   string  // repeats a failure
	cpuSeconds                float64 // of a command
	title                     string  // of a command: as the table spells it
	messages                  string  // of a failed test, with tabs between them
}

func (r result) failed() bool { return r.outcome == fail }

func save(name string, results []result) error {
	var text []byte
	for _, r := range results {
		text = fmt.Appendf(text, "%.2f\t%s\t%s\t%s\t%s\t%s\t%.2f\t%s\t%s\n",
			r.seconds, r.stage, r.outcome, r.dir, r.test, r.command, r.cpuSeconds, r.title, r.messages)
	}
	return errors.Join(os.MkdirAll(resultsDir, 0o755), os.WriteFile(resultsDir+name+".tsv", text, 0o644))
}

// load returns the saved results of a stage. A stage without readable results has failed.
func load(stage string) (results []result) {
	missing := []result{{stage: stage, outcome: fail, command: "test/ci.sh " + stage}}
	text, err := os.ReadFile(resultsDir + stage + ".tsv")
	if err != nil || len(text) == 0 {
		return missing
	}
	for line := range strings.Lines(string(text)) {
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), "\t", 9)
		if len(f) != 9 {
			return missing
		}
		seconds, err := strconv.ParseFloat(f[0], 64)
		cpuSeconds, cpuErr := strconv.ParseFloat(f[6], 64)
		if err != nil || cpuErr != nil {
			return missing
		}
		results = append(results, result{seconds, f[1], f[2], f[3], f[4], f[5], cpuSeconds, f[7], f[8]})
	}
	return results
}

// printTimes prints the slowest tests and the times of each row and stage. Subtests are listed too, because the time of
// a test excludes its parallel subtests.
func printTimes(out io.Writer, results []result) {
	tests := slices.DeleteFunc(slices.Clone(results), func(r result) bool { return r.test == "" })
	slices.SortStableFunc(tests, func(a, b result) int { return cmp.Compare(b.seconds, a.seconds) })
	fmt.Fprintf(out, "\nSlowest tests (all times are in %s):\n", resultsDir)
	for _, r := range tests[:min(20, len(tests))] {
		fmt.Fprintf(out, "  %6.1fs  %-10s %s %s\n", r.seconds, r.stage, r.dir, r.test)
	}
	fmt.Fprintln(out, "\nRows (wall time, CPU time):")
	times := map[string]float64{}
	for _, r := range results {
		if r.title != "" {
			fmt.Fprintf(out, "  %6.0fs %6.0fs  %-10s %s\n", r.seconds, r.cpuSeconds, r.stage, r.title)
		} else if r.dir == "" {
			times[r.stage] += r.seconds
		}
	}
	fmt.Fprintln(out, "\nStages:")
	for _, stage := range stages {
		if seconds, ok := times[stage]; ok {
			fmt.Fprintf(out, "  %-10s %v\n", stage, time.Duration(seconds+0.5)*time.Second)
		}
	}
}

// summarize prints the failures and the totals, and reports whether nothing failed. A top-level test counts once: as
// failed if any run failed, and as skipped if every run was skipped. A failure outside tests counts as one test.
func summarize(out io.Writer, results []result) bool {
	outcomes, explained := map[string]string{}, map[string]bool{}
	var repeat []string
	for _, r := range results {
		top, _, subtest := strings.Cut(r.test, "/")
		name := r.dir + " " + cmp.Or(top, r.command)
		switch {
		case r.failed() && r.test == "" && explained[r.dir]:
			explained[r.dir] = false
		case r.failed():
			outcomes[name], explained[r.dir] = fail, r.test != ""
			if !slices.Contains(repeat, r.command) {
				repeat = append(repeat, r.command)
			}
		case r.test != "" && !subtest && (outcomes[name] == "" || outcomes[name] == skip):
			outcomes[name] = r.outcome
		}
	}
	names := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(outcomes)) {
		names[outcomes[name]] = append(names[outcomes[name]], name)
	}
	if names[skip] != nil {
		fmt.Fprintf(out, "\nSkipped in every run:\n  %s\n", strings.Join(names[skip], "\n  "))
	}
	// The nodes' logs bury these messages, and a CI service may keep only the end of the output.
	shown := map[string]bool{}
	for _, r := range results {
		if top, _, _ := strings.Cut(r.test, "/"); r.messages != "" && !shown[r.dir+" "+top] {
			shown[r.dir+" "+top] = true
			fmt.Fprintf(out, "\nLast messages of %s:\n  %s\n",
				strings.TrimSpace(r.dir+" "+r.test), strings.ReplaceAll(r.messages, "\t", "\n  "))
		}
	}
	if repeat != nil {
		fmt.Fprintf(out, "\nTo repeat the failures:\n  %s\n", strings.Join(repeat, "\n  "))
	}
	if len(outcomes) > 0 {
		fmt.Fprintf(out, "\n%d passed, %d failed, %d skipped\n", len(names[pass]), len(names[fail]), len(names[skip]))
	}
	return repeat == nil
}
