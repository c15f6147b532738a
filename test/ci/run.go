package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// runner runs commands and collects their results.
type runner struct {
	out     io.Writer
	stage   string
	results []result
	pending []func() // each waits for a command in the background, and collects its output and results
}

// start is like test, but returns immediately. The caller must call wait.
func (r *runner) start(g goTest) {
	var output strings.Builder
	var running sync.WaitGroup
	background := &runner{out: &output, stage: r.stage}
	running.Go(func() { background.test(g) })
	r.pending = append(r.pending, func() {
		began := time.Now()
		running.Wait()
		fmt.Fprint(r.out, &output)
		r.results = append(r.results, background.results...)
		// The last result is the command's. It counts only the wait, so that a stage's commands add up to its time.
		r.results[len(r.results)-1].seconds = time.Since(began).Seconds()
	})
}

// wait waits for the commands in the background.
func (r *runner) wait() {
	for _, collect := range r.pending {
		collect()
	}
	r.pending = nil
}

// shell runs a shell command that is not a Go test.
func (r *runner) shell(command string) {
	r.step(command, func() error { return r.execute(command) })
}

func (r *runner) execute(command string) error {
	cmd := exec.Command("sh", "-c", command)
	cmd.Stdout, cmd.Stderr = r.out, r.out
	return cmd.Run()
}

// step records the time and the outcome of a command, which do executes.
func (r *runner) step(command string, do func() error) {
	fmt.Fprintln(r.out, "+", command)
	began, outcome := time.Now(), pass
	if err := do(); err != nil {
		fmt.Fprintln(r.out, "FAIL:", err)
		outcome = fail
	}
	r.results = append(r.results, result{time.Since(began).Seconds(), r.stage, outcome, "", "", command, ""})
}

// test runs a Go test command and returns the results of its tests and packages. The command's own result is a
// failure only if none of those explains it, so that each failure counts once.
func (r *runner) test(g goTest) (results []result) {
	r.step(g.String(), func() error {
		cmd := exec.Command("sh", "-c", g.with("-json").String())
		events, err := cmd.StdoutPipe()
		if err != nil {
			return err
		}
		cmd.Stderr = cmd.Stdout
		if err := cmd.Start(); err != nil {
			return err
		}
		results = r.readEvents(g, events)
		r.results = append(r.results, results...)
		if err := cmd.Wait(); slices.ContainsFunc(results, result.failed) {
			return nil
		} else if err != nil {
			return err
		}
		for _, pattern := range append(split(g.value("-run"), '|'), ".") {
			if !slices.ContainsFunc(results, func(t result) bool { return t.test != "" && matches(pattern, t.test) }) {
				return fmt.Errorf("no test matches %q", pattern)
			}
		}
		return nil
	})
	return results
}

// readEvents reads the output of "go test -json". It prints a line for each package, and the output of failed tests.
func (r *runner) readEvents(g goTest, events io.Reader) (results []result) {
	running := map[string]map[string][]byte{} // output by directory and test; the test "" is the package itself
	finish := func(dir, test, outcome string, seconds float64) {
		var repeat, messages string
		if outcome == fail {
			fmt.Fprintf(r.out, "%s", running[dir][test])
			messages = lastMessages(string(running[dir][test]))
			again := g.only(dir).with("-count=1")
			if top, _, _ := strings.Cut(test, "/"); top != "" {
				again = again.with("-run=^" + top + "$")
			}
			repeat = again.String()
		}
		delete(running[dir], test)
		results = append(results, result{seconds, r.stage, outcome, dir, test, repeat, messages})
	}
	for lines := bufio.NewReader(events); ; {
		line, err := lines.ReadBytes('\n')
		var e struct {
			Action, Package, Test, Output string
			Elapsed                       float64
		}
		if json.Unmarshal(line, &e) != nil {
			fmt.Fprintf(r.out, "%s", line)
		}
		if err != nil {
			return results
		}
		dir := strings.TrimPrefix(e.Package, module+"/")
		if running[dir] == nil {
			running[dir] = map[string][]byte{}
		}
		switch {
		case e.Action == "build-output":
			fmt.Fprint(r.out, e.Output)
		case e.Action == "output":
			name := e.Test
			if _, ok := running[dir][name]; !ok { // a panic can follow the end of its test
				name = ""
			}
			running[dir][name] = append(running[dir][name], e.Output...)
		case e.Action == "run":
			running[dir][e.Test] = nil
		case e.Test != "" && (e.Action == pass || e.Action == fail || e.Action == skip):
			finish(dir, e.Test, e.Action, e.Elapsed)
		case e.Action == pass:
			fmt.Fprintf(r.out, "ok    %-32s %6.1fs\n", dir, e.Elapsed)
			finish(dir, "", pass, e.Elapsed)
		case e.Action == fail:
			// A crash or a timeout leaves tests without a result. Those that waited for a slot are not at fault.
			for _, test := range slices.Sorted(maps.Keys(running[dir])) {
				if test != "" && !strings.HasSuffix(string(running[dir][test]), "=== PAUSE "+test+"\n") {
					finish(dir, test, fail, 0)
				}
			}
			finish(dir, "", fail, e.Elapsed)
		}
	}
}

var testMessage = regexp.MustCompile(
	`(?m)^ *(\w+\.go:\d+: |WARNING: DATA RACE|(panic|fatal error|SIG[A-Z]+|ThreadSanitizer): ).{0,300}`)

// lastMessages returns the lines of a failed test's output that most likely name the cause, with tabs between them.
func lastMessages(output string) string {
	all := testMessage.FindAllString(output, -1)
	return strings.Join(all[max(0, len(all)-10):], "\t")
}
