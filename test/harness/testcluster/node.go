package testcluster

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// Node is a broker on a machine of its own, with the default ports. In virtual time, Kill is a power
// cut: it also discards or tears the writes that were not fsynced.
type Node struct {
	*harness.Broker
	Machine
	Number     int
	ConfigFile string

	t       testing.TB
	environ []string
	http    http.Client // keeps its connections, which still work while a drain suspends the listeners
}

// NewNode returns a node that has not started. number comes from Reserve, and environ holds
// variables for the node and its CLI tools.
func NewNode(t testing.TB, number int, environ ...string) *Node {
	t.Helper()
	n := &Node{t: t, Number: number, ConfigFile: filepath.Join(t.TempDir(), "leveret.conf"), environ: environ}
	dir := t.TempDir()
	if Virtual() {
		n.Machine = newVirtualMachine(t, number, dir)
	} else {
		n.Machine = newNamespace(t, number, dir)
	}
	n.Broker = harness.Prepare(t, harness.Options{Dir: dir, Host: n.ClientIP(), Port: "5672",
		Executor: n.Machine, Environ: environ,
		Arguments: []string{"--config", n.ConfigFile, "--http", n.API(), "--metrics", n.ClientIP() + ":15692"}})
	n.Configure("")
	n.http = http.Client{Timeout: commandTimeout,
		Transport: &http.Transport{DialContext: testkit.DialContext, DisableCompression: true}}
	t.Cleanup(n.http.CloseIdleConnections)
	t.Cleanup(func() { Keep(t, n.NodeIP()+".log", n.Output) })
	return n
}

// ClusterConfig returns the configuration of node i in a cluster of count nodes. first comes from Reserve.
func ClusterConfig(first, i, count int, secret string) string {
	text := fmt.Sprintf("node_name = n%d@%s\ncluster.listen = %[2]s:25672\ncluster.secret = %s\n", i, NodeIP(first+i), secret)
	for k := range count {
		text += fmt.Sprintf("cluster.seeds.%d = %s:25672\n", k+1, NodeIP(first+k))
	}
	return text
}

// Keep saves a file with the given contents if the test has failed or -logs is set.
func Keep(t testing.TB, name string, contents func() string) {
	if !t.Failed() && *logsDir == "" {
		return
	}
	dir := cmp.Or(*logsDir, filepath.Join(os.TempDir(), fmt.Sprint("leveret-logs-", os.Getpid())))
	if dir = filepath.Join(dir, t.Name()); Virtual() {
		dir += fmt.Sprint("-", Seed()) // repetitions have the same addresses
	}
	file := filepath.Join(dir, name)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(file, []byte(contents()), 0o600)); err != nil {
		t.Error(err)
	}
	t.Log("saved", file)
}

// ClientIP returns the address at which clients reach the node.
func (n *Node) ClientIP() string { return ClientIP(n.Number) }

// NodeIP returns the address at which other nodes reach the node.
func (n *Node) NodeIP() string { return NodeIP(n.Number) }

// API returns the address of the management API.
func (n *Node) API() string { return n.ClientIP() + ":15672" }

// Configure writes the configuration for the next start.
func (n *Node) Configure(text string) {
	n.t.Helper()
	if err := os.WriteFile(n.ConfigFile, []byte("loopback_users = none\n"+text), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// Freeze suspends the node's process until Thaw. Virtual time cannot stop for one node, so there the
// node's sockets and disk stop, but its timers still fire.
func (n *Node) Freeze() { n.Signal(syscall.SIGSTOP) }

// Thaw ends Freeze.
func (n *Node) Thaw() { n.Signal(syscall.SIGCONT) }

// commandTimeout is exceeded only by a stuck command or request.
const commandTimeout = 2 * time.Minute

// Request sends an HTTP request as guest, for example to ":15672/api/nodes". If the status is 300 or
// higher, it returns an error that contains the response body.
func (n *Node) Request(method, portAndPath, body string) ([]byte, error) {
	r, err := http.NewRequest(method, "http://guest:guest@"+n.ClientIP()+portAndPath, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := n.http.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	responseBody, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= 300 {
		err = fmt.Errorf("%s: %s", response.Status, responseBody)
	}
	return responseBody, err
}

// ExitCode is the error of a command that has failed.
type ExitCode int

// Error implements error.
func (c ExitCode) Error() string { return fmt.Sprint("exit status ", int(c)) }

// CLI runs leveret with the given arguments on the node's machine, and returns the combined output. A tool
// finds the node through the argument --data-dir with the value Dir().
func (n *Node) CLI(arguments ...string) (string, error) {
	return n.StartCLI(harness.Program{Arguments: arguments})()
}

// StartCLI starts a command on the node's machine. wait returns the result, as CLI does.
func (n *Node) StartCLI(p harness.Program) (wait func() (string, error)) {
	var output strings.Builder
	p.Output, p.Environ = &output, append([]string{"HOME=" + n.Dir()}, n.environ...)
	process, err := n.Execute(p)
	return func() (string, error) {
		if err != nil {
			return "", err
		}
		if !harness.Wait(process, commandTimeout) {
			return "", errors.Join(fmt.Errorf("no result after %v", commandTimeout), process.Signal(syscall.SIGKILL))
		}
		if code := process.ExitCode(); code != 0 {
			return output.String(), ExitCode(code)
		}
		return output.String(), nil
	}
}
