package program

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/ctlsock"
	"github.com/leveretmq/leveret/mgmt/api"
)

// controlQueue passes commands from the CLI tools to the node's event loop, which runs them one at
// a time. The tools send them over the control socket as HTTP requests for /process/NAME.
//
// The body of /process/settings is a JSON object of rabbitmq.conf settings, and that of
// /process/set_env one of Erlang application settings. /process/environment returns the
// configuration in effect. /process/plugins takes a config.PluginChange.
type controlQueue chan controlCommand

// controlCommand is one request to /process/NAME.
type controlCommand struct {
	name     string
	settings []config.Setting
	plugins  config.PluginChange
	node     string             // the other node, for join and forget
	done     chan controlResult // capacity 1
}

// controlResult is the result of a controlCommand: an error, or an optional value to send as JSON.
type controlResult struct {
	value any
	err   error
}

// maxCommandBytes limits the request body of a control command.
const maxCommandBytes = 64 << 10

// ServeHTTP hands a command to the event loop and waits for its result.
func (q controlQueue) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	cmd := controlCommand{name: strings.TrimPrefix(r.URL.Path, "/process/"), done: make(chan controlResult, 1)}
	if slices.Contains([]string{"settings", "set_env", "join", "forget", "forget_losses"}, cmd.name) {
		var all map[string]string
		if err := json.NewDecoder(io.LimitReader(r.Body, maxCommandBytes)).Decode(&all); err != nil {
			writeError(w, http.StatusBadRequest, "", err)
			return
		}
		if cmd.name != "settings" && cmd.name != "set_env" {
			cmd.node, all = all["node"], nil
		}
		for key, value := range all {
			cmd.settings = append(cmd.settings, config.Setting{Key: key, Value: value, Origin: "set while running"})
		}
	}
	if cmd.name == "plugins" {
		if err := json.NewDecoder(io.LimitReader(r.Body, maxCommandBytes)).Decode(&cmd.plugins); err != nil {
			writeError(w, http.StatusBadRequest, "", err)
			return
		}
	}
	select {
	case q <- cmd:
	case <-r.Context().Done():
		return
	}
	switch result := <-cmd.done; {
	case result.err != nil:
		writeError(w, http.StatusBadRequest, "", result.err)
	case result.value != nil:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(result.value) // an error means that the client disconnected
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}

// writeError sends an error response in the format of the management API, plus the node's name.
func writeError(w http.ResponseWriter, status int, node string, err error) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	// an error means that the client disconnected
	_ = json.NewEncoder(w).Encode(map[string]string{"error": "refused", "reason": err.Error(), "node": node})
}

// handleCommand runs cmd and sends its result. A returned error is fatal to the process.
func (n *node) handleCommand(ctx context.Context, cmd controlCommand) error {
	switch cmd.name {
	case "stop":
		cmd.done <- controlResult{} // reply first, because shutdown waits for requests in flight
		if n.stoppedStub == nil {
			n.notice("broker stopped by stop_app; run start_app to start it again")
			return n.stopBroker()
		}
	case "shutdown":
		cmd.done <- controlResult{}
		n.terminate()
	case "start":
		if n.stoppedStub != nil {
			return n.startBroker(ctx, cmd.done)
		}
		cmd.done <- controlResult{}
	default:
		value, err := n.runCommand(ctx, cmd)
		cmd.done <- controlResult{value, err}
	}
	return nil
}

// runCommand runs a command that neither stops nor starts the broker.
func (n *node) runCommand(ctx context.Context, cmd controlCommand) (any, error) {
	switch cmd.name {
	case "settings":
		return nil, n.overrideSettings(ctx, cmd.settings)
	case "set_env": // each key is "APPLICATION KEY", and each value an Erlang term
		var all []config.Setting
		for _, s := range cmd.settings {
			application, key, _ := strings.Cut(s.Key, " ")
			settings, err := config.FromErlang(application, key, s.Value)
			if err != nil {
				return nil, err
			}
			all = append(all, settings...)
		}
		return nil, n.overrideSettings(ctx, all)
	case "plugins":
		return n.changePlugins(ctx, cmd.plugins)
	case "environment":
		return map[string]any{"applications": n.options.Applications(),
			"variables": config.Variables(n.process.Environ)}, nil
	case "config_file":
		return n.configFile(), nil
	case "force_gc":
		debug.FreeOSMemory()
		return nil, nil
	case "rotate_logs":
		return nil, n.logs.Rotate()
	case "reset", "force_reset", "reset_losses", "join":
		if n.server != nil {
			return nil, errors.New(api.ReasonRunning)
		}
		if cmd.name == "reset_losses" {
			return n.resetLosses(ctx)
		}
		return nil, n.changeMembership(ctx, cmd)
	}
	return n.runBrokerCommand(ctx, cmd)
}

// configFile returns the absolute path of the first configuration file, or "".
func (n *node) configFile() string { return cmp.Or(n.options.AbsoluteFiles()...) }

// runBrokerCommand runs a command that needs a running broker.
func (n *node) runBrokerCommand(ctx context.Context, cmd controlCommand) (any, error) {
	switch {
	case strings.HasPrefix(cmd.name, "forget") && n.server == nil && !n.wasClustered:
		return nil, errors.New(api.ReasonNotMember)
	case n.server == nil:
		return nil, errors.New(api.ReasonStopped)
	}
	switch cmd.name {
	case "suspend_listeners":
		n.server.SuspendListeners()
	case "resume_listeners":
		return nil, n.server.ResumeListeners(ctx)
	case "drain":
		n.server.Drain()
	case "forget":
		return nil, translateNoNode(n.server.ForgetNode(broker.WithActor(ctx, broker.Operator().Name()), cmd.node))
	case "forget_losses":
		losses, err := n.server.ForgetNodeLosses(cmd.node)
		return losses, translateNoNode(err)
	case "missing_redundancy":
		return n.server.MissingRedundancy(ctx), nil
	case "revive":
		return nil, n.server.Revive(ctx)
	default:
		return nil, errors.New(api.ReasonUnknownCommand + cmd.name)
	}
	return nil, nil
}

// translateNoNode replaces broker.ErrNoNode with RabbitMQ's error text.
func translateNoNode(err error) error {
	if errors.Is(err, broker.ErrNoNode) {
		return errors.New(api.ReasonNotMember)
	}
	return err
}

// controlStub serves the control socket while the broker is stopped or still starting.
type controlStub struct {
	listener   net.Listener
	http       *http.Server
	wg         sync.WaitGroup
	waitReason atomic.Value // string: what startup is waiting for, or "" if the broker is stopped
}

// startControlStub starts serving the control socket. With a non-empty waitReason, the stub rejects
// the requests that need the event loop, and stop calls abort to interrupt startup.
func (n *node) startControlStub(waitReason string, abort context.CancelCauseFunc) (*controlStub, error) {
	l, err := n.listenForTools()
	if err != nil {
		return nil, err
	}
	stub, configFile := &controlStub{listener: l}, n.configFile()
	stub.waitReason.Store(waitReason)
	stub.http = &http.Server{ReadHeaderTimeout: time.Minute, ErrorLog: slog.NewLogLogger(n.logger.Handler(),
		slog.LevelDebug), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if reason := stub.waitReason.Load().(string); reason != "" { // the event loop is not reading commands
			switch r.URL.Path {
			case "/process/stop":
				abort(errStartAborted)
				w.WriteHeader(http.StatusNoContent)
			case "/process/config_file":
				_ = json.NewEncoder(w).Encode(configFile) // an error means that the client disconnected
			case "/process/shutdown":
				n.terminate()
				w.WriteHeader(http.StatusNoContent)
			default:
				writeError(w, http.StatusServiceUnavailable, n.name, errors.New(api.ReasonWaiting+reason))
			}
			return
		}
		if strings.HasPrefix(r.URL.Path, "/process/") {
			n.commands.ServeHTTP(w, r)
			return
		}
		writeError(w, http.StatusServiceUnavailable, n.name, errors.New(api.ReasonStopped))
	})}
	stub.wg.Go(func() { _ = stub.http.Serve(l) }) // ends when the listener is closed
	return stub, nil
}

func (n *node) listenForTools() (net.Listener, error) {
	if n.network != nil {
		return n.network.Listen(context.Background(), "unix", n.socket)
	}
	return ctlsock.Listen(n.socket, n.logger)
}

// setWaitReason tells the CLI tools what startup is waiting for. An empty reason means that the
// wait is over, and releases the control socket for the broker.
func (n *node) setWaitReason(reason string, abort context.CancelCauseFunc) {
	switch {
	case n.startupStub == nil && reason != "":
		var err error
		if n.startupStub, err = n.startControlStub(reason, abort); err != nil {
			n.logger.Warn("cannot open the control socket; the CLI tools cannot report what startup is waiting for",
				"err", err)
		}
	case reason != "":
		n.startupStub.waitReason.Store(reason)
	case n.startupStub != nil:
		n.startupStub.close()
		n.startupStub = nil
	}
}

// close stops serving. Requests in flight get one second to finish.
func (s *controlStub) close() {
	ctx, done := context.WithTimeout(context.Background(), time.Second)
	defer done()
	if s.http.Shutdown(ctx) != nil {
		_ = s.http.Close()
	}
	s.wg.Wait()
}

// stopBroker implements stop_app. It stops the broker, if it is running, and keeps serving the
// control socket.
func (n *node) stopBroker() (err error) {
	ctx, done := context.WithTimeout(context.Background(), shutdownTimeout)
	defer done()
	n.joins.setState(true, nil)
	if n.server != nil {
		n.wasClustered, n.bootData.unchanged = n.server.Clustered(), n.bootData.sameDefinitions(n.server)
		err = n.server.Shutdown(ctx)
		n.messageCounts, n.delayed = n.server.MessageCounts(), n.server.LocalDelayedMessages()
	}
	if err == nil {
		n.server = nil
		n.stoppedStub, err = n.startControlStub("", nil)
	}
	return err
}

// startBroker implements start_app. It reloads the configuration, discards the runtime overrides
// and sends the outcome to result. If the broker fails to start, the process continues without it.
func (n *node) startBroker(ctx context.Context, result chan<- controlResult) error {
	o, err := n.configure()
	if err != nil {
		result <- controlResult{err: err}
		return nil
	}
	stub := n.stoppedStub
	_ = stub.listener.Close() // free the socket for the broker
	n.stoppedStub, n.overrides, n.suspendedPlugins, n.messageCounts, n.delayed = nil, nil, nil, nil, nil
	n.logs.SetLevels(o.Log)
	var stopErr error
	if err = n.start(ctx, o); err != nil {
		n.logger.Error("node failed to start", "err", err)
		stopErr = n.stopBroker()
	}
	result <- controlResult{err: err}
	stub.close()
	return stopErr
}

// runtimeSettings are the keys that the CLI tools can change on a running node.
var runtimeSettings = []string{
	"vm_memory_high_watermark.relative", "vm_memory_high_watermark.absolute", "disk_free_limit.relative",
	"disk_free_limit.absolute",
	"log.level", "log.console.level", "log.file.level", "consumer_timeout",
	"kafka.advertised_host", "kafka.advertised_port", "stream.advertised_host", "stream.advertised_port",
}

// overrideSettings applies settings until the broker starts again.
func (n *node) overrideSettings(ctx context.Context, settings []config.Setting) error {
	for _, s := range settings {
		if !slices.Contains(runtimeSettings, s.Key) {
			return errors.New(s.Key + " cannot be changed at runtime; set it in the configuration and restart the node")
		}
	}
	overrides := slices.Concat(n.overrides, settings)
	o, err := n.configure(overrides...)
	if err == nil {
		err = n.applyAdvertised(o, settings)
	}
	if err == nil {
		n.overrides = overrides
		err = n.applyRuntimeOptions(ctx, o)
	}
	return err
}

// applyRuntimeOptions applies the log levels, the watermarks, the consumer timeout and the plugins of o.
// An error means that a plugin is enabled, but one of its listeners could not open.
func (n *node) applyRuntimeOptions(ctx context.Context, o config.Options) error {
	n.options.Log, n.options.Alarms, n.options.ConsumerTimeout = o.Log, o.Alarms, o.ConsumerTimeout
	n.logs.SetLevels(o.Log)
	if n.server != nil {
		marks := o.ServerOptions().Watermarks
		n.process.setGoMemoryLimit(marks.Memory)
		n.server.SetWatermarks(marks)
		n.server.SetConsumerTimeout(max(o.ConsumerTimeout, 0))
	}
	return n.applyPlugins(ctx, o)
}
