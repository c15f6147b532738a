package crash

import (
	"bufio"
	"errors"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// pipedBroker is a broker whose standard output and error go to one pipe. The test reads the pipe
// only until the broker is ready, as programs that launch a broker often do.
type pipedBroker struct {
	t         *testing.T
	process   *os.Process
	output    *os.File
	in        *os.File // the end that the broker writes to
	amqp, api string
	exited    chan error
}

func startPiped(t *testing.T) *pipedBroker {
	t.Helper()
	output, in, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p := &pipedBroker{t: t, output: output, in: in, amqp: "127.0.0.1:" + testkit.ReservePort(t),
		api: "127.0.0.1:" + testkit.ReservePort(t), exited: make(chan error, 1)}
	cmd := harness.Command(t, "server", "--data-dir", t.TempDir(), "--amqp", p.amqp, "--http", p.api, "--metrics", "127.0.0.1:0")
	cmd.Stdout, cmd.Stderr = in, in
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p.process = cmd.Process
	go func() { p.exited <- cmd.Wait() }()
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // the process may already have exited
		_ = output.Close()     // a test may have closed it
		_ = in.Close()
	})
	for lines := bufio.NewScanner(output); lines.Scan() && !strings.Contains(lines.Text(), "Server startup complete"); {
	}
	return p
}

// fillPipe makes the broker log more than a pipe can buffer, by failing logins with 16 KiB user
// names.
func (p *pipedBroker) fillPipe() {
	p.t.Helper()
	for range 8 {
		apitest.Guest(p.api).As(strings.Repeat("x", 16<<10), "").Expect(p.t, http.StatusUnauthorized, "GET", "whoami", "")
	}
}

// awaitNonblocking waits until the broker has noticed that its output is not read, and has made the
// pipe nonblocking.
func (p *pipedBroker) awaitNonblocking() {
	p.t.Helper()
	in, err := p.in.SyscallConn()
	if err != nil {
		p.t.Fatal(err)
	}
	for flags := 0; flags&unix.O_NONBLOCK == 0; <-time.After(10 * time.Millisecond) {
		problem := in.Control(func(fd uintptr) { flags, err = unix.FcntlInt(fd, unix.F_GETFL, 0) })
		if err := errors.Join(err, problem); err != nil {
			p.t.Fatal(err)
		}
	}
}

// signalAndWait sends a signal and returns the process's exit error.
func (p *pipedBroker) signalAndWait(s syscall.Signal) error {
	p.t.Helper()
	if err := p.process.Signal(s); err != nil {
		p.t.Fatal(err)
	}
	select {
	case err := <-p.exited:
		return err
	case <-time.After(client.Timeout):
		p.t.Fatalf("the broker is still running %v after %v", client.Timeout, s)
		return nil
	}
}

// TestOutputWithoutReader checks that the broker keeps working, and shuts down on SIGTERM, when its
// output pipe is not read or is closed.
func TestOutputWithoutReader(t *testing.T) {
	for name, abandon := range map[string]func(*os.File) error{
		"not read": func(*os.File) error { return nil },
		"closed":   (*os.File).Close,
	} {
		t.Run(name, func(t *testing.T) {
			p := startPiped(t)
			if err := abandon(p.output); err != nil {
				t.Fatal(err)
			}
			p.fillPipe()
			channel := client.Open(t, "amqp://guest:guest@"+p.amqp)
			channel.Declare("q", true, nil)
			channel.Close()
			if err := p.signalAndWait(syscall.SIGTERM); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestTraceWithoutReader checks that the process exits, and so can be restarted, even if the stack
// trace that the Go runtime prints after a panic or SIGQUIT is not read.
func TestTraceWithoutReader(t *testing.T) {
	p := startPiped(t)
	p.fillPipe()
	p.awaitNonblocking()
	if err := p.signalAndWait(syscall.SIGQUIT); err == nil {
		t.Error("the broker exited with code 0 after SIGQUIT")
	}
}
