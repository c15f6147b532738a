package clients

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

// TestCelery runs a real worker process. It covers countdown and ETA, remote control, revoked
// tasks, priorities, groups, chains, events, the rpc result backend and retries. It also checks
// that a second worker finishes a late-acknowledged task after the first is killed, and that a
// worker reconnects after a broker restart.
func TestCelery(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "python3-celery", python, "/usr/lib/python3/dist-packages/celery")
	broker := harness.Start(t)
	w := &worker{t: t, url: broker.URL(), app: "tasks", name: "worker"}
	t.Cleanup(w.kill)
	w.start()
	script{
		command: []string{python, "celery/features.py"},
		env:     w.env(),
		steps:   []string{"countdown", "inspect", "revoke", "priorities", "canvas", "events"},
	}.run(t)
	script{
		command: []string{python, "celery/driver.py", filepath.Join(t.TempDir(), "started")},
		env:     w.env(),
		steps:   []string{"result", "group", "retry", "acks-late", "reconnect"},
		handlers: map[string]func(){
			"kill-worker": func() { w.kill(); w.start() },
			"restart":     broker.Restart,
		},
	}.run(t)
}

// worker is a Celery worker process.
type worker struct {
	t        *testing.T
	url      string
	app      string // the module in the directory celery
	name     string
	python   string // the interpreter; by default, Debian's
	extraEnv []string
	cmd      *exec.Cmd
	log      *os.File
}

func (w *worker) env() []string {
	return append([]string{"AMQP_URL=" + w.url, "PYTHONDONTWRITEBYTECODE=1"}, w.extraEnv...)
}

func (w *worker) start() {
	log, err := os.Create(filepath.Join(w.t.TempDir(), "worker.log"))
	if err != nil {
		w.t.Fatal(err)
	}
	w.log = log
	w.cmd = exec.Command(cmp.Or(w.python, python), "-m", "celery", "-A", w.app, "worker", "--pool", "solo",
		"--loglevel", "INFO", "--without-gossip", "--without-mingle", "--hostname", w.name+"@localhost")
	w.cmd.Dir = "celery"
	w.cmd.Env = append(os.Environ(), w.env()...)
	w.cmd.Env = append(w.cmd.Env, "C_FORCE_ROOT=1")
	w.cmd.Stdout, w.cmd.Stderr = log, log
	w.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := w.cmd.Start(); err != nil {
		w.t.Fatalf("start the worker: %v", err)
	}
}

// kill kills the worker's process group, and prints the worker's log if the test has failed.
func (w *worker) kill() {
	if w.cmd == nil {
		return
	}
	_ = syscall.Kill(-w.cmd.Process.Pid, syscall.SIGKILL)
	_ = w.cmd.Wait() // "signal: killed"
	w.cmd = nil
	if text, err := os.ReadFile(w.log.Name()); err == nil && w.t.Failed() {
		w.t.Logf("worker log:\n%s", text)
	}
	w.log.Close()
}
