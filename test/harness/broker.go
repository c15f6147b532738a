package harness

import (
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

const (
	readyLine      = "Server startup complete" // the last line of a successful startup
	processTimeout = time.Minute               // exceeded only by a stuck process
	logLines       = 60                        // lines of output shown when a test fails
)

// Options configure how a broker is started. The zero value means an empty data directory and no
// extra arguments.
type Options struct {
	Dir       string   // data directory; "" means a temporary directory
	Host      string   // address to listen on; "" means 127.0.0.1
	Arguments []string // extra arguments of `leveret server`; ignored for an external broker
	Under     []string // command prefix, such as nsenter; ignored for an external broker
	Binary    string   // binary to run, such as one from Released; "" means the current source
	Port      string   // of the AMQP listener; "" means a free port
	Environ   []string // additional variables
	Executor  Executor // replaces Under
}

// Broker is a broker process with a data directory and a port, both of which are kept across
// restarts. Its methods fail the test if the process does not behave as expected. Call them only
// from the test's goroutine.
type Broker struct {
	t         testing.TB
	dir       string
	host      string
	port      string
	arguments []string
	executor  Executor
	environ   []string
	binary    string
	log       *output
	process   Process // the most recently started process
	from      int     // offset in log at which that process's output begins

	kills atomic.Int32 // see Kills
}

// Start starts a broker with an empty data directory on a free port. The broker is killed when the
// test ends, and its output is logged if the test has failed.
func Start(t testing.TB) *Broker {
	t.Helper()
	return StartWith(t, Options{})
}

// StartWith is like Start, with the given options.
func StartWith(t testing.TB, o Options) *Broker {
	t.Helper()
	b := Prepare(t, o)
	b.Start()
	return b
}

// Prepare returns a broker without starting it.
func Prepare(t testing.TB, o Options) *Broker {
	t.Helper()
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	if o.Host == "" {
		o.Host = "127.0.0.1"
	}
	if o.Port == "" {
		o.Port = testkit.ReservePort(t)
	}
	if o.Executor == nil {
		o.Executor = Under(o.Under)
	}
	b := &Broker{
		t: t, dir: o.Dir, host: o.Host, port: o.Port, environ: o.Environ,
		arguments: o.Arguments, executor: o.Executor, binary: o.Binary, log: newOutput(),
	}
	t.Cleanup(b.cleanup)
	return b
}

// Address returns the address of the AMQP listener as host:port.
func (b *Broker) Address() string { return net.JoinHostPort(b.host, b.port) }

// URL returns the AMQP URL for the user guest and the default virtual host. It has no path, because
// many client libraries read "/" as the virtual host with the empty name.
func (b *Broker) URL() string { return "amqp://guest:guest@" + b.Address() }

// Dir returns the data directory.
func (b *Broker) Dir() string { return b.dir }

// PID returns the ID of the most recently started process.
func (b *Broker) PID() int { return b.process.PID() }

// Output returns everything that the broker's processes have printed so far, across restarts.
func (b *Broker) Output() string {
	text, _ := b.log.after(0)
	return text
}

// Start starts the broker, after Prepare, Stop or Kill, and waits until it accepts AMQP
// connections.
func (b *Broker) Start() {
	b.t.Helper()
	b.Launch()
	b.Await()
}

// Await waits until the broker accepts AMQP connections.
func (b *Broker) Await() {
	b.t.Helper()
	if External() {
		b.awaitConnectionStart()
		return
	}
	b.awaitLine(b.from)
}

// Launch starts the process without waiting for it to be ready. The arguments in more apply to this
// start only.
func (b *Broker) Launch(more ...string) {
	b.t.Helper()
	b.from = b.log.len()
	p, err := b.execute(more)
	if err != nil {
		b.t.Fatalf("start the broker: %v", err)
	}
	b.process = p
}

// Stop sends SIGTERM, and fails the test unless the broker exits with code 0.
func (b *Broker) Stop() {
	b.t.Helper()
	if code := b.Terminate(); code != 0 {
		b.t.Fatalf("the broker exited with code %d on SIGTERM, want 0", code)
	}
}

// Terminate sends SIGTERM and returns the exit code. It fails the test if the broker does not exit.
func (b *Broker) Terminate() int {
	b.t.Helper()
	b.Signal(syscall.SIGTERM)
	if !Wait(b.process, processTimeout) {
		b.t.Fatalf("the broker is still running %v after SIGTERM", processTimeout)
	}
	return b.process.ExitCode()
}

// Kill sends SIGKILL and waits until the process has exited.
func (b *Broker) Kill() {
	b.t.Helper()
	b.Signal(syscall.SIGKILL)
	if !Wait(b.process, processTimeout) {
		b.t.Fatalf("the broker is still running %v after SIGKILL", processTimeout)
	}
}

// Process returns the most recently started process.
func (b *Broker) Process() Process { return b.process }

// Signal sends a signal to the broker.
func (b *Broker) Signal(s syscall.Signal) {
	b.t.Helper()
	if s == syscall.SIGKILL {
		b.kills.Add(1)
	}
	if err := b.process.Signal(s); err != nil {
		b.t.Fatalf("send signal %d to the broker: %v", s, err)
	}
}

// Kills returns how often the broker has been sent SIGKILL. A kill counts before anyone can observe
// its effect. Unlike the other methods, Kills may be called from any goroutine.
func (b *Broker) Kills() int32 { return b.kills.Load() }

// UseBinary selects the binary for later starts; "" selects the current source.
func (b *Broker) UseBinary(path string) { b.binary = path }

// Restart calls Stop and then Start.
func (b *Broker) Restart() {
	b.t.Helper()
	b.Stop()
	b.Start()
}

// Alive reports whether the most recently started process is still running.
func (b *Broker) Alive() bool {
	select {
	case <-b.process.Done():
		return false
	default:
		return true
	}
}

// AwaitEnd waits until the most recently started process has exited.
func (b *Broker) AwaitEnd() {
	b.t.Helper()
	select {
	case <-b.process.Done():
	case <-time.After(processTimeout):
		b.t.Fatal("timed out waiting for the broker to exit")
	}
}

func (b *Broker) execute(more []string) (Process, error) {
	if External() {
		script := append(strings.Fields(os.Getenv("LEVERET_TARGET_CMD")), b.port, b.dir)
		return Under{}.Execute(Program{Binary: script[0], Arguments: script[1:], Output: b.log})
	}
	return b.executor.Execute(Program{Binary: b.binary, Output: b.log,
		Environ: append([]string{"HOME=" + b.dir}, b.environ...), // the real home may contain an Erlang cookie
		Arguments: slices.Concat([]string{"server", "--data-dir", b.dir, "--amqp", b.Address(),
			"--http", b.host + ":0", "--metrics", b.host + ":0"}, b.arguments, more)})
}

// awaitLine waits until the output after offset from contains readyLine.
func (b *Broker) awaitLine(from int) {
	b.t.Helper()
	deadline := time.After(processTimeout)
	for {
		text, more := b.log.after(from)
		if strings.Contains(text, readyLine) {
			return
		}
		select {
		case <-more:
		case <-b.process.Done():
			if text, _ = b.log.after(from); !strings.Contains(text, readyLine) {
				b.t.Fatalf("the broker exited with code %d during startup", b.process.ExitCode())
			}
		case <-deadline:
			b.t.Fatalf("the broker did not print %q within %v", readyLine, processTimeout)
		}
	}
}

// awaitConnectionStart waits until the broker responds to an AMQP protocol header with a method
// frame.
func (b *Broker) awaitConnectionStart() {
	b.t.Helper()
	const timeout = 2 * processTimeout
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if speaksAMQP(b.Address()) {
			return
		}
		if !b.Alive() {
			b.t.Fatalf("the external broker exited with code %d during startup", b.process.ExitCode())
		}
	}
	b.t.Fatalf("the external broker did not respond on %s within %v", b.Address(), timeout)
}

func speaksAMQP(address string) bool {
	conn, err := net.DialTimeout("tcp", address, time.Second)
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(2 * time.Second)) // a broken connection fails below
	if _, err := conn.Write([]byte("AMQP\x00\x00\x09\x01")); err != nil {
		return false
	}
	var head [7]byte
	_, err = io.ReadFull(conn, head[:])
	return err == nil && head[0] == 1
}

// cleanup kills the broker, and logs the end of its output if the test has failed.
func (b *Broker) cleanup() {
	if _, isReal := b.process.(*process); isReal && os.Getenv("GOCOVERDIR") != "" {
		_ = b.process.Signal(syscall.SIGTERM) // a killed process writes no coverage counters
		Wait(b.process, 15*time.Second)
	}
	if b.process != nil && b.Alive() {
		_ = b.process.Signal(syscall.SIGKILL) // fails if the process has just exited
		Wait(b.process, processTimeout)
	}
	if b.process != nil && b.t.Failed() {
		b.t.Logf("output of the broker on %s:\n%s", b.Address(), b.log.tail(logLines))
	}
}
