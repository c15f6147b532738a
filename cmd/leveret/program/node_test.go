//go:build unix

package program

import (
	"bufio"
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

// testNode is a node that runs in the test process. Its output is read line by line.
type testNode struct {
	t     *testing.T
	file  string // path of the configuration file
	lines chan string
	seen  []string
	stop  context.CancelFunc
	err   chan error
}

// ephemeralPorts avoids port conflicts with other nodes.
const ephemeralPorts = "listeners.tcp.1 = 127.0.0.1:0\nmanagement.tcp.port = 0\nprometheus.tcp.port = 0\n"

// startNode starts a node whose configuration file contains text.
func startNode(t *testing.T, text string, environ ...string) *testNode {
	t.Helper()
	dir := testkit.SocketDir(t)
	ctx, cancel := context.WithCancel(t.Context())
	r := &testNode{t: t, file: filepath.Join(dir, "rabbitmq.conf"), lines: make(chan string, 100), stop: cancel,
		err: make(chan error, 1)}
	r.writeConfig(text)
	out, in := io.Pipe()
	n := node{out: in, errOut: in, configure: func(changed ...config.Setting) (config.Options, error) {
		src := config.Sources{File: r.file, Environ: environ, Default: config.Default(), Flags: changed}
		src.Default.DataDir = filepath.Join(dir, "data")
		return config.Load(src)
	}}
	go func() {
		r.err <- n.run(ctx)
		in.Close()
	}()
	go func() { // ends when the node's output is closed
		for s := bufio.NewScanner(out); s.Scan(); {
			r.lines <- s.Text()
		}
		close(r.lines)
	}()
	t.Cleanup(func() {
		cancel()
		for range r.lines { // drain until the node has exited
		}
	})
	return r
}

func (r *testNode) writeConfig(text string) {
	r.t.Helper()
	if err := os.WriteFile(r.file, []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

// await reads output until a line contains text, and returns that line.
func (r *testNode) await(text string) string {
	r.t.Helper()
	limit := time.After(time.Minute) // reached only if the node is stuck
	for {
		select {
		case line, ok := <-r.lines:
			r.seen = append(r.seen, line)
			if strings.Contains(line, text) {
				return line
			}
			if !ok {
				r.t.Fatalf("the node exited without printing %q:\n%s", text, strings.Join(r.seen, "\n"))
			}
		case <-limit:
			r.t.Fatalf("timed out waiting for %q in\n%s", text, strings.Join(r.seen, "\n"))
		}
	}
}

// TestStopWhileWaiting checks that a node that waits for its peers shuts down without an error.
func TestStopWhileWaiting(t *testing.T) {
	r := startNode(t,
		ephemeralPorts+"cluster.listen = 127.0.0.1:0\ncluster.seeds.1 = 127.0.0.1:1\ncluster.secret = s\n")
	r.await("config file(s)")
	r.stop()
	r.await("[notice] <0.1.0> SIGTERM received - shutting down")
	if err := <-r.err; err != nil {
		t.Error(err)
	}
}

// TestBootLines checks that the startup lines appear in RabbitMQ's order, and that the node accepts
// clients after the last one.
func TestBootLines(t *testing.T) {
	r := startNode(t, ephemeralPorts+"hipe_compile = false\nenabled_plugins = rabbitmq_management, rabbitmq_stream\n"+
		"stream.listeners.tcp.1 = 127.0.0.1:0")
	var addr string
	for _, want := range []string{
		"  Starting broker...",
		"[info] <0.1.0> Starting RabbitMQ",
		"[info] <0.1.0> config file(s) : " + r.file,
		"[warning] <0.1.0> " + r.file + ":4: hipe_compile is ignored",
		"[info] <0.1.0> Ready to start client connection listeners",
		"[info] <0.1.0> started TCP listener on 127.0.0.1:",
		"[info] <0.1.0> started Stream TCP listener on 127.0.0.1:",
		" completed with 2 plugins.",
		"[info] <0.1.0> Server startup complete; 2 plugins started.",
		"[info] <0.1.0>  * rabbitmq_management",
		"[info] <0.1.0>  * rabbitmq_stream",
	} {
		if line := r.await(want); strings.Contains(want, "started TCP") {
			addr = line[strings.LastIndex(line, " ")+1:]
		}
	}
	c, err := amqp.Dial("amqp://guest:guest@" + addr + "/")
	if err != nil {
		t.Fatal(err)
	}
	r.await("user 'guest' authenticated and granted access to vhost '/'")
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	r.await("closing AMQP connection <0.2.0> (127.0.0.1:")
	r.stop()
	r.await("[notice] <0.1.0> SIGTERM received - shutting down")
	if err := <-r.err; err != nil {
		t.Error(err)
	}
}

// TestReadyWithoutConsole checks that the "startup complete" line is printed even if the console
// log level is error.
func TestReadyWithoutConsole(t *testing.T) {
	r := startNode(t, ephemeralPorts+"log.console.level = error")
	if line := r.await("Server startup complete"); line != "Server startup complete; 0 plugins started." {
		t.Errorf("got %q", line)
	}
	if slices.ContainsFunc(r.seen, func(line string) bool { return strings.Contains(line, "[info]") }) {
		t.Errorf("got\n%s", strings.Join(r.seen, "\n"))
	}
}

// TestReload checks that SIGHUP applies a valid configuration and ignores an invalid one.
func TestReload(t *testing.T) {
	const listener = ephemeralPorts + "log.file = x.log\n"
	r := startNode(t, listener)
	r.await("Server startup complete")
	hangup := func() {
		t.Helper()
		if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	r.writeConfig(listener + "log.levl = error\n")
	hangup()
	r.await("[error] <0.1.0> configuration reload failed: " + r.file +
		":5: unknown key log.levl; did you mean log.level?")
	moved := filepath.Join(filepath.Dir(r.file), "data", "logs", "x.log")
	if err := os.Rename(moved, moved+".old"); err != nil {
		t.Fatal(err)
	}
	r.writeConfig(listener + "log.default.level = notice\n")
	hangup()
	r.await("[notice] <0.1.0> configuration reloaded")
	r.stop()
	r.await("[notice] <0.1.0> SIGTERM received")
	if err := <-r.err; err != nil {
		t.Error(err)
	}
	for _, line := range r.seen[slices.IndexFunc(r.seen,
		func(s string) bool { return strings.Contains(s, "reload failed") }):] {
		if strings.Contains(line, "[info]") {
			t.Errorf("info line logged after the level was raised: %s", line)
		}
	}
	if text, err := os.ReadFile(moved); err != nil || !strings.Contains(string(text), "SIGTERM received") {
		t.Errorf("the new log file: %v, %q", err, text)
	}
}

// TestLogExchange checks that a queue bound to the log and event exchanges receives from both.
func TestLogExchange(t *testing.T) {
	r := startNode(t, ephemeralPorts+"log.exchange = true\nenabled_plugins = rabbitmq_event_exchange")
	line := r.await("started TCP listener on ")
	r.await("Server startup complete")
	ch := client.Open(t, "amqp://guest:guest@"+line[strings.LastIndex(line, " ")+1:]+"/")
	q, err := ch.QueueDeclare("", false, true, true, false, nil)
	if err != nil {
		t.Fatal(err)
	}
	for exchange, key := range map[string]string{"amq.rabbitmq.log": "info",
		"amq.rabbitmq.event": "connection.created"} {
		ch.Bind(q.Name, key, exchange)
	}
	deliveries := ch.Deliveries(q.Name, true)
	other, err := amqp.Dial("amqp://guest:guest@" + line[strings.LastIndex(line, " ")+1:] + "/")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	seen := map[string]bool{}
	for d := range deliveries {
		if seen[d.RoutingKey] = true; seen["info"] && seen["connection.created"] {
			return
		}
	}
	t.Errorf("received only %v", seen)
}
