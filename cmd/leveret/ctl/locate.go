package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/quote"
)

// systemdDataDir is the data directory that deploy/leveret.service uses.
const systemdDataDir = "/var/lib/leveret"

// otherDataDir returns another data directory that appears to have a control socket, or "".
// asRabbitMQ is the value of --as-rabbitmq that applies to the node there.
func (r *run) otherDataDir() (dir string, asRabbitMQ bool) {
	if !r.isLocal() || r.DataDir != "" {
		return "", r.asRabbitMQ
	}
	if other := r.find(!r.asRabbitMQ).Socket; other != r.location.Socket && mayExist(other) {
		return absolute(filepath.Dir(other)), !r.asRabbitMQ
	}
	if other := filepath.Join(systemdDataDir, "ctl.sock"); other != r.location.Socket && mayExist(other) {
		return systemdDataDir, r.asRabbitMQ
	}
	dir, _ = r.otherListener()
	return dir, r.asRabbitMQ
}

// otherListener looks for another node on the AMQP port, unless a flag has selected the node. It returns its data
// directory if that is known, and advice if anything listens. Only the doctor goes on to use that node: a command such
// as reset must not reach a node that the user did not select.
func (r *run) otherListener() (dir, advice string) {
	port := r.location.Port
	if !r.isLocal() || r.DataDir != "" || port == 0 {
		return "", ""
	}
	dir, listens := portOwner(r.cmd.Context(), port)
	switch {
	case !listens || dir == absolute(filepath.Dir(r.location.Socket)):
		return "", ""
	case dir != "":
		return dir, fmt.Sprintf("the node on port %d uses another data directory; add --data-dir %s, or run "+
			"`export LEVERET_DATA_DIR=%[2]s` once", port, quote.Shell(dir))
	}
	return "", fmt.Sprintf("if the process on port %d is the node, run the command in the directory or container in "+
		"which it was started, or add --data-dir DIR or --uri http://USER:PASSWORD@localhost:15672", port)
}

// mayExist reports whether a file exists, or might exist in a directory that this user cannot read.
func mayExist(name string) bool {
	_, err := os.Stat(name)
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// absolute returns the absolute form of a path, or the path itself on error.
func absolute(name string) string {
	if full, err := filepath.Abs(name); err == nil {
		return full
	}
	return name
}

// startPeersAdvice is the suggestion for a node that waits for other nodes.
const startPeersAdvice = "start the missing nodes, or abort startup with stop_app; this node's log has details"

// connectionAdvice suggests how to reach a local node that did not respond.
func (r *run) connectionAdvice(reason *unreachableError) string {
	if errors.Is(reason, errOtherNode) {
		return "omit --node (-n) to use the running node; for another node, " + cookieAdvice +
			", or pass --data-dir DIR or --uri http://USER:PASSWORD@HOST:15672"
	}
	if errors.Is(reason, errNoCookie) {
		return cookieAdvice + ", or pass --uri http://USER:PASSWORD@HOST:15672"
	}
	if r.remote != nil {
		return remoteAdvice
	}
	if errors.Is(reason, fs.ErrPermission) {
		return "run the command as root or as the node's user; other users cannot open the control socket"
	}
	dir, listenerAdvice := r.otherListener()
	if dir != "" {
		return listenerAdvice
	}
	if dir, _ := r.otherDataDir(); dir != "" {
		return "a node appears to use the data directory " + dir + "; add --data-dir " + quote.Shell(dir)
	}
	if errors.Is(reason, syscall.ECONNREFUSED) || r.DataDir != "" && mayExist(filepath.Join(r.DataDir, "format")) {
		return "the node with this data directory is not running or is still starting; check its log, or " +
			"run \"leveret doctor\""
	}
	if listenerAdvice != "" {
		return listenerAdvice
	}
	return `pass the node's data directory with --data-dir DIR, or its management API with ` +
		`--uri http://USER:PASSWORD@HOST:15672; "leveret doctor" can help find the cause`
}

// RestartMarker returns the path of the file that a node keeps beside its control socket while it
// restarts its broker to become the first node of a cluster. RabbitMQ needs no restart for that, so
// a provisioning script on the first node does not expect its commands to fail.
func RestartMarker(socket string) string { return socket + ".restarting" }

// NameFile returns the path of the file beside the control socket in which a node leaves its name. The tools do not
// know the configuration file of a node that is not running.
func NameFile(socket string) string { return socket + ".name" }

// localName returns the name of the node on this machine, for when it does not respond.
func (r *run) localName() string {
	const maxNameBytes = 512
	file := NameFile(r.location.Socket)
	info, err := os.Lstat(file)
	if err != nil || !info.Mode().IsRegular() || info.Size() > maxNameBytes || r.URI != "" {
		return r.location.Node
	}
	name, _ := os.ReadFile(file)
	return cmp.Or(EscapeLine(strings.TrimSpace(string(name))), r.location.Node)
}

// ProbeSocket returns nil if the control socket accepts connections. Otherwise it returns a function that says how to
// reach the node.
func (e *Endpoint) ProbeSocket(c *cobra.Command, find func(bool) NodeLocation, asRabbitMQ bool) func() string {
	r := &run{settings: settings{Endpoint: *e, find: find, asRabbitMQ: asRabbitMQ}, cmd: c,
		location: e.Locate(find, asRabbitMQ)}
	conn, err := dialSocket(c.Context(), hostnet.Of(c.Context()), r.location.Socket)
	if err != nil {
		return func() string { return r.connectionAdvice(&unreachableError{err}) }
	}
	conn.Close()
	return nil
}

// maxRestartWait limits the wait for a restart, because a crash leaves the marker behind.
const maxRestartWait = 30 * time.Second

// dialSocket connects to a control socket, after any restart that is in progress.
func dialSocket(ctx context.Context, network hostnet.Network, socket string) (net.Conn, error) {
	for ctx.Err() == nil {
		marker, err := os.Stat(RestartMarker(socket))
		if err != nil || time.Since(marker.ModTime()).Abs() > maxRestartWait {
			break
		}
		time.Sleep(pollInterval)
	}
	return network.DialContext(ctx, "unix", socket)
}
