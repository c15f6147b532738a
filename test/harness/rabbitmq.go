package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

// RabbitMQ is a RabbitMQ node on loopback, with its own data directory, node name and epmd.
type RabbitMQ struct {
	Address     string   // host:port of the AMQP listener
	Environment []string // environment for running this node's CLI tools, which are on its PATH
	process     *process
	log         *output
}

// RabbitOptions configure how RabbitMQ is started.
type RabbitOptions struct {
	ConfigFile string // path of rabbitmq.conf; "" means none
	Plugins    string // comma-separated plugins to enable
	Version4   bool   // run the RabbitMQ that test/rabbitmq4.sh names
}

// StartRabbitMQ starts a RabbitMQ node. Without Version4, it uses the script that RABBITMQ_SERVER
// names, else the installed RabbitMQ, else the one that test/rabbitmq.sh has unpacked, and fails the
// test if it finds none. The node is killed when the test ends.
func StartRabbitMQ(t testing.TB, o RabbitOptions) *RabbitMQ {
	t.Helper()
	find := rabbitScript
	if o.Version4 {
		find = rabbit4Script
	}
	script, err := find()
	if err != nil {
		t.Fatal(err)
	}
	if script == "" {
		t.Fatal("RabbitMQ is missing: run test/rabbitmq.sh, or set RABBITMQ_SERVER to the path of a rabbitmq-server")
	}
	dir, port := t.TempDir(), testkit.ReservePort(t)
	if o.ConfigFile == "" {
		o.ConfigFile = filepath.Join(dir, "rabbitmq.conf")
	}
	if err := os.WriteFile(filepath.Join(dir, "plugins"), []byte("["+o.Plugins+"]."), 0o600); err != nil {
		t.Fatal(err)
	}
	r := &RabbitMQ{Address: "127.0.0.1:" + port, log: newOutput()}
	path := filepath.Dir(script)
	if o.Version4 { // a conda environment, which has its own Erlang
		path += ":" + filepath.Join(path, "lib/rabbitmq/sbin") + ":" + filepath.Join(path, "bin")
	}
	r.Environment = append(environment(), "PATH="+path+":"+os.Getenv("PATH"), "HOME="+dir,
		"ERL_EPMD_PORT="+testkit.ReservePort(t), "ERL_EPMD_ADDRESS=127.0.0.1", "ERL_CRASH_DUMP_SECONDS=0",
		"RABBITMQ_NODENAME=test"+port+"@localhost", "RABBITMQ_NODE_PORT="+port, "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1",
		"RABBITMQ_DIST_PORT="+testkit.ReservePort(t), "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_MNESIA_BASE="+filepath.Join(dir, "data"), "RABBITMQ_LOG_BASE="+filepath.Join(dir, "log"),
		"RABBITMQ_PID_FILE="+filepath.Join(dir, "pid"), "RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(dir, "plugins"),
		"RABBITMQ_CONF_ENV_FILE=/dev/null", "RABBITMQ_CONFIG_FILE="+strings.TrimSuffix(o.ConfigFile, ".conf"),
		"RUNNING_UNDER_SYSTEMD=true") // the script then execs the node, so signals reach it
	cmd := exec.Command(script)
	cmd.Env, cmd.Dir = r.Environment, dir
	if r.process, err = launch(cmd, r.log); err != nil {
		t.Fatalf("start RabbitMQ: %v", err)
	}
	t.Cleanup(func() { r.cleanup(t) })
	r.await(t)
	return r
}

// rabbitScript returns the path of rabbitmq-server, or "" if it finds none.
func rabbitScript() (string, error) {
	if named := os.Getenv("RABBITMQ_SERVER"); named != "" {
		return filepath.Abs(named)
	}
	root, err := moduleRoot()
	if err != nil {
		return "", err
	}
	for _, path := range []string{"/usr/lib/rabbitmq/bin/rabbitmq-server", filepath.Join(root, "bin/rabbitmq/rabbitmq-server")} {
		switch _, err := os.Stat(path); {
		case err == nil:
			return path, nil
		case !errors.Is(err, os.ErrNotExist):
			return "", fmt.Errorf("look for RabbitMQ: %w", err)
		}
	}
	return "", nil
}

// rabbit4Script returns the path of RabbitMQ 4's rabbitmq-server. The first call on a machine needs a network.
func rabbit4Script() (string, error) {
	root, err := moduleRoot()
	if err != nil {
		return "", err
	}
	cmd := exec.Command(filepath.Join(root, "test/rabbitmq4.sh"))
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("RabbitMQ 4 is missing: run test/rabbitmq4.sh: %w", err)
	}
	return filepath.Abs(strings.TrimSpace(string(out)))
}

// Ctl runs rabbitmqctl for the node, and fails the test if the command fails.
func (r *RabbitMQ) Ctl(t testing.TB, arguments ...string) {
	t.Helper()
	cmd := exec.Command("sh", append([]string{"-c", `rabbitmqctl "$@"`, "sh"}, arguments...)...) // on the node's PATH
	cmd.Env = r.Environment
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("rabbitmqctl %s: %v: %s", strings.Join(arguments, " "), err, out)
	}
}

// await waits until the node has booted.
func (r *RabbitMQ) await(t testing.TB) {
	t.Helper()
	const timeout = 2 * processTimeout
	for deadline := time.After(timeout); ; {
		text, more := r.log.after(0)
		if strings.Contains(text, "completed with") {
			return
		}
		select {
		case <-more:
		case <-r.process.done:
			t.Fatalf("RabbitMQ exited during startup:\n%s", r.log.tail(logLines))
		case <-deadline:
			t.Fatalf("RabbitMQ did not start within %v:\n%s", timeout, r.log.tail(logLines))
		}
	}
}

// cleanup kills the node and its epmd. The node's data is discarded, so it needs no clean shutdown.
func (r *RabbitMQ) cleanup(t testing.TB) {
	_ = r.process.Signal(syscall.SIGKILL) // fails if the node has already exited
	if !Wait(r.process, processTimeout) {
		t.Errorf("RabbitMQ is still running %v after SIGKILL", processTimeout)
	}
	epmd := exec.Command("sh", "-c", "epmd -kill") // sh searches the node's PATH
	epmd.Env = r.Environment
	if out, err := epmd.CombinedOutput(); err != nil {
		t.Errorf("stop epmd: %v: %s", err, out)
	}
	if t.Failed() {
		t.Logf("output of RabbitMQ:\n%s", r.log.tail(logLines))
	}
}
