package program

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

// detachedFlag runs the node in the background. rabbitmq-server spells it with one dash, so
// rootArgs accepts that form too.
const detachedFlag = "--detached"

// detach runs this binary again in a new session, without detachedFlag, and returns when the child
// accepts clients. The child signals readiness with the systemd protocol (see notify). Its output
// goes to a file.
func (n *node) detach(context.Context) error {
	o, err := n.configure()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "leveret-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	ready, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "ready"), Net: "unixgram"})
	if err != nil {
		return err
	}
	defer ready.Close()
	log, err := openOutputFile(o)
	if err != nil {
		return err
	}
	defer log.Close()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := slices.DeleteFunc(slices.Clone(os.Args),
		func(s string) bool { return "-"+s == detachedFlag || s == detachedFlag })
	broker := &exec.Cmd{Path: self, Args: args, Stdout: log, Stderr: log,
		Env: append(os.Environ(), "NOTIFY_SOCKET="+filepath.Join(dir, "ready"))}
	startInNewSession(broker)
	if err := broker.Start(); err != nil {
		return err
	}
	go func() { // ends when the child or this process exits
		_ = broker.Wait() // the child's log has the cause
		ready.Close()
	}()
	for buf := make([]byte, 4096); ; {
		size, err := ready.Read(buf)
		if state := string(buf[:max(size, 0)]); state == readyNotification {
			return nil
		} else if err != nil || !strings.HasPrefix(state, "STATUS=") {
			return fmt.Errorf("the node failed to start; see %s", log.Name())
		}
	}
}

// openOutputFile opens the file for a detached node's standard output and standard error. That is
// NODE.log, or NODE.log.out if the node writes its own log file.
func openOutputFile(o config.Options) (*os.File, error) {
	name := filepath.Join(o.Log.Dir, cmp.Or(o.NodeName, "leveret")+".log")
	if o.Log.File.Enabled {
		name += ".out"
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o750); err != nil {
		return nil, err
	}
	return os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
}
