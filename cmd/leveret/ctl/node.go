package ctl

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/internal/hostnet"
)

func ctlCommands() []command {
	all := []command{
		{use: "ping", short: "Check that the node's process responds", example: "ping -q", do: ping},
		{
			use:     "status",
			short:   "Show the node's version, resource use, alarms and listeners",
			example: "status --formatter json",
			flags: func(f *pflag.FlagSet) action {
				size := unitFlag(f)
				return func(r *run) error { return status(r, *size) }
			},
		},
		{
			use:   "await_startup",
			short: "Wait until the node has started",
			long:  launchHelp + " Its default timeout is 300 seconds.",
			do:    awaitStartup,
		},
		{
			use:     "stop",
			accepts: "[PIDFILE]",
			short:   "Stop the node and wait for its process to exit",
			long:    "A node on this machine receives SIGTERM, which works only on Linux. The command does not work with --uri.",
			example: "stop",
			flags: func(f *pflag.FlagSet) action {
				idempotent := f.Bool("idempotent", false, "succeed if no node is running")
				return func(r *run) error { return stop(r, *idempotent, true) }
			},
		},
		{
			use:   "shutdown",
			short: "Stop the node; like stop, but waiting is optional",
			flags: func(f *pflag.FlagSet) action {
				wait := f.Bool("wait", true, "wait for the node's process to exit")
				noWait := f.Bool("no-wait", false, "do not wait for the node's process to exit")
				return func(r *run) error { return stop(r, false, *wait && !*noWait) }
			},
		},
		{
			use:     "wait [PIDFILE]",
			short:   "Wait until the node with the given PID file or process ID has started",
			long:    "The default timeout of this command is 10 seconds.",
			example: "wait /var/run/leveret.pid --timeout 60",
			flags:   wait,
		},
		{
			use:   "node_health_check",
			short: "Fail if the node has a resource alarm (deprecated in RabbitMQ; use the diagnostics checks)",
			do:    healthCheck,
		},
		{
			use:   "eval EXPRESSION",
			short: "Evaluate one of the Erlang expressions that health checks and provisioning tools use",
			long: "Leveret has no Erlang runtime. It recognizes fixed expressions for the node's name, " +
				"state, version, alarms, log and data locations, the cluster's name, members and target size, password " +
				"checks and application:get_env. application:set_env can change consumer_timeout, " +
				"vm_memory_high_watermark and disk_free_limit until the next start. Any other " +
				"expression fails with exit code 64.",
			example: "eval 'application:get_env(rabbit, consumer_timeout).'",
			do:      evaluate,
		},
		{
			use:   "reset_stats_db",
			short: "Delete the samples behind the management API's rates and charts",
			flags: resetStats,
		},
		targetSizeCommand, unresponsiveCommand, helpCommand, versionCommand,
	}
	all = append(all, streamClientCommands()...)
	for _, l := range listings() {
		all = append(all, l.command())
	}
	all = append(all, processCommands()...)
	all = append(all, listenerCommands()...)
	all = append(all, environmentCommands()...)
	all = append(all, clusterCommands()...)
	all = append(all, userCommands()...)
	all = append(all, dependentCommands()...)
	all = append(all, encryptionCommands()...)
	all = append(all, vhostCommands()...)
	all = append(all, limitCommands()...)
	all = append(all, settingCommands()...)
	all = append(all, linkCommands()...)
	all = append(all, faultCommands()...)
	all = append(all, scheduleCommands()...)
	all = append(all, contentCommands()...)
	all = append(all, parkedCommands()...)
	all = append(all, retainedCommands()...)
	all = append(all, backupCommands()...)
	return append(all, connectionCommands()...)
}

func (r *run) pingBanner() {
	r.banner("Will ping %s. This only checks if the OS process is running and registered with epmd. Timeout: %d ms.",
		r.nodeName(), r.timeout().Milliseconds())
}

func ping(r *run) error {
	r.pingBanner()
	if _, err := r.fetchName(); err != nil && !isBrokerStopped(err) && !isStarting(err) {
		return err
	}
	r.printMessage("Ping succeeded")
	return nil
}

var versionCommand = command{
	use:   "version",
	short: "Print the RabbitMQ version that the node is compatible with, or the tool's own version if no node responds",
	do:    version,
}

// version prints the node's version, or the tool's own if no node responds.
func version(r *run) error {
	o, err := r.overview("product_version")
	if err != nil {
		fmt.Fprintln(r.out, r.cmd.Root().Version)
		return nil
	}
	fmt.Fprintln(r.out, o.ProductVersion)
	return nil
}

func awaitStartup(r *run) error {
	_, err := r.awaitBroker(300)
	return err
}

// awaitBroker begins every await command. It sets the default timeout, which is RabbitMQ's for each command, and waits
// for a node that is starting. It returns when the timeout began.
func (r *run) awaitBroker(defaultSeconds float64) (start time.Time, err error) {
	if !r.cmd.Flags().Changed("timeout") {
		r.timeoutSeconds = defaultSeconds
	}
	start = time.Now()
	giveUp := start.Add(launchTime)
	timeoutErr := r.awaitSince(start, func() bool {
		var name string
		switch name, err = r.fetchName(); {
		case r.node != "" && r.remote == nil && name != "" && !r.selects(name): // it started after selectNode
		case isStarting(err):
			giveUp = time.Now().Add(socketHandover)
			return false
		case !mayBeLaunching(err) || time.Now().After(giveUp):
			return true
		case r.node == "":
			return false
		}
		// The name decides between the control socket and the inter-node port.
		if selectErr := r.reselectNode(); selectErr != nil {
			err = selectErr
			return true
		}
		return false
	})
	if isStarting(err) && timeoutErr != nil {
		return start, &Exit{exitTimeout, timeoutErr.Error() + "\n" + capitalize(err.Error()) + "\nSuggestion: " +
			startPeersAdvice}
	}
	return start, cmp.Or(err, timeoutErr)
}

func (r *run) reselectNode() error {
	if err := r.connect(); err != nil {
		return err
	}
	return r.selectNode()
}

// mayBeLaunching reports whether a node that is about to listen can cause the error of a request.
func mayBeLaunching(err error) bool {
	return errors.As(cause(err), new(*net.OpError)) && !errors.Is(err, os.ErrPermission) || errors.Is(err, io.EOF)
}

// launchTime is how long a node that was started in the background may take to open its control socket.
const launchTime = 10 * time.Second

// launchHelp is part of the help of the commands that call awaitBroker.
const launchHelp = "The command waits for a node that is starting, and fails after 10 seconds if no node is running."

// socketHandover is how long the control socket may be closed at the end of a node's startup.
const socketHandover = 5 * time.Second

// pollInterval is how often await checks its condition.
const pollInterval = 20 * time.Millisecond

// stop sends SIGTERM, as systemd does. It asks the kernel which process serves the socket, because
// the PID that a containerized node reports is not valid outside its container.
func stop(r *run, idempotent, wait bool) error {
	if r.URI != "" {
		return failed(exitUsage, "this command works only on the node's machine, not with --uri")
	}
	name, err := r.fetchName()
	var unreachable *unreachableError
	switch down := errors.As(err, &unreachable) && !unreachable.isStarting(); {
	case down && idempotent:
		return nil
	case down, err != nil && unreachable == nil && !isBrokerStopped(err):
		return err
	}
	if r.remote != nil || hostnet.IsSimulated(r.cmd.Context()) { // no signal can reach the node
		return r.stopRemote(name, wait)
	}
	pid, err := peerPID(r.location.Socket)
	if err != nil {
		return failed(exitSoftware, err.Error())
	}
	if pid <= 0 || pid == os.Getpid() { // 0 means that it is in another PID namespace
		return failed(exitSoftware,
			"cannot signal the node's process from here; run the command in the node's container")
	}
	r.banner("Stopping and halting node %s ...", name)
	p, err := os.FindProcess(pid)
	if err == nil {
		err = p.Signal(syscall.SIGTERM)
	}
	if err != nil {
		return failed(exitSoftware, err.Error())
	}
	return r.await(func() bool { return !wait || p.Signal(syscall.Signal(0)) != nil || isZombie(pid) })
}

// await polls done until it returns true or the timeout expires.
func (r *run) await(done func() bool) error { return r.awaitSince(time.Now(), done) }

// awaitSince is like await, for a timeout that began at start.
func (r *run) awaitSince(start time.Time, done func() bool) error {
	for limit := r.timeout(); !done(); time.Sleep(pollInterval) {
		if limit > 0 && time.Since(start) > limit {
			return &Exit{exitTimeout, fmt.Sprintf("Error: operation %s on node %s timed out. Timeout value used: %d",
				r.command.name(), r.nodeName(), r.timeout().Milliseconds())}
		}
	}
	return nil
}

func wait(f *pflag.FlagSet) action {
	pid := f.IntP("pid", "P", 0, "process ID of the node, instead of PIDFILE")
	return func(r *run) error {
		if (*pid == 0) == (len(r.args) == 0) {
			return r.command.argumentError(r.tool, r.args, "either PIDFILE or --pid is needed")
		}
		if !r.cmd.Flags().Changed("timeout") {
			r.timeoutSeconds = 10 // RabbitMQ's default
		}
		if *pid == 0 {
			r.banner("Waiting for pid file '%s' to appear", r.args[0])
			if err := r.await(func() bool { *pid = readPID(r.args[0]); return *pid > 0 }); err != nil {
				return err
			}
			r.banner("pid is %d", *pid)
		}
		r.banner("Waiting for erlang distribution on node '%s' while OS process '%d' is running", r.nodeName(), *pid)
		if !isAlive(*pid) {
			return failed(exitUnavailable, "process_not_running")
		}
		r.banner("Waiting for applications 'rabbit_and_plugins' to start on node '%s'", r.nodeName())
		running := true
		err := r.await(func() bool {
			running = isAlive(*pid)
			_, err := r.fetchName()
			return err == nil || !running
		})
		switch {
		case !running:
			return failed(exitUnavailable, "process_not_running")
		case err != nil:
			return err
		}
		r.banner("Applications 'rabbit_and_plugins' are running on node '%s'", r.name)
		return nil
	}
}

// isAlive reports whether a process exists, even if it belongs to another user.
func isAlive(pid int) bool {
	p, err := os.FindProcess(pid)
	if err == nil {
		err = p.Signal(syscall.Signal(0))
	}
	return (err == nil || errors.Is(err, os.ErrPermission)) && !isZombie(pid)
}

// isZombie reports whether all threads of a Linux process have exited, but its parent has not waited
// for it. A zombie still accepts signals, and PID 1 of a container may never wait for it.
func isZombie(pid int) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	return strings.Contains(string(status), "\nState:\tZ") && strings.Contains(string(status), "\nThreads:\t1\n")
}

// readPID returns the number in a PID file, or 0 if there is none yet.
func readPID(file string) int {
	raw, err := os.ReadFile(file)
	if err != nil {
		return 0
	}
	pid, _ := strconv.Atoi(strings.TrimSpace(string(raw)))
	return pid
}
