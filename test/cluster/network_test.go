package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// namespaceEnv is the environment variable that is set once the tests run in their own network
// namespace.
const namespaceEnv = "LEVERET_CLUSTER_NETWORK"

// TestMain runs the test binary again in new network and mount namespaces, which isolate the tests
// from the host.
func TestMain(m *testing.M) {
	if os.Getenv(namespaceEnv) != "" {
		if err := createBridges(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(m.Run())
	}
	if os.Getuid() != 0 || exec.Command("unshare", "-n", "true").Run() != nil {
		fmt.Fprintln(os.Stderr, "the cluster tests create network namespaces: run them as root, on a system where `unshare -n true` succeeds")
		os.Exit(1)
	}
	cmd := exec.Command("unshare", append([]string{"-n", "-m", "--"}, os.Args...)...)
	cmd.Env = append(os.Environ(), namespaceEnv+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Run(); err != nil {
		if e := new(exec.ExitError); errors.As(err, &e) {
			os.Exit(max(e.ExitCode(), 1))
		}
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// The address prefixes of the two networks. Each is a bridge: one connects clients to nodes, and
// the other connects the nodes to each other.
const (
	clientSubnet = "10.77.0."
	nodeSubnet   = "10.78.0."
)

func createBridges() error {
	return sh(`ip link set lo up
		ip link add clients type bridge; ip addr add ` + clientSubnet + `1/24 dev clients; ip link set clients up
		ip link add nodes type bridge; ip link set nodes up`)
}

// sh runs shell commands, one per line, and stops at the first failure.
func sh(script string) error {
	out, err := exec.Command("sh", "-ec", strings.ReplaceAll(script, "\n", ";")).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", strings.TrimSpace(script), err, out)
	}
	return nil
}

var (
	addressMu   sync.Mutex // guards nextAddress
	nextAddress = 2        // 1 belongs to the bridges
)

// reserveAddresses returns the first of count consecutive numbers for newNamespace. Numbers are
// reused only after all others were used, by when their tests have long ended.
func reserveAddresses(count int) (first int) {
	addressMu.Lock()
	defer addressMu.Unlock()
	if nextAddress+count > 255 {
		nextAddress = 2
	}
	first, nextAddress = nextAddress, nextAddress+count
	return first
}

// namespace is the network namespace of one node.
type namespace struct {
	t      testing.TB
	number int
	holder *exec.Cmd // the process that keeps the namespace alive
}

// newNamespace creates a namespace and connects it to both networks. number is the last byte of its
// addresses.
func newNamespace(t testing.TB, number int) *namespace {
	t.Helper()
	ns := &namespace{t: t, number: number, holder: exec.Command("unshare", "-n", "sh", "-c", "echo; read end")}
	stdin, err := ns.holder.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	ready, err := ns.holder.StdoutPipe()
	if err == nil {
		err = ns.holder.Start()
	}
	if err == nil {
		_, err = ready.Read(make([]byte, 1)) // the process prints a line once the namespace exists
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stdin.Close()
		_ = ns.holder.Wait()
		// The kernel would remove the interfaces too, but only after a delay.
		_ = sh(fmt.Sprintf("ip link del clients%d; ip link del nodes%d", number, number))
	})
	pid := ns.holder.Process.Pid
	for _, at := range []struct{ bridge, network string }{{"clients", clientSubnet}, {"nodes", nodeSubnet}} {
		hostEnd, nodeEnd := fmt.Sprint(at.bridge, number), at.bridge
		ns.shell(fmt.Sprintf(`ip link add %s type veth peer name %s netns %d
			ip link set %s master %s up
			nsenter -t %d -n sh -ec 'ip link set lo up; ip addr add %s%d/24 dev %s; ip link set %s up'`,
			hostEnd, nodeEnd, pid, hostEnd, at.bridge, pid, at.network, number, nodeEnd, nodeEnd))
	}
	return ns
}

func (ns *namespace) shell(script string) {
	ns.t.Helper()
	if err := sh(script); err != nil {
		ns.t.Fatal(err)
	}
}

// partition disconnects the node from the other nodes, and heal reconnects it. Clients stay
// connected.
func (ns *namespace) partition() { ns.shell(fmt.Sprintf("ip link set nodes%d down", ns.number)) }
func (ns *namespace) heal()      { ns.shell(fmt.Sprintf("ip link set nodes%d up", ns.number)) }

// commandPrefix returns the words that run a command inside the namespace.
func (ns *namespace) commandPrefix() []string {
	return []string{"nsenter", "-t", fmt.Sprint(ns.holder.Process.Pid), "-n", "--"}
}

// eventually polls f until it returns true, and fails the test after a minute. what describes the
// awaited condition.
func eventually(t testing.TB, what string, f func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !f(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}
