package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// faults are the failures of nodes, links, disks and clocks.
var faults = []fault{ // read-only
	{name: "kill", do: func(f *faulty) {
		n := f.any()
		n.Kill()
		f.goOn(n)
		n.Start()
	}},
	{name: "kill-all", do: func(f *faulty) { f.killAndStart(f.nodes...) }},
	{name: "restart", do: func(f *faulty) { f.any().Restart() }},
	{name: "freeze", do: func(f *faulty) {
		n := f.any()
		n.freeze()
		defer n.thaw()
		f.goOn(n)
		f.rest(15)
	}},
	{name: "frozen-successor", do: func(f *faulty) { // a stopping leader may hand over to the frozen node
		defer f.take(time.Now()) // the restarted node has no connection to the frozen node, and may become the leader
		n := f.any()
		other := f.besides(n)
		other.freeze()
		defer other.thaw()
		n.Restart()
		f.goOn(other)
	}},
	{name: "partition", do: func(f *faulty) {
		n := f.any()
		n.cut()
		defer n.mend()
		f.goOn(n)
		f.rest(30)
	}},
	{name: "one-way", do: func(f *faulty) {
		n, outgoing := f.any(), f.random.IntN(2) == 0
		f.note("drop outgoing packets (else incoming): %v", outgoing)
		for _, other := range f.nodes {
			if outgoing {
				defer n.hide(other)()
			} else {
				defer other.hide(n)()
			}
		}
		f.goOn(n)
		f.rest(30)
	}},
	{name: "partial", do: func(f *faulty) { // two nodes cannot reach each other, and both reach the rest
		n := f.any()
		other := f.besides(n)
		defer n.hide(other)()
		defer other.hide(n)()
		f.goOn(n, other)
		f.rest(15)
	}},
	{name: "slow-link", connected: true, do: func(f *faulty) {
		n, rate := f.any(), []string{"20mbit", "50mbit", "100mbit"}[f.random.IntN(3)]
		f.note("receives at most %s", rate)
		n.do(fmt.Sprintf("tc qdisc replace dev nodes%d root tbf rate %s burst 128k latency 50ms", n.number, rate))
		defer n.do(fmt.Sprintf("tc qdisc del dev nodes%d root", n.number))
		f.goOn(n)
		f.rest(20)
	}},
	{name: "slow-disk", connected: true, do: func(f *faulty) {
		n := f.any()
		defer f.delaySyncs(n, time.Duration(50+f.random.IntN(950))*time.Millisecond)()
		f.goOn(n)
		f.rest(10)
	}},
	{name: "stalled-disk", do: func(f *faulty) {
		n := f.any()
		defer f.delaySyncs(n, 10*time.Minute)()
		f.goOn(n)
		f.rest(15)
	}},
	{name: "full-disk", do: func(f *faulty) { f.fill(f.any()) }},
	{name: "full-disks", do: func(f *faulty) { f.fill(f.nodes...) }},
	{name: "clock-step", do: (*faulty).stepClock},
	{name: "clock-restore", do: (*faulty).restoreWithEarlierClock},
}

// any picks a node.
func (f *faulty) any() *node {
	f.t.Helper()
	return f.oneOf(f.nodes)
}

// besides picks a node other than the given ones.
func (f *faulty) besides(taken ...*node) *node {
	f.t.Helper()
	return f.oneOf(slices.DeleteFunc(slices.Clone(f.nodes), func(n *node) bool { return slices.Contains(taken, n) }))
}

func (f *faulty) oneOf(nodes []*node) *node {
	f.t.Helper()
	n := nodes[f.random.Uint32()%uint32(len(nodes))]
	f.note("picked %s", f.nameOf(n))
	return n
}

// rest lets a fault last for a random time of up to most seconds. With -short it lasts one second.
func (f *faulty) rest(most int) {
	f.t.Helper()
	seconds := 1 + f.random.IntN(most)
	if testing.Short() {
		seconds = 1
	}
	f.note("lasts %d s more", seconds)
	time.Sleep(time.Duration(seconds) * time.Second)
}

// killAndStart kills the nodes together and starts them again.
func (f *faulty) killAndStart(nodes ...*node) {
	for _, n := range nodes {
		n.Kill()
	}
	f.startAll(nodes...)
}

func (f *faulty) startAll(nodes ...*node) {
	for _, n := range nodes {
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
}

// hide drops all packets from the node to another node until mend is called.
func (n *node) hide(other *node) (mend func()) {
	if n == other {
		return func() {}
	}
	at := fmt.Sprintf("nsenter -t %d -n ip neigh", n.keeper.Process.Pid)
	n.do(fmt.Sprintf("%s replace %s%d lladdr 02:00:00:00:00:01 dev nodes nud permanent", at, forNodes, other.number))
	return func() { n.do(fmt.Sprintf("%s del %s%d dev nodes", at, forNodes, other.number)) }
}

// small mounts a small file system on the node's data directory.
func (n *node) small() {
	n.do(fmt.Sprintf("mkdir -p %s; mount -t tmpfs -o size=768m tmpfs %s", n.Dir(), n.Dir()))
	n.t.Cleanup(func() { n.do("umount -l " + n.Dir()) })
}

// fill leaves no free space on the nodes' small disks for a while. It keeps taking the space that a node releases.
func (f *faulty) fill(nodes ...*node) {
	for range 3 {
		for _, n := range nodes {
			n.do(fmt.Sprintf("dd if=/dev/zero of=%s/ballast bs=1M oflag=append conv=notrunc 2>/dev/null || true", n.Dir()))
		}
		f.rest(3)
	}
	for _, n := range nodes {
		n.do("rm " + n.Dir() + "/ballast")
	}
}

// delaySyncs uses strace to delay each fsync and fdatasync of a node until restore is called.
func (f *faulty) delaySyncs(n *node, delay time.Duration) (restore func()) {
	f.t.Helper()
	f.note("each fsync of %s takes %v", f.nameOf(n), delay)
	tracer := exec.Command("strace", "-qq", "-f", "-o", os.DevNull, "-e", "trace=fsync,fdatasync", "-e", "signal=none",
		"-e", fmt.Sprintf("inject=fsync,fdatasync:delay_enter=%d", delay.Microseconds()), "-p", strconv.Itoa(n.PID()))
	tracer.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := tracer.Start(); err != nil {
		f.t.Fatalf("start strace (test/setup.sh installs it): %v", err)
	}
	restore = sync.OnceFunc(func() {
		_ = tracer.Process.Kill() // it has already exited if the node has
		_ = tracer.Wait()
	})
	f.t.Cleanup(restore)
	f.await("strace attaches", func() error {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
		if err == nil && strings.Contains(string(status), "TracerPid:\t0\n") {
			err = fmt.Errorf("process %d is not traced", n.PID())
		}
		return err
	})
	return restore
}
