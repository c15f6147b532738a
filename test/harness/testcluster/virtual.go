package testcluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/cluster/transport/transporttest"
	"github.com/leveretmq/leveret/cmd/leveret/program"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/test/harness"
)

// simulation is the state of one virtual scenario.
type simulation struct {
	seed      uint64
	network   *transporttest.Net
	pids      atomic.Int64
	processes sync.WaitGroup // includes killed processes, which wind down unobserved
}

// current is the running virtual scenario, or nil. It changes only between scenarios.
var current *simulation

// RunVirtual is like Run, for a scenario that has its own seed and works only in virtual time.
func RunVirtual(t *testing.T, seed uint64, scenario func(*testing.T)) {
	clientIPs := []string{ClientIP(clientsNumber), NodeIP(clientsNumber)}
	testkit.RunVirtualOn(t, clientIPs, func(t *testing.T, network *transporttest.Net) {
		s := &simulation{seed: seed, network: network}
		current, nextNumber = s, firstNumber
		t.Log("seed", s.seed) // a hang or a panic skips the cleanup
		t.Cleanup(func() {
			if current = nil; t.Failed() {
				t.Logf("repeat with -run '^%s$' -short=%v -seed=%d -count=50",
					regexp.QuoteMeta(t.Name()), testing.Short(), s.seed)
			}
			s.processes.Wait()
		})
		scenario(t)
	})
}

// virtualMachine implements Machine in virtual time.
type virtualMachine struct {
	*simulation
	disk
	number      int
	adjustable  atomic.Bool
	clockOffset atomic.Int64
	options     func(*server.Options) // see Node.SetOptions
}

func newVirtualMachine(t testing.TB, number int, dir string) Machine {
	if current == nil {
		t.Fatal("a node must be created inside testcluster.Run, or after testcluster.NeedProcesses")
	}
	return &virtualMachine{simulation: current, number: number,
		disk: disk{dir: dir, free: DiskSize, random: rand.New(rand.NewPCG(current.seed, uint64(number)))}}
}

func (m *virtualMachine) newHost() *transporttest.Host {
	return m.network.Host(ClientIP(m.number), NodeIP(m.number))
}

func (m *virtualMachine) Listen(address string) (net.Listener, error) {
	return m.newHost().Listen(context.Background(), "tcp", address)
}

func (m *virtualMachine) AddHostName(name, ip string) { m.network.AddName(name, ip) }

func (m *virtualMachine) Partition() { m.network.Isolate(NodeIP(m.number), true) }
func (m *virtualMachine) Heal()      { m.network.Isolate(NodeIP(m.number), false) }

func (m *virtualMachine) DropPacketsTo(ip string) (heal func()) {
	m.network.Partition(NodeIP(m.number), ip, true)
	return func() { m.network.Partition(NodeIP(m.number), ip, false) }
}

func (m *virtualMachine) LimitBandwidth(megabits int) (restore func()) {
	m.network.LimitBandwidth(NodeIP(m.number), megabits*1e6/8)
	return func() { m.network.LimitBandwidth(NodeIP(m.number), 0) }
}

func (m *virtualMachine) DelaySyncs(p harness.Process, delay time.Duration) (restore func()) {
	files := p.(*virtualProcess).files
	files.update(func() { files.syncDelay = delay })
	return func() { files.update(func() { files.syncDelay = 0 }) }
}

func (m *virtualMachine) UseAdjustableClock(on bool)          { m.adjustable.Store(on) }
func (m *virtualMachine) SetClockOffset(offset time.Duration) { m.clockOffset.Store(int64(offset)) }

// virtualProcess is one run of the leveret command. It implements harness.Process.
type virtualProcess struct {
	pid       int
	sockets   *transporttest.Host
	files     *mount
	terminate context.CancelFunc
	done      chan struct{}

	mu     sync.Mutex // guards the fields below
	output io.Writer  // nil once the process has ended
	code   int
}

func (m *virtualMachine) Execute(spec harness.Program) (harness.Process, error) {
	if spec.Binary != "" {
		return nil, fmt.Errorf("%s cannot run in virtual time; call testcluster.NeedProcesses", spec.Binary)
	}
	p := &virtualProcess{pid: int(m.pids.Add(1)), sockets: m.newHost(), files: m.mount(), output: spec.Output,
		done: make(chan struct{})}
	ctx, cancel := context.WithCancel(hostnet.With(context.Background(), p.sockets))
	p.terminate = cancel
	adjustable := m.adjustable.Load()
	command := program.Process{Environ: spec.Environ, Stdin: strings.NewReader(spec.Input), Stdout: p, Stderr: p,
		Simulate: func(o *server.Options) {
			if o.Trial.Disk, o.Archive = p.files, storesOn(p.sockets, o.Archive); adjustable {
				o.Clock = offsetClock{&m.clockOffset}
			}
			if m.options != nil {
				m.options(o)
			}
		}}
	m.processes.Go(func() { p.end(command.Run(ctx, spec.Arguments)) })
	return p, nil
}

// end cuts the process off from its output and the network, and reports its exit.
func (p *virtualProcess) end(code int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.output != nil {
		p.output, p.code = nil, code
		p.sockets.Close()
		close(p.done)
	}
}

func (p *virtualProcess) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.output, io.Discard).Write(b)
}

func (p *virtualProcess) Signal(s syscall.Signal) (err error) {
	select {
	case <-p.done:
		return os.ErrProcessDone
	default:
	}
	switch s {
	case syscall.SIGTERM:
		p.terminate()
	case syscall.SIGKILL:
		p.end(-1) // first, so that no client or peer sees how the node reacts to its failed disk
		err = p.files.cutPower()
		p.terminate()
		time.Sleep(time.Microsecond) // lets file operations that bypass the mount finish before a restart
	case syscall.SIGSTOP, syscall.SIGCONT:
		p.sockets.Freeze(s == syscall.SIGSTOP)
		p.files.update(func() { p.files.frozen = s == syscall.SIGSTOP })
	default:
		err = fmt.Errorf("signal %v is not simulated", s)
	}
	return err
}

func (p *virtualProcess) Done() <-chan struct{} { return p.done }
func (p *virtualProcess) ExitCode() int         { return p.code }

// PID returns a number that no real process has, because Linux allows at most 1<<22.
func (p *virtualProcess) PID() int { return 1<<30 + p.pid }
