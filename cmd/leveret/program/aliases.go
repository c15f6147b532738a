package program

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/cmd/leveret/admin"
	"github.com/leveretmq/leveret/cmd/leveret/ctl"
)

// toolAliases maps the name of each RabbitMQ program that the binary can act as to the equivalent
// leveret arguments. The container image has a link for each name.
func toolAliases() map[string][]string {
	all := ctl.Programs()
	all[admin.Program] = []string{"admin"}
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
