package harness

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Program is a command line with its input and output.
type Program struct {
	Binary    string // "" means leveret, built from the current source
	Arguments []string
	Environ   []string // additional variables
	Input     string
	Output    io.Writer // receives both streams
}

// Executor starts programs.
type Executor interface {
	Execute(Program) (Process, error)
}

// Process is a real or simulated process.
type Process interface {
	Signal(syscall.Signal) error
	Done() <-chan struct{} // closed when the process has exited
	ExitCode() int         // valid after Done
	PID() int
}

// Under is the Executor for real processes. Its elements are a command prefix, such as nsenter.
type Under []string

// Execute implements Executor.
func (prefix Under) Execute(p Program) (_ Process, err error) {
	if p.Binary == "" {
		if p.Binary, err = binary(); err != nil {
			return nil, err
		}
	}
	words := slices.Concat(prefix, []string{p.Binary}, p.Arguments)
	cmd := exec.Command(words[0], words[1:]...)
	if cmd.Env = append(environment(), p.Environ...); p.Input != "" {
		cmd.Stdin = strings.NewReader(p.Input)
	}
	return launch(cmd, p.Output)
}

// process is a child process.
type process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has exited and cmd.ProcessState is set
}

// launch starts the command in its own process group.
func launch(cmd *exec.Cmd, log io.Writer) (*process, error) {
	p := &process{cmd: cmd, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = attributes()
	cmd.WaitDelay = 2 * time.Second
	started := make(chan error)
	go p.run(started) // exits with the process
	return p, <-started
}

// run starts the process and waits for it on one locked OS thread. The kernel sends Pdeathsig when
// the thread that started the child exits, so that thread must live as long as the child.
func (p *process) run(started chan<- error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	err := p.cmd.Start()
	started <- err
	if err == nil {
		_ = p.cmd.Wait() // the exit code is in ProcessState
	}
	close(p.done)
}

// Signal sends SIGKILL to the whole process group, so that it reaches both a start script and its children. On
// Linux, SIGSTOP waits up to processTimeout until the kernel has interrupted all threads. Under strace, it may
// return earlier.
func (p *process) Signal(s syscall.Signal) error {
	if s == syscall.SIGKILL {
		return syscall.Kill(-p.PID(), s)
	}
	err := p.cmd.Process.Signal(s)
	// The kernel gives the signal to one thread, and all others keep running until that thread gets a CPU.
	deadline := time.Now().Add(processTimeout)
	for err == nil && s == syscall.SIGSTOP && isStopping(p.PID()) && !Wait(p, time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("process %d is still running %v after SIGSTOP", p.PID(), processTimeout)
		}
	}
	return err
}

func (p *process) Done() <-chan struct{} { return p.done }
func (p *process) ExitCode() int         { return p.cmd.ProcessState.ExitCode() }
func (p *process) PID() int              { return p.cmd.Process.Pid }

// Wait reports whether the process exited within limit.
func Wait(p Process, limit time.Duration) bool {
	select {
	case <-p.Done():
		return true
	case <-time.After(limit):
		return false
	}
}

// output collects what a process prints, and lets a reader wait for new text. mu guards all fields.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
	more chan struct{} // closed and replaced at each write
}

func newOutput() *output { return &output{more: make(chan struct{})} }

// Write implements io.Writer for both streams of the process.
func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	close(o.more)
	o.more = make(chan struct{})
	return o.text.Write(b)
}

// after returns the output from offset on, and a channel that is closed at the next write.
func (o *output) after(offset int) (string, <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return string(o.text.Bytes()[offset:]), o.more
}

func (o *output) len() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Len()
}

// tail returns the last lines of the output, for the log of a failed test.
func (o *output) tail(lines int) string {
	text, _ := o.after(0)
	all := strings.Split(strings.TrimRight(text, "\n"), "\n")
	if len(all) > lines {
		all = append([]string{fmt.Sprintf("(%d earlier lines omitted)", len(all)-lines)}, all[len(all)-lines:]...)
	}
	return strings.Join(all, "\n")
}

// environment returns the test's environment without the variables that would unintentionally
// change the broker's settings or its Go runtime.
func environment() []string {
	var env []string
	for _, entry := range os.Environ() {
		if !strings.HasPrefix(entry, "LEVERET_") && !strings.HasPrefix(entry, "GODEBUG=") {
			env = append(env, entry)
		}
	}
	return env
}
