package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

// maxBackground is the number of cores that the table is designed for.
const maxBackground = 2

// runner runs commands and collects their results.
type runner struct {
	out     io.Writer
	stage   string
	title   string        // of the running command, if that is a row of the table
	cpu     time.Duration // of all finished commands, with the processes that they waited for
	results []result

	running  int          // commands in the background
	finished chan *runner // receives the runner of each of them
}

// start is like test, but returns once the command runs in the background. The caller must call wait.
func (r *runner) start(g goTest) {
	if r.finished == nil {
		r.finished = make(chan *runner, maxBackground)
	}
	r.wait(maxBackground - 1)
	r.running++
	background := &runner{out: &strings.Builder{}, stage: r.stage, title: r.title}
	go func() {
		background.test(g)
		r.finished <- background
	}()
}

// wait collects the output and results of commands in the background, until at most limit of them are left.
func (r *runner) wait(limit int) {
	for ; r.running > limit; r.running-- {
		background := <-r.finished
		fmt.Fprint(r.out, background.out)
		r.results = append(r.results, background.results...)
	}
}

// shell runs a shell command that is not a Go test.
func (r *runner) shell(command string) {
	r.step(command, func() error { return r.execute(command) })
}

func (r *runner) execute(command string) error {
	cmd := exec.Command("sh", "-c", command)
	cmd.Stdout, cmd.Stderr = r.out, r.out
	defer r.addCPU(cmd)
	return cmd.Run()
}

func (r *runner) addCPU(cmd *exec.Cmd) {
	if cmd.ProcessState != nil {
		r.cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
}

// step records the times and the outcome of a command, which do executes.
func (r *runner) step(command string, do func() error) {
	title := cmp.Or(r.title, command)
	fmt.Fprintln(r.out, "+", title)
	began, cpu, outcome := time.Now(), r.cpu, pass
	if err := do(); err != nil {
		fmt.Fprintln(r.out, "FAIL:", err)
		outcome = fail
	}
	r.results = append(r.results, result{seconds: time.Since(began).Seconds(), cpuSeconds: (r.cpu - cpu).Seconds(),
		stage: r.stage, outcome: outcome, command: command, title: title})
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
		err = cmd.Wait()
		if r.addCPU(cmd); slices.ContainsFunc(results, result.failed) {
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
				again = again.alone(top)
			}
			repeat = again.String()
		}
		delete(running[dir], test)
		results = append(results, result{seconds: seconds, stage: r.stage, outcome: outcome, dir: dir, test: test,
			command: repeat, messages: messages})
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
