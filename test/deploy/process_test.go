package deploy

import (
	"bufio"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// process is a broker whose standard output is read line by line.
type process struct {
	t     *testing.T
	cmd   *exec.Cmd
	lines chan string
	seen  []string
}

// startProcess starts cmd and kills it when the test ends.
func startProcess(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatalf("start %s: %v", cmd.Path, err)
	}
	p := &process{t: t, cmd: cmd, lines: make(chan string, 1000)}
	go func() { // exits with the process
		for s := bufio.NewScanner(out); s.Scan(); {
			p.lines <- s.Text()
		}
		close(p.lines)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // the process may already have exited
		_ = cmd.Wait()         // it may already have been reaped
	})
	return p
}

// await reads output until a line contains text, and returns that line.
func (p *process) await(text string) string {
	p.t.Helper()
	limit := time.After(client.Timeout)
	for {
		select {
		case line, ok := <-p.lines:
			p.seen = append(p.seen, line)
			if strings.Contains(line, text) {
				return line
			}
			if !ok {
				p.t.Fatalf("the process exited without printing %q:\n%s", text, strings.Join(p.seen, "\n"))
			}
		case <-limit:
			p.t.Fatalf("timed out waiting for %q in\n%s", text, strings.Join(p.seen, "\n"))
		}
	}
}

// stop sends SIGTERM and requires exit code 0.
func (p *process) stop() {
	p.t.Helper()
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		p.t.Fatal(err)
	}
	if err := p.drain(); err != nil {
		p.t.Fatalf("%v:\n%s", err, strings.Join(p.seen, "\n"))
	}
}

// drain reads the remaining output and waits for the process to exit.
func (p *process) drain() error {
	for line := range p.lines {
		p.seen = append(p.seen, line)
	}
	return p.cmd.Wait()
}
