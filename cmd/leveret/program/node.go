package program

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/cmd/leveret/logs"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/trial"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/internal/upgrade"
	"github.com/leveretmq/leveret/server"
)

// shutdownTimeout limits a graceful shutdown of the broker. It exceeds the sum of the waits for HTTP requests (3 s),
// links (5 s) and clients (5 s).
const shutdownTimeout = 15 * time.Second

// node is the process of `leveret server`. It outlives the broker, which the CLI tools can stop and
// start. Only the goroutine that calls run modifies its fields.
type node struct {
	process     Process
	out, errOut io.Writer
	// configure loads the configuration. It is called at every broker start and on SIGHUP. The
	// changed settings override all other sources.
	configure func(changed ...config.Setting) (config.Options, error)

	network      hostnet.Network // nil unless the process is simulated
	logs         *logs.Logs
	logger       *slog.Logger
	server       *server.Server // nil while the broker is stopped
	stoppedStub  *controlStub   // serves the control socket while the broker is stopped
	startupStub  *controlStub   // serves the control socket while startup waits for other nodes
	commands     controlQueue
	port         *cluster.Port // the inter-node port; open only if the node has a secret
	joins        joinRequests
	promoted     bool   // the broker is restarting as the first node of a cluster
	wasClustered bool   // the broker was a cluster node when it last stopped
	terminate    func() // has the effect of SIGTERM
	// options is the configuration in effect.
	options config.Options
	// overrides are the settings made by the CLI tools. They last until the broker starts again.
	overrides             []config.Setting
	name, dataDir, socket string
	// suspendedPlugins are disabled until the broker starts again, although the configuration enables them.
	suspendedPlugins []string
	// messageCounts holds the message counts at the last stop_app, by queue ID, for reset to
	// report.
	messageCounts map[uint64]int
	// delayed lists the delayed messages that only this node stored at the last stop_app.
	delayed  []broker.QueueLoss
	bootData bootData
	// logExchange publishes the log to amq.rabbitmq.log. It is nil unless log.exchange is set.
	logExchange *broker.LogExchange
}

// run runs the node until SIGTERM, SIGINT or a fatal error.
func (n *node) run(ctx context.Context) error {
	o, err := n.configure()
	if err == nil {
		err = checkNoOtherNode(ctx, o)
	}
	if err != nil {
		return err
	}
	if n.logs, err = logs.Open(o.Log, n.out, n.errOut); err != nil {
		return err
	}
	defer n.logs.Close()
	if n.process.Simulate == nil {
		limitGarbage()
	} else {
		n.network = hostnet.Of(ctx)
	}
	n.logger = n.logs.Logger()
	n.commands, n.name, n.dataDir, n.socket = make(controlQueue), nodeName(o), o.DataDir, controlSocket(o)
	if o.Log.Exchange {
		n.logExchange = broker.NewLogExchange(n.logger.Handler(), n.logs.ExchangeHandler)
		n.logger = slog.New(n.logExchange)
	}
	if o.PIDFile != "" {
		err := os.MkdirAll(filepath.Dir(o.PIDFile), 0o750)
		if err == nil {
			err = os.WriteFile(o.PIDFile, fmt.Appendln(nil, os.Getpid()), 0o644)
		}
		switch {
		case err == nil:
			defer os.Remove(o.PIDFile)
		case o.PIDFile == defaultPIDFile(o): // the parent of a mounted data directory is often not writable
			n.logger.Warn("cannot write the PID file; if a script needs it, set RABBITMQ_PID_FILE", "err", err)
		default:
			return err
		}
	}
	ctx, hangup, cancel := n.process.watchSignals(ctx)
	defer signal.Stop(hangup)
	defer cancel()
	n.terminate, n.joins.pending = cancel, make(chan string, 1)
	_ = os.Remove(ctl.RestartMarker(n.socket)) // exists only after a crash, and would stall the CLI tools
	n.port = cluster.NewPort(cluster.PortOptions{ControlSocket: n.socket, Logger: n.logger,
		OnJoin: func(node string) error { return n.joins.request(n.name, node) }})
	defer n.port.Close()
	err = n.start(ctx, o)
	if errors.Is(err, context.Canceled) && ctx.Err() != nil { // startup was waiting for other nodes
		n.notice("SIGTERM received - shutting down")
		return nil
	} else if err != nil && !errors.Is(err, errStartAborted) {
		n.logger.Error("node failed to start", "err", err)
	}
	if err = n.stopBrokerOn(err); err != nil {
		return err
	}
	failure := n.eventLoop(ctx, hangup)
	notify("STOPPING=1")
	if n.stoppedStub != nil {
		n.stoppedStub.close()
	}
	if n.server == nil {
		return failure
	}
	stopping, done := context.WithTimeout(context.Background(), shutdownTimeout)
	defer done()
	return errors.Join(failure, n.server.Shutdown(stopping))
}

// start starts the broker. It prints RabbitMQ's startup lines in RabbitMQ's order, because external
// tools wait for them.
func (n *node) start(ctx context.Context, o config.Options) error {
	out := n.logs.Stdout()
	fmt.Fprintf(out, "\n  ##  ##      Leveret %s, compatible with RabbitMQ\n  Starting broker...\n", broker.Version)
	n.logger.Info("Starting RabbitMQ-compatible Leveret " + versionText())
	n.logMOTD(o.MOTDFile)
	for _, file := range o.Files {
		n.logger.Info("config file(s) : " + file)
	}
	misplaced := upgrade.DataDirWarnings(rabbitHome, o.DataDir)
	for _, w := range slices.Concat(o.Warnings, foreignDataWarnings(o), misplaced) {
		n.logger.Warn(w)
	}
	n.options = o
	n.rememberPlugins()
	o.Problems = slices.Concat(o.Problems, n.logs.Problems())
	for _, p := range o.Problems {
		n.logger.Error(p.String())
	}
	n.joins.setState(false, nil)
	so := n.serverOptions(o)
	waiting, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	status := reportStartup(waiting, notify)
	so.Cluster.Waiting = func(reason string) {
		status.waitFor(reason)
		n.setWaitReason(reason, abort)
	}
	so.LogExchange, so.Web.LogFiles, so.Web.API.Process = n.logExchange, n.logs.Files(), n.commands
	so.Web.API.AccessLog = n.logs.AccessLog()
	n.process.setGoMemoryLimit(so.Watermarks.Memory)
	first := importsFirst(o)
	n.bootData.unchanged = false
	s, err := server.Start(waiting, so)
	status.stop()
	if n.server = s; context.Cause(waiting) == errStartAborted {
		return errStartAborted // even if it has just become ready; stopBrokerOn stops it
	} else if err != nil {
		return withListenerHint(err)
	}
	_ = os.WriteFile(ctl.NameFile(n.socket), []byte(n.name+"\n"), 0o600) // without it, the tools guess the name
	if first {
		n.bootData.started(s)
	}
	fmt.Fprintf(out, " completed with %d plugins.\n", len(o.Plugins))
	done := fmt.Sprintf("Server startup complete; %d plugins started.", len(o.Plugins))
	if !n.logs.ConsoleEnabled(slog.LevelInfo) { // tools wait for this line on standard output
		fmt.Fprintln(out, done)
	}
	for _, name := range o.Plugins {
		done += "\n * " + name
	}
	n.logger.Info(done)
	notify(readyNotification)
	return nil
}

// serverOptions returns the options of o, with what belongs to the process.
func (n *node) serverOptions(o config.Options) server.Options {
	so := o.ServerOptions()
	so.Logger, so.ControlSocket = n.logger, controlSocket(o)
	so.Web.API.Program, _ = os.Executable() // if unknown, rabbitmqadmin cannot be downloaded
	if o.Peers.DNSName != "" {
		so.Cluster.Find = dnsDiscovery{name: o.Peers.DNSName, size: o.Cluster.Balancing.TargetClusterSize,
			port: o.PeerPort(), resolve: net.DefaultResolver.LookupNetIP, logger: n.logger}.find
	}
	so.Cluster.Port, so.Cluster.Promoted = n.port, n.promoted
	if o.Peers.NoStandby {
		n.port.Release()
		so.Cluster.Port = nil
	}
	for _, entry := range n.process.Environ {
		if value, ok := strings.CutPrefix(entry, trial.StreamFlushVariable); ok {
			size, _ := strconv.ParseUint(value, 10, 24) // anything but a number leaves the default
			so.Trial.StreamFlushBytes = int(size)
		}
		if value, ok := strings.CutPrefix(entry, trial.BackupDelayVariable); ok {
			so.Trial.BackupDelay, _ = units.ParseDuration(value)
		}
	}
	if n.process.Simulate != nil {
		so.Trial.Network = n.network
		n.process.Simulate(&so)
	}
	return so
}

// eventLoop handles signals, control commands and broker failures until the process must exit. It
// returns the fatal error, or nil after a shutdown signal.
func (n *node) eventLoop(ctx context.Context, hangup <-chan os.Signal) error {
	for {
		var failed <-chan error // nil while the broker is stopped
		if n.server != nil {
			failed = n.server.Err()
		}
		select {
		case <-ctx.Done():
			n.notice("SIGTERM received - shutting down")
			return nil
		case err := <-failed:
			if errors.Is(err, cluster.ErrDataLoss) {
				err = n.restartBroker(ctx)
			}
			if err = n.stopBrokerOn(err); err != nil {
				return err
			}
		case cmd := <-n.commands:
			if err := n.handleCommand(ctx, cmd); err != nil {
				return err
			}
		case joining := <-n.joins.pending:
			if err := n.stopBrokerOn(n.promote(ctx, joining)); err != nil && !errors.Is(err, context.Canceled) {
				return err
			}
		case <-hangup:
			n.reload(ctx)
		}
	}
}

// errStartAborted reports that stop_app interrupted a startup that was waiting for other nodes.
var errStartAborted = errors.New("startup aborted by stop_app")

// stopBrokerOn stops the broker but keeps the process, as stop_app does, if err means that this
// node was removed from its cluster or that the operator aborted startup. The operator can then
// join a cluster or start the broker again. Any other err is returned unchanged.
func (n *node) stopBrokerOn(err error) error {
	switch _, forgotten := errors.AsType[cluster.ForgottenError](err); {
	case forgotten:
		notify("READY=1\nSTATUS=removed from the cluster; see the log")
	case errors.Is(err, errStartAborted):
		n.notice("broker stopped by stop_app; run start_app to start it again")
		notify("READY=1\nSTATUS=stopped by the operator")
	default:
		return err
	}
	return n.stopBroker()
}

// restartBroker shuts the broker down and starts it again, after a failure that recovery repairs.
func (n *node) restartBroker(ctx context.Context) error {
	stopping, done := context.WithTimeout(context.Background(), shutdownTimeout)
	defer done()
	err := n.server.Shutdown(stopping)
	if n.server = nil; err != nil {
		return err
	}
	return n.start(ctx, n.options)
}

// reload loads the configuration again and applies the settings that can change at runtime. If the
// configuration is invalid, nothing changes.
func (n *node) reload(ctx context.Context) {
	o, err := n.configure(n.overrides...)
	if err == nil {
		err = n.applyRuntimeOptions(ctx, o)
		if n.server != nil {
			err = errors.Join(err, n.server.Reload(ctx))
		}
	}
	if err != nil {
		n.logger.Error("configuration reload failed", "err", strings.ReplaceAll(err.Error(), "\n", "; "))
		return
	}
	n.notice("configuration reloaded")
}

func (n *node) notice(text string) {
	n.logger.Log(context.Background(), logs.Level("notice"), text)
}

// maxMOTDBytes limits how much of motd_file the node reads.
const maxMOTDBytes = 64 << 10

// logMOTD logs the message of the day, if a file is configured.
func (n *node) logMOTD(name string) {
	if name == "" {
		return
	}
	f, err := os.Open(name)
	var text []byte
	if err == nil {
		defer f.Close()
		text, err = io.ReadAll(io.LimitReader(f, maxMOTDBytes))
	}
	if err != nil {
		n.logger.Warn("motd_file is ignored", "err", err)
		return
	}
	n.logger.Info(strings.TrimRight(strings.ReplaceAll(string(text), "\r\n", "\n"), "\n"))
}
