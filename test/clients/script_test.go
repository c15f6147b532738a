package clients

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// scriptTimeout bounds the whole run of one client, including the broker restart.
const scriptTimeout = 3 * time.Minute

// script is a client program under test. It prints `ok STEP` after each step that passes. It prints
// any other word to request an action from the test, and then waits for a line on its standard
// input.
type script struct {
	command   []string
	env       []string
	steps     []string          // steps that the script must report, in order
	handlers  map[string]func() // actions that the script may request
	extraTime time.Duration     // added to scriptTimeout
}

// run runs the script and fails the test unless the script reports all its steps and exits with
// code 0.
func (s script) run(t *testing.T) {
	t.Helper()
	cmd := exec.Command(s.command[0], s.command[1:]...)
	cmd.Env = append(os.Environ(), s.env...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, out := pipes(t, cmd)
	if err := cmd.Start(); err != nil {
		t.Fatalf("start %s: %v", s.command[0], err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() }) // in case the test ends before the script
	limit := time.AfterFunc(scriptTimeout+s.extraTime, func() { _ = cmd.Process.Kill() })
	steps, printed := s.readOutput(in, out)
	err := cmd.Wait()
	switch {
	case !limit.Stop():
		err = fmt.Errorf("timed out after %v", scriptTimeout+s.extraTime)
	case err == nil && !slices.Equal(steps, s.steps):
		err = fmt.Errorf("steps %q, want %q", steps, s.steps)
	}
	if err != nil {
		t.Fatalf("%s: %v\nstandard output:\n%s\nstandard error:\n%s", filepath.Base(s.command[0]), err, printed, stderr.String())
	}
}

// readOutput reads the script's output and handles its requests. It returns the reported steps and
// the full output.
func (s script) readOutput(in io.Writer, out io.Reader) (steps []string, printed string) {
	var all strings.Builder
	for lines := bufio.NewScanner(out); lines.Scan(); {
		line := lines.Text()
		fmt.Fprintln(&all, line)
		if step, ok := strings.CutPrefix(line, "ok "); ok {
			steps = append(steps, step)
		} else if handler, ok := s.handlers[line]; ok {
			handler()
			fmt.Fprintln(in, "done")
		}
	}
	return steps, all.String()
}

func pipes(t *testing.T, cmd *exec.Cmd) (io.WriteCloser, io.ReadCloser) {
	t.Helper()
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	return in, out
}

// requireInstalled fails the test, naming the Debian package, unless every path is a file or a
// program in PATH.
func requireInstalled(t *testing.T, debPackage string, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if _, err := exec.LookPath(path); err == nil {
			continue
		}
		if _, err := os.Stat(path); err != nil {
			t.Fatalf("%s is missing: install the package %s (test/setup.sh installs all of them)", path, debPackage)
		}
	}
}
