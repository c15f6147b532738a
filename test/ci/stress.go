package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// How often stress repeats a test by default, and in how many processes, each of which gets a new seed.
const virtualRuns, realRuns, batches = 200, 10, 10

// stress repeats tests while every core is busy.
func (r *runner) stress(args []string) error {
	flags := flag.NewFlagSet("stress", flag.ContinueOnError)
	base := flags.String("base", "@{upstream}", "repeat the tests that were added or changed since this commit")
	dir := flags.String("pkg", "", "repeat the tests of this directory instead, such as test/cluster")
	run := flags.String("run", "", "repeat the tests that match this pattern instead")
	count := flags.Int("count", 0, "runs of each test; 0 means 200 in virtual time and 10 in real time")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *count < 0 {
		return errors.New("COUNT must not be negative")
	}
	all, err := findTests()
	if err != nil {
		return err
	}
	tests := slices.DeleteFunc(slices.Clone(all), func(t testFunc) bool {
		return t.noOutput || *dir != "" && t.dir != path.Clean(*dir) ||
			*run != "" && !slices.ContainsFunc(split(*run, '|'), t.matchedBy)
	})
	if len(tests) == 0 {
		return fmt.Errorf("no test matches PKG=%q RUN=%q", *dir, *run)
	}
	if *dir == "" && *run == "" {
		if tests, err = changedTests(tests, *base); err != nil {
			return err
		}
		fmt.Fprintf(r.out, "%d tests were added or changed since %s\n", len(tests), *base)
	}
	byDir := map[string][]testFunc{}
	for _, t := range tests {
		byDir[t.dir] = append(byDir[t.dir], t)
	}
	for _, dir := range slices.Sorted(maps.Keys(byDir)) {
		err = errors.Join(err, r.stressPackage(all, byDir[dir], *run, *count))
	}
	return err
}

// changedTests returns the tests whose text differs between the work tree and its common ancestor with base, and
// those that call a changed function of a test file.
func changedTests(tests []testFunc, base string) ([]testFunc, error) {
	out, err := exec.Command("git", "merge-base", "HEAD", base).Output()
	if err != nil {
		return nil, fmt.Errorf("cannot compare with %s; name a commit, as in make stress BASE=main: %w", base, err)
	}
	base = strings.TrimSpace(string(out))
	changed, diffErr := exec.Command("git", "diff", "--name-only", "--no-renames", base, "--", "*_test.go").Output()
	added, err := exec.Command("git", "ls-files", "--others", "--exclude-standard", "*_test.go").Output()
	if err := errors.Join(diffErr, err); err != nil {
		return nil, fmt.Errorf("list the changed files: %w", err)
	}
	type versions struct{ before, after, all map[string]string } // before and after cover only the changed files
	packages := map[string]*versions{}
	for file := range strings.FieldsSeq(string(changed) + string(added)) {
		dir := path.Dir(file)
		if packages[dir] == nil {
			all, err := readPackage(dir)
			if err != nil {
				return nil, err
			}
			packages[dir] = &versions{map[string]string{}, map[string]string{}, all}
		}
		before, _ := exec.Command("git", "show", base+":"+file).Output() // empty for a new file
		after, _ := os.ReadFile(file)                                    // empty for a deleted file
		declarations(before, packages[dir].before)
		declarations(after, packages[dir].after)
	}
	return slices.DeleteFunc(tests, func(t testFunc) bool {
		p := packages[t.dir]
		return p == nil || !reaches(p.all, t.name, func(name string) bool { return p.before[name] != p.after[name] })
	}), nil
}

// readPackage returns the declarations of a directory's test files.
func readPackage(dir string) (map[string]string, error) {
	texts := map[string]string{}
	files, err := filepath.Glob(dir + "/*_test.go")
	for _, file := range files {
		source, readErr := os.ReadFile(file)
		err = errors.Join(err, readErr)
		declarations(source, texts)
	}
	return texts, err
}

// stressPackage repeats each test of one package with the flags of the first row that runs it.
func (r *runner) stressPackage(all, tests []testFunc, run string, count int) error {
	dir := tests[0].dir
	texts, err := readPackage(dir)
	if err != nil {
		return err
	}
	for _, row := range table {
		g, ok := row.goTest(all)
		if !ok || row.stage == race {
			continue
		}
		patterns := map[int][]string{} // by number of runs
		for _, t := range tests {
			if g.runsPartOf(t) {
				runs := cmp.Or(count, realRuns)
				if !g.has("-processes") && t.isVirtual(texts) {
					runs = cmp.Or(count, virtualRuns)
				}
				patterns[runs] = append(patterns[runs], narrow(run, t)...)
			}
		}
		r.stage = row.stage
		for _, runs := range slices.Sorted(maps.Keys(patterns)) {
			g := g.only(dir).with("-timeout=1h", "-skip=", "-run="+strings.Join(patterns[runs], "|"))
			r.buildBinaries(g, "bin/quick/leveret", "")
			ran := r.repeat(g, runs, strings.Join(slices.Collect(maps.Values(texts)), "\n"))
			tests = slices.DeleteFunc(tests, func(t testFunc) bool { return ran[t.name] })
			if ran[""] {
				return nil
			}
		}
	}
	for _, t := range tests {
		err = errors.Join(err, fmt.Errorf("%s %s did not run", dir, t.name))
	}
	return err
}

// narrow returns the alternatives of a -run pattern that select one test, with the subtests that run names.
func narrow(run string, t testFunc) (alternatives []string) {
	for _, alternative := range split(cmp.Or(run, "."), '|') {
		if t.matchedBy(alternative) {
			levels := split(cmp.Or(alternative, "."), '/')
			levels[0] = "^" + t.name + "$"
			alternatives = append(alternatives, strings.Join(levels, "/"))
		}
	}
	return alternatives
}

var (
	seedFlag     = regexp.MustCompile(`flag\.\w+\("(seed|first)"`)
	seedVariable = regexp.MustCompile(`Getenv\("(LEVERET_\w*SEED)"`)
)

// repeat runs g under load, and passes new seeds to the flags and variables that source reads. It returns the tests
// that did not skip, and "" if the package failed before any test ran.
func (r *runner) repeat(g goTest, runs int, source string) map[string]bool {
	// The load runs in this process, so it cannot outlive it.
	load, stop := context.WithCancel(context.Background())
	defer stop()
	for range runtime.GOMAXPROCS(0) {
		go func() {
			for load.Err() == nil {
			}
		}()
	}
	ran := map[string]bool{}
	for left := min(batches, runs); left > 0; left-- {
		batch, seed := g.with(fmt.Sprint("-count=", runs/left)), 1+rand.IntN(1e9)
		runs -= runs / left
		if m := seedFlag.FindStringSubmatch(source); m != nil {
			batch = batch.with(fmt.Sprintf("-%s=%d", m[1], seed))
		}
		for _, m := range seedVariable.FindAllStringSubmatch(source, -1) {
			batch.env = append(slices.Clip(batch.env), fmt.Sprintf("%s=%d", m[1], seed))
		}
		results := r.test(batch)
		for _, t := range results {
			if t.test != "" && t.outcome != skip {
				ran[t.test] = true
			}
		}
		if len(ran) == 0 {
			return map[string]bool{"": slices.ContainsFunc(results, result.failed)}
		}
	}
	return ran
}
