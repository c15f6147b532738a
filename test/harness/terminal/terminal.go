// Package terminal follows a page of the manual as its reader would, by typing the page's code blocks into one shell.
//
// A block of the type sh is typed as it is. A block of the type python is saved under the file name in its first
// comment. A block of the type text is all that the terminal shows after the preceding block, including the output of
// background jobs. In a text block, "..." stands for any text within a line, or alone for any number of lines.
//
// The shell has its own network, process and IPC namespaces, so pages can use the default ports, and no process
// outlives the test. This needs root.
package terminal

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// prompt is the byte that the shell prints when it has run a step's commands.
const prompt = "\x1e"

// Terminal is a shell in an empty directory, with leveret on its PATH. A command that fails ends the test.
type Terminal struct {
	t        *testing.T
	keyboard io.Writer
	screen   string // the file with all output
	seen     int    // the length of the output of earlier steps
	exited   chan struct{}
	steps    []step // the rest of the page
}

// A step has commands, and their output unless that is not checked.
type step struct{ commands, output string }

// Open starts a shell for the Markdown file page. The directories in path come first in its PATH.
func Open(t *testing.T, page string, path ...string) *Terminal {
	t.Helper()
	term := &Terminal{t: t, screen: filepath.Join(t.TempDir(), "screen"), exited: make(chan struct{}), steps: parse(t, page)}
	screen, err := os.Create(term.screen)
	testkit.Check(t, err)
	defer screen.Close()

	cmd := exec.CommandContext(t.Context(), "setpriv", "--pdeathsig=KILL",
		"unshare", "--net", "--ipc", "--pid", "--fork", "--mount-proc", "--kill-child", "bash", "-e")
	cmd.Dir, cmd.Stdout, cmd.Stderr = t.TempDir(), screen, screen
	path = slices.Concat(path, []string{filepath.Dir(harness.Command(t).Path), "/usr/bin:/usr/sbin:/bin:/sbin"})
	// Python buffers no lines on a real terminal either.
	cmd.Env = []string{"PATH=" + strings.Join(path, ":"), "HOME=" + cmd.Dir, "PYTHONUNBUFFERED=1", harness.CoverageEnv()}
	keyboard, err := cmd.StdinPipe()
	testkit.Check(t, err)
	// At the end of its input, the shell exits, and the kernel kills the other processes before unshare returns.
	term.keyboard, cmd.Cancel, cmd.WaitDelay = keyboard, keyboard.Close, 5*time.Second
	testkit.Check(t, cmd.Start())
	go func() {
		_ = cmd.Wait() // Type reports an early exit
		close(term.exited)
	}()
	t.Cleanup(func() { <-term.exited })
	term.Type("ip link set lo up", "")
	return term
}

var codeBlock, fileName = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```"), regexp.MustCompile(`^# (\w+\.py)\n`)

func parse(t *testing.T, page string) (steps []step) {
	t.Helper()
	text, err := os.ReadFile(page)
	testkit.Check(t, err)
	for _, m := range codeBlock.FindAllStringSubmatch(string(text), -1) {
		switch language, block, name := m[1], m[2], fileName.FindStringSubmatch(m[2]); {
		case language == "sh":
			steps = append(steps, step{commands: block})
		case language == "python" && name != nil:
			steps = append(steps, step{commands: fmt.Sprintf("cat >%s <<'END_OF_FILE'\n%sEND_OF_FILE", name[1], block)})
		case language == "text" && steps != nil:
			steps[len(steps)-1].output = block
		default:
			t.Fatalf("%s has a block that is neither a command, a named file nor output:\n%s", page, m[0])
		}
	}
	if steps == nil {
		t.Fatalf("%s has no commands", page)
	}
	return steps
}

// FollowUpTo types the page's next blocks, and stops before the first one that contains text.
func (term *Terminal) FollowUpTo(text string) {
	term.t.Helper()
	n := slices.IndexFunc(term.steps, func(s step) bool { return strings.Contains(s.commands, text) })
	if n < 0 {
		term.t.Fatalf("no further block of the page contains %q", text)
	}
	term.follow(n)
}

// Follow types the rest of the page.
func (term *Terminal) Follow() {
	term.t.Helper()
	term.follow(len(term.steps))
}

func (term *Terminal) follow(n int) {
	term.t.Helper()
	for _, s := range term.steps[:n] {
		term.Type(s.commands, s.output)
	}
	term.steps = term.steps[n:]
}

// Type runs commands, and waits until the terminal shows output, which has the form of a text block. An empty output
// is not checked.
func (term *Terminal) Type(commands, output string) {
	term.t.Helper()
	// Without the redirection, a command could read the next commands as its input.
	_, err := fmt.Fprintf(term.keyboard, "{\n%s\n} </dev/null\nprintf %s\n", commands, prompt)
	testkit.Check(term.t, err)
	want := pattern(output)
	for deadline := time.After(testkit.WaitLimit); ; {
		screen, err := os.ReadFile(term.screen)
		testkit.Check(term.t, err)
		before, after, finished := strings.Cut(string(screen[term.seen:]), prompt)
		if finished && (output == "" || want.MatchString(normalize(before+after))) {
			term.seen = len(screen)
			return
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-term.exited:
			screen, _ = os.ReadFile(term.screen) // it was readable a moment ago
			term.t.Fatalf("%s\nfailed:\n%s", commands, screen[term.seen:])
		case <-deadline:
			term.t.Fatalf("%s\n(finished: %t) printed:\n%s\nwant:\n%s", commands, finished, before+after, output)
		}
	}
}

// Await waits until a shell command succeeds. It stands for the time that a reader takes between two steps.
func (term *Terminal) Await(condition string) {
	term.t.Helper()
	term.Type("until "+condition+"; do sleep 0.05; done", "")
}

// pattern returns the expression that matches the normalized output for a text block.
func pattern(output string) *regexp.Regexp {
	var expression strings.Builder
	for line := range strings.Lines(normalize(output)) {
		if line == "...\n" {
			expression.WriteString(`(.*\n)*`)
		} else {
			expression.WriteString(strings.ReplaceAll(regexp.QuoteMeta(line), `\.\.\.`, `.*`))
		}
	}
	return regexp.MustCompile("^" + expression.String() + "$")
}

// normalize removes empty lines and the alignment of columns.
func normalize(output string) string {
	var lines strings.Builder
	for line := range strings.Lines(output) {
		if words := strings.Fields(line); len(words) > 0 {
			lines.WriteString(strings.Join(words, " ") + "\n")
		}
	}
	return lines.String()
}
