package program

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/queue"
)

// This file has the sections of docs/reference/ignored-settings.md that are not about configuration files.

func ignoredQueueKeysSection(t *testing.T) string {
	var all []config.Ignored
	for _, k := range queue.IgnoredKeys() {
		row := config.Ignored{Name: k.Policy, Class: config.Missing, Reason: k.Reason}
		if k.Unneeded {
			row.Class = config.Internal
		} else if k.Protection {
			row.Class = config.Protection
		}
		if all = append(all, row); k.Argument != "" {
			row.Name = k.Argument
			all = append(all, row)
		}
	}
	return ignoredTable(t, all) + `
If a queue in a cluster asks for a
´consumer-disconnected-timeout´ above 10 s, its node logs an error and ´leveret doctor´ fails with
´missing_protection´. The doctor also reports a policy with ´dead-letter-strategy´ = ´at-least-once´ that matches a classic
queue, which ignores the whole policy, as in RabbitMQ. A policy with a key that is not supported is logged as a warning. Keys
that are not needed are not logged.
`
}

// ignoredCommandsSection lists the commands and flags whose help says that they have no effect.
func ignoredCommandsSection(*testing.T) string {
	var rows []string
	add := func(name, help string) {
		if prefix := "no effect: "; strings.HasPrefix(strings.ToLower(help), prefix) {
			if row := "| ´" + name + "´ | " + sentence(help[len(prefix):]) + " |\n"; !slices.Contains(rows, row) {
				rows = append(rows, row)
			}
		}
	}
	addFlags := func(prefix string, flags *pflag.FlagSet) {
		flags.VisitAll(func(f *pflag.Flag) { add(prefix+"--"+f.Name, f.Usage) })
	}
	tools := ctl.Commands(func(bool) ctl.NodeLocation { return ctl.NodeLocation{} })
	for _, tool := range slices.DeleteFunc(tools, func(c *cobra.Command) bool { return !c.HasSubCommands() }) {
		addFlags("", tool.PersistentFlags())
		for _, c := range tool.Commands() {
			add(c.Name(), c.Short)
			addFlags(c.Name()+" ", c.Flags())
		}
	}
	return "The CLI tools accept these commands and flags so that scripts keep working. [Other commands](cli.md#unsupported-commands)\n" +
		"that Leveret lacks fail with an error.\n\n| Command or flag | Reason |\n|---|---|\n" + strings.Join(rows, "")
}
