package testcluster

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// isolatedVariable is set once the tests run in their own namespaces.
const isolatedVariable = "LEVERET_CLUSTER_NETWORK"

// isolateNetwork restarts the test binary in new network and mount namespaces. There it creates one
// bridge for the clients and one for the nodes. Their MAC addresses are fixed. Otherwise a bridge takes the lowest
// one among its ports, and each change of it interrupts the clients of parallel tests until an ARP entry expires.
func isolateNetwork() error {
	if os.Getenv(isolatedVariable) != "" {
		return sh(`ip link set lo up
			ip link add clients address 02:00:00:00:01:01 type bridge
			ip addr add %s/24 dev clients; ip link set clients up
			ip link add nodes address 02:00:00:00:01:02 type bridge
			ip addr add %s/24 dev nodes; ip link set nodes up`,
			ClientIP(clientsNumber), NodeIP(clientsNumber))
	}
	unshare, err := exec.LookPath("unshare")
	if err = cmp.Or(err, sh("unshare -n true")); err != nil {
		return err
	}
	return syscall.Exec(unshare, append([]string{unshare, "-n", "-m", "--"}, os.Args...),
		append(os.Environ(), isolatedVariable+"=1"))
}

// sh runs shell commands, and stops at the first failure.
func sh(format string, arguments ...any) error {
	script := fmt.Sprintf(format, arguments...)
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return nil
}

// namespace implements Machine with a network namespace.
type namespace struct {
	t          testing.TB
	number     int
	dir        string
	holder     int    // the process that keeps the namespace alive
	hosts      string // replaces /etc/hosts unless it is empty
	adjustable string // the binary with an adjustable clock, while it is selected
}

func newNamespace(t testing.TB, number int, dir string) Machine {
	t.Helper()
	ns, holder := &namespace{t: t, number: number, dir: dir}, exec.Command("cat")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	stdin, err := holder.StdinPipe()
	ns.must(cmp.Or(err, holder.Start()))
	t.Cleanup(func() {
		// The kernel would remove the interfaces too, but only after a delay.
		ns.must(errors.Join(sh("ip link del clients%d; ip link del nodes%[1]d", number), stdin.Close(), holder.Wait()))
	})
	ns.holder = holder.Process.Pid
	for bridge, ip := range map[string]string{"clients": ClientIP(number), "nodes": NodeIP(number)} {
		ns.must(sh(`ip link add %[1]s%[2]d type veth peer name %[1]s netns %[3]d
			ip link set %[1]s%[2]d master %[1]s up
			ip neigh flush to %[4]s
			nsenter -t %[3]d -n sh -ec 'ip link set lo up; ip addr add %[4]s/24 dev %[1]s; ip link set %[1]s up'`,
			bridge, number, ns.holder, ip))
	}
	return ns
}

func (ns *namespace) must(err error) {
	ns.t.Helper()
	if err != nil {
		ns.t.Fatal(err)
	}
}

func (ns *namespace) Execute(p harness.Program) (harness.Process, error) {
	prefix := harness.Under{"nsenter", "-t", strconv.Itoa(ns.holder), "-n", "--"}
	if ns.hosts != "" {
		prefix = append(prefix, "unshare", "-m", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`,
			ns.dir+".hosts")
	}
	p.Binary = cmp.Or(p.Binary, ns.adjustable)
	return prefix.Execute(p)
}

func (ns *namespace) Listen(address string) (l net.Listener, err error) {
	target, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", ns.holder))
	if err != nil {
		return nil, err
	}
	defer target.Close()
	var entering sync.WaitGroup
	entering.Go(func() {
		runtime.LockOSThread() // never unlocked, so that no other goroutine runs in the namespace
		if err = unix.Setns(int(target.Fd()), unix.CLONE_NEWNET); err == nil {
			l, err = net.Listen("tcp", address)
		}
	})
	entering.Wait()
	return l, err
}

func (ns *namespace) AddHostName(name, ip string) {
	ns.hosts += ip + " " + name + "\n"
	ns.must(os.WriteFile(ns.dir+".hosts", []byte(ns.hosts), 0o644))
}

func (ns *namespace) Partition() { ns.must(sh("ip link set nodes%d down", ns.number)) }
func (ns *namespace) Heal()      { ns.must(sh("ip link set nodes%d up", ns.number)) }

func (ns *namespace) DropPacketsTo(ip string) (heal func()) {
	ns.must(sh("nsenter -t %d -n ip neigh replace %s lladdr 02:00:00:00:00:01 dev nodes nud permanent", ns.holder, ip))
	return func() { ns.must(sh("nsenter -t %d -n ip neigh del %s dev nodes", ns.holder, ip)) }
}

// LimitBandwidth uses a small burst, because the burst also lengthens the queue that all connections share.
func (ns *namespace) LimitBandwidth(megabits int) (restore func()) {
	ns.must(sh("tc qdisc replace dev nodes%d root tbf rate %dmbit burst 8k latency 50ms", ns.number, megabits))
	return func() { ns.must(sh("tc qdisc del dev nodes%d root", ns.number)) }
}

func (ns *namespace) DelaySyncs(p harness.Process, delay time.Duration) (restore func()) {
	output, err := os.CreateTemp(ns.t.TempDir(), "strace")
	ns.must(err)
	tracer, err := harness.Under{}.Execute(harness.Program{Binary: "strace", Output: output,
		Arguments: []string{"-f", "-o", os.DevNull, "-e", "trace=fsync,fdatasync", "-e", "signal=none", "-e",
			fmt.Sprint("inject=fsync,fdatasync:delay_enter=", delay.Microseconds()), "-p", strconv.Itoa(p.PID())}})
	ns.must(err)
	restore = sync.OnceFunc(func() {
		_ = tracer.Signal(syscall.SIGKILL) // it has already exited if the node has
		<-tracer.Done()
		output.Close()
	})
	ns.t.Cleanup(restore)
	// strace attaches to one thread after another, and reports the process when it has them all.
	testkit.Eventually(ns.t, "strace attaches", func() bool {
		text, err := os.ReadFile(output.Name())
		return err == nil && strings.Contains(string(text), fmt.Sprintf("Process %d attached", p.PID()))
	})
	return restore
}

func (ns *namespace) UseSmallDisk() {
	ns.must(syscall.Mount("tmpfs", ns.dir, "tmpfs", 0, "size=768m"))
	ns.t.Cleanup(func() { ns.must(syscall.Unmount(ns.dir, syscall.MNT_DETACH)) })
}

// FillDisk refuses a directory that is not a mount point, so that it never fills the machine's disk.
func (ns *namespace) FillDisk() {
	ns.must(sh("cd %q; mountpoint .; dd if=/dev/zero of=ballast bs=1M oflag=append conv=notrunc || true", ns.dir))
}

func (ns *namespace) FreeDisk() { ns.must(os.Remove(filepath.Join(ns.dir, "ballast"))) }

func (ns *namespace) UseAdjustableClock(on bool) {
	if ns.adjustable = ""; on {
		path, err := steppableBinary()
		ns.must(err)
		ns.adjustable = path
	}
}

func (ns *namespace) SetClockOffset(offset time.Duration) {
	f, err := os.OpenFile(ns.dir+".clock", os.O_CREATE|os.O_WRONLY, 0o644) // truncating it would break the mapping
	ns.must(err)
	_, err = f.Write(binary.NativeEndian.AppendUint64(nil, uint64(offset/time.Second)))
	ns.must(errors.Join(err, f.Close()))
}
