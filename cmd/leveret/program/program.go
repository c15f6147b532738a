// Package program implements the leveret command: the broker's process and its CLI tools.
//
// "leveret server" loads the configuration (package config), translates it into server.Options
// (translate.go) and runs the node (node.go). The process outlives the broker, so that stop_app and
// start_app work: control_commands.go handles these and the other commands that the CLI tools send
// over the control socket.
//
// The tools are in the packages ctl, admin, bench and migrate. When the binary is invoked through a
// link such as rabbitmqctl, it acts as that tool (aliases.go).
//
// This package is not part of Leveret's Go API; see package server.
package program

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/cmd/leveret/admin"
	"github.com/leveretmq/leveret/cmd/leveret/bench"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/cmd/leveret/migrate"
)

// Main runs the process's command line, and returns its exit code.
func Main() int {
	p := Process{Environ: os.Environ(), Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}
	args := rootArgs(os.Args)
	if err := dropRootInImage(args); err != nil {
		return p.printError(err)
	}
	return p.Run(context.Background(), args)
}

// rootCommand returns the tree of all commands. docs/cli-reference.md is generated from it.
func (p Process) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "leveret",
		Short: "A RabbitMQ-compatible work-queue message broker",
		Long: `Leveret is a RabbitMQ-compatible work-queue message broker. This binary contains
the broker and its CLI tools.

When invoked through a link named rabbitmq-server, rabbitmqctl,
rabbitmq-diagnostics, rabbitmq-plugins, rabbitmq-queues, rabbitmq-streams,
rabbitmq-upgrade or rabbitmqadmin, it acts as that RabbitMQ program.`,
		Example:       "  leveret server --data-dir ./data",
		Version:       versionText(), // no custom template: it would keep every exported method, 4 MB
		SilenceUsage:  true,
		SilenceErrors: true,
		PersistentPreRun: func(c *cobra.Command, _ []string) {
			c.SetOut(ctl.EscapeOutput(c.OutOrStdout()))
			c.SetErr(ctl.EscapeOutput(c.ErrOrStderr()))
		},
	}
	configuration := config.Command(asRabbitMQ, checkStartup)
	configuration.AddCommand(loginCommand())
	root.AddCommand(p.serverCommand(), versionCommand(), configuration, bench.Command(), admin.Command(),
		namesCommand())
	root.AddCommand(ctl.Commands(p.locateNode)...)
	root.AddCommand(migrate.Command(p.locateNode))
	return root
}

// printError prints err to standard error and returns the exit code for it.
func (p Process) printError(err error) int {
	var e *ctl.Exit
	if errors.As(err, &e) {
		if e.Text != "" { // otherwise the command has already printed its error
			fmt.Fprintln(p.Stderr, ctl.Escape(e.Text))
		}
		return e.Code
	}
	fmt.Fprintln(p.Stderr, "leveret:", ctl.Escape(err.Error()))
	return 1
}
