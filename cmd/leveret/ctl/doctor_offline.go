package ctl

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/server"
)

// findNode fetches the node's information. If no node responds and the data directory does not
// exist, it tries the other common data directories, such as that of the container image.
func (d *diagnosis) findNode() (err error) {
	d.info, err = d.run.nodeInfo()
	var unreachable *unreachableError
	if !errors.As(err, &unreachable) {
		return err
	}
	here := filepath.Dir(d.location.Socket)
	if _, missing := os.Stat(here); !errors.Is(missing, fs.ErrNotExist) {
		return err
	}
	dir, asRabbitMQ := d.otherDataDir()
	if dir == "" {
		return err
	}
	d.banner("%s does not exist. Checking %s instead ...", here, dir)
	d.dataDir, d.asRabbitMQ, d.location.Socket = dir, asRabbitMQ, filepath.Join(dir, "ctl.sock")
	if d.api, err = newAPIClient(d.cmd.Context(), "", d.location.Socket, d.timeout()); err == nil {
		d.info, err = d.run.nodeInfo()
	}
	return err
}

// checkOffline reports why no node responds on this machine.
func (d *diagnosis) checkOffline(unreachable *unreachableError) {
	dir := filepath.Dir(d.location.Socket)
	locked, err := server.Inspect(dir)
	switch {
	case errors.Is(err, fs.ErrPermission):
		d.addAccessDenied(dir, err)
	case errors.Is(unreachable, fs.ErrPermission):
		d.addAccessDenied(dir, unreachable)
	case unreachable.isStarting():
		d.addFinding("not_answering", startPeersAdvice, "%v", unreachable)
	case locked:
		d.addFinding("not_answering", "wait for the node to finish starting, and check its log",
			"a process has locked %s but does not respond on %s", dir, d.location.Socket)
	case !exists(filepath.Join(dir, "meta.db")) && !exists(filepath.Join(dir, "log")):
		d.addFinding("not_running",
			"start a node with "+d.startCommand(dir)+", or pass the node's data directory with --data-dir",
			"no node is running, and %s contains no node data", dir)
	default:
		d.addFinding("not_running", "start it with "+d.startCommand(dir),
			"the node with data directory %s is not running", dir)
		if err != nil {
			d.addFinding("data_directory", d.recoveryAdvice(dir, err),
				"the node cannot start on data directory %s: %s", dir, singleLine(err.Error()))
		}
	}
}

// addAccessDenied reports that the node could not be checked for lack of file permissions.
func (d *diagnosis) addAccessDenied(what string, err error) {
	d.addFinding("no_access", "run the doctor as root or as the node's user",
		"the node was not checked, because this user cannot access %s: %s", what, singleLine(err.Error()))
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return !errors.Is(err, fs.ErrNotExist)
}

// startCommand returns the command that starts a node on dir.
func (d *diagnosis) startCommand(dir string) string {
	switch {
	case dir == systemdDataDir:
		return "`systemctl start leveret`"
	case d.asRabbitMQ:
		return "`rabbitmq-server`"
	case dir == "data": // the default
		return "`leveret server`"
	}
	return fmt.Sprintf("`leveret server --data-dir %s`", dir)
}

// recoveryAdvice returns the fix for a data directory on which the node cannot start. The option
// that loses data comes last, with a warning.
func (d *diagnosis) recoveryAdvice(dir string, err error) string {
	if !server.Damaged(err) {
		return "fix this error and start the node again"
	}
	return fmt.Sprintf("if you have a backup, restore it into a new directory with `leveret ctl restore "+
		"FILE --data-dir NEW`. Otherwise, copy %s first, then start the node with --salvage; "+
		"any message or definition that cannot be read is lost", dir)
}
