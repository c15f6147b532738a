package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/logs"
	"github.com/leveretmq/leveret/server"
)

// stopMax is how long a node may take to stop after SIGTERM.
const stopMax = 10 * time.Second

// node is a call of `leveret server`.
type node struct {
	out, errOut io.Writer
	// configure reads the configuration, at the start and again at SIGHUP. changed are
	// settings that replace others.
	configure func(changed ...config.Setting) (config.Options, error)

	logs   *logs.Logs
	logger *slog.Logger
	server *server.Server // nil: stop_app has stopped it
	idle   *idle          // not nil: it answers the tools while there is no server
	starts *idle          // the same while a start waits for other nodes
	orders orders
	// options is the configuration in force.
	options config.Options
	// changed are settings made by the tools. They hold until the broker starts again.
	changed               []config.Setting
	name, dataDir, socket string
	// counts has the message counts at the last stop_app, by queue id, for reset to report.
	counts map[uint64]int
	// delayed has the delayed messages that only this node stored at the last stop_app.
	delayed []server.QueueLoss
	// exchange publishes the log to amq.rabbitmq.log; nil: it is not published.
	exchange *broker.LogExchange
}

// run runs the node until SIGTERM, SIGINT or an error.
func (n *node) run(ctx context.Context) error {
	o, err := n.configure()
	if err != nil {
		return err
	}
	if n.logs, err = logs.Open(o.Log, n.out, n.errOut); err != nil {
		return err
	}
	defer n.logs.Close()
	n.logger = n.logs.Logger()
	n.orders, n.name, n.dataDir, n.socket = make(orders), nodeName(o), o.DataDir, controlSocket(o)
	if o.Log.Exchange {
		n.exchange = broker.NewLogExchange(n.logger.Handler())
		n.logger = slog.New(n.exchange)
	}
	if o.PIDFile != "" {
		err := os.MkdirAll(filepath.Dir(o.PIDFile), 0o750)
		if err == nil {
			err = os.WriteFile(o.PIDFile, fmt.Appendln(nil, os.Getpid()), 0o644)
		}
		if err != nil {
			return err
		}
		defer os.Remove(o.PIDFile)
	}
	ctx, cancel := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
	defer cancel()
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	defer signal.Stop(hangup)
	err = n.start(ctx, o)
	if errors.Is(err, context.Canceled) && ctx.Err() != nil { // it was waiting for other nodes
		n.notice("SIGTERM received - shutting down")
		return nil
	} else if err != nil && !errors.Is(err, errGivenUp) {
		n.logger.Error("cannot start", "err", err)
	}
	if err = n.standAside(err); err != nil {
		return err
	}
	failure := n.wait(ctx, hangup)
	notify("STOPPING=1")
	if n.idle != nil {
		n.idle.close()
	}
	if n.server == nil {
		return failure
	}
	stopping, done := context.WithTimeout(context.Background(), stopMax)
	defer done()
	return errors.Join(failure, n.server.Shutdown(stopping))
}

// start starts the server. It prints RabbitMQ's lines in RabbitMQ's order, because tools wait for
// them.
func (n *node) start(ctx context.Context, o config.Options) error {
	out := n.logs.Stdout()
	fmt.Fprintf(out, "\n  ##  ##      Leveret %s, compatible with RabbitMQ\n  Starting broker...\n", broker.Version)
	n.logger.Info("Starting RabbitMQ-compatible Leveret " + versionText())
	for _, file := range o.Files {
		n.logger.Info("config file(s) : " + file)
	}
	for _, w := range slices.Concat(o.Warnings, strangers(o), dataDirWarnings(rabbitHome, o.DataDir)) {
		n.logger.Warn(w)
	}
	n.options = o
	so := serverOptions(o, n.logger)
	waiting, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	so.Cluster.Waiting = func(why string) { n.waits(why, giveUp) }
	so.LogExchange, so.Web.LogFiles, so.Web.API.Process = n.exchange, n.logs.Files(), n.orders
	collectBefore(so.Watermarks.Memory)
	s, err := server.Start(waiting, so)
	if n.server = s; context.Cause(waiting) == errGivenUp {
		return errGivenUp // also if it was ready just then: standAside stops it
	} else if err != nil {
		return advised(err)
	}
	fmt.Fprintf(out, " completed with %d plugins.\n", len(o.Plugins))
	done := fmt.Sprintf("Server startup complete; %d plugins started.", len(o.Plugins))
	if !n.logs.Console(slog.LevelInfo) { // tools wait for it here
		fmt.Fprintln(out, done)
	}
	for _, name := range o.Plugins {
		done += "\n * " + name
	}
	n.logger.Info(done)
	notify(accepting)
	return nil
}

// wait returns when the node has to stop. It returns the error that is the reason.
func (n *node) wait(ctx context.Context, hangup <-chan os.Signal) error {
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
			if server.Mends(err) {
				err = n.startAnew(ctx)
			}
			if err = n.standAside(err); err != nil {
				return err
			}
		case o := <-n.orders:
			if err := n.obey(ctx, o); err != nil {
				return err
			}
		case <-hangup:
			n.reload(ctx)
		}
	}
}

// errGivenUp is the error of a start that stop_app has ended while it waited for other nodes.
var errGivenUp = errors.New("the operator has stopped the broker before it had started")

// standAside goes on without a broker, as after stop_app, when the other nodes have removed this one, or the operator has ended its start:
// by the tools it joins others, or starts again. It returns all other errors.
func (n *node) standAside(err error) error {
	switch {
	case server.Forgotten(err):
		notify("READY=1\nSTATUS=removed from its cluster, see the log")
	case errors.Is(err, errGivenUp):
		n.notice("the broker is stopped by the operator")
		notify("READY=1\nSTATUS=stopped by the operator")
	default:
		return err
	}
	return n.stopBroker()
}

// startAnew starts the broker again, which has found something that its start puts right.
func (n *node) startAnew(ctx context.Context) error {
	stopping, done := context.WithTimeout(context.Background(), stopMax)
	defer done()
	err := n.server.Shutdown(stopping)
	if n.server = nil; err != nil {
		return err
	}
	return n.start(ctx, n.options)
}

// reload reads the configuration again and applies what can change while the node runs. If the
// configuration has errors, nothing changes.
func (n *node) reload(ctx context.Context) {
	o, err := n.configure(n.changed...)
	if err == nil {
		n.apply(o)
		if n.server != nil {
			err = n.server.Reload(ctx)
		}
	}
	if err != nil {
		n.logger.Error("configuration was not reloaded", "err", strings.ReplaceAll(err.Error(), "\n", "; "))
		return
	}
	n.notice("configuration was reloaded")
}

func (n *node) notice(text string) {
	n.logger.Log(context.Background(), logs.Level("notice"), text)
}

// collectLeast is the smallest memory limit for the Go runtime. With less it would do little else
// than collect garbage.
const collectLeast = 64 << 20

// collectBefore makes the Go runtime collect garbage before the memory in use reaches the
// watermark, so that garbage alone does not raise the alarm.
func collectBefore(watermark int64) {
	if watermark > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(max(watermark-watermark/20, collectLeast))
	}
}
