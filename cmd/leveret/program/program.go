// Package program implements the leveret command: the broker's process and its CLI tools.
//
// "leveret server" loads the configuration (package config) and runs the node (node.go). The
// process outlives the broker, so that stop_app and start_app work: control_commands.go handles these
// and the other commands that the CLI tools send over the control socket.
//
// The tools are in the packages ctl, admin, bench and migrate. When the binary is invoked through a
// link such as rabbitmqctl, it acts as that tool.
package program

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	_ "time/tzdata" // the rules by which nodes before cluster version 8 run schedules in the image and on Windows

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/broker"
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

// rootCommand returns the tree of all commands. docs/reference/cli-reference.md is generated from it.
func (p Process) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "leveret",
		Short: "A RabbitMQ-compatible work-queue message broker",
		Long: `Leveret is a RabbitMQ-compatible work-queue message broker. This binary contains
the broker and its CLI tools.

AMQP 0-9-1, AMQP 1.0, the management UI and the metrics are always on. Add these
plugins with "leveret server --enable NAME,..." or "leveret plugins enable NAME":

` + config.PluginTable() + `

When invoked through a link named rabbitmq-server, rabbitmqctl,
rabbitmq-diagnostics, rabbitmq-plugins, rabbitmq-queues, rabbitmq-streams,
rabbitmq-upgrade or rabbitmqadmin, it acts as that RabbitMQ program.`,
		Example:       "  leveret server --enable kafka,mqtt",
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
	root.AddCommand(p.serverCommand(), p.testServerCommand(), versionCommand(), configuration, bench.Command(),
		namesCommand(), admin.Command(p.locateNode))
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

// toolAliases maps the name of each RabbitMQ program that the binary can act as to the equivalent
// leveret arguments. The container image has a link for each name.
func toolAliases() map[string][]string {
	all := ctl.Programs()
	all[admin.Program] = []string{"admin", admin.AsProgram}
	all["rabbitmq-server"] = []string{"server", "--as-rabbitmq"}
	return all
}

// rootArgs returns the arguments for the root command, with the alias in argv[0] expanded. A shell
// completion request stays the first argument.
func rootArgs(argv []string) []string {
	args, aliasArgs := argv[1:], toolAliases()[filepath.Base(argv[0])]
	if len(args) > 0 && (args[0] == cobra.ShellCompRequestCmd || args[0] == cobra.ShellCompNoDescRequestCmd) {
		return slices.Concat(args[:1], aliasArgs, args[1:])
	}
	all := slices.Concat(aliasArgs, args)
	if n := slices.Index(all, "-detached"); n > 0 && all[0] == "server" {
		all[n] = detachedFlag
	}
	return all
}

// namesCommand prints the aliases, for scripts that create the links.
func namesCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "names",
		Short:  "List the RabbitMQ program names that this binary can be linked as",
		Hidden: true,
		Args:   cobra.NoArgs,
		Run: func(c *cobra.Command, _ []string) {
			for _, name := range slices.Sorted(maps.Keys(toolAliases())) {
				fmt.Fprintln(c.OutOrStdout(), name)
			}
		},
	}
}

// commitDigits is the length of an abbreviated commit hash, as in Go's pseudo-versions.
const commitDigits = 12

// buildSource returns the commit that the binary was built from, or the module version after `go
// install`. It returns "" if neither is known.
func buildSource(info *debug.BuildInfo) string {
	var commit, changed string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value[:min(len(s.Value), commitDigits)]
		case s.Key == "vcs.modified" && s.Value == "true":
			changed = " with changes"
		}
	}
	if commit != "" {
		return "commit " + commit + changed
	}
	if info.Main.Version == "(devel)" {
		return ""
	}
	return info.Main.Version
}

// versionText returns the version, the build source and the Go version.
func versionText() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return fmt.Sprintf("%s (%s, %s)", broker.Version, cmp.Or(buildSource(info), "unknown commit"), runtime.Version())
}

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the Leveret version, the source commit and the Go version",
		Args:  cobra.NoArgs,
		Run:   func(c *cobra.Command, _ []string) { fmt.Fprintln(c.OutOrStdout(), "leveret version", versionText()) },
	}
}
