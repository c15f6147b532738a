package ctl

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// command is a subcommand of a tool, such as list_queues.
type command struct {
	use, short string // use is the name followed by the arguments, which argCount reads; short is the summary
	accepts    string // the arguments, if the command accepts others than use shows; optional
	long       string // details for --help, printed after short; optional
	example    string // a command line without the tool's name; optional
	yes        string // the help of --yes, for a command that calls askToContinue

	// A command has do or, if it has flags of its own, flags. That function declares them, and returns the action that
	// reads their variables.
	do    action
	flags func(*pflag.FlagSet) action
}

// action runs a command.
type action func(*run) error

// argCount returns how many arguments the command takes. Those in brackets are optional, and ... repeats one.
func (k *command) argCount() (least, most int) {
	words := strings.Fields(cmp.Or(k.accepts, strings.TrimPrefix(k.use, k.name())))
	optional := false
	for _, word := range words {
		optional = optional || word[0] == '['
		switch {
		case strings.HasPrefix(word, "--"): // required flags come last
			return least, most
		case !optional && word != "...":
			least++
		}
		if most++; strings.Contains(word, "...") {
			return least, math.MaxInt
		}
	}
	return least, most
}

func (k *command) name() string {
	name, _, _ := strings.Cut(k.use, " ")
	return name
}

// tool is one of RabbitMQ's command-line programs.
type tool struct {
	name, program, short string // `leveret name` is equivalent to RabbitMQ's program
	example              string // a command line without the tool's name
	commands             func() []command
	settings             *settings // the global flags; nil for the doctor, which is not a RabbitMQ tool
}

// invokedAs returns the name under which the user invoked the tool: RabbitMQ's or "leveret NAME".
func (t *tool) invokedAs() string {
	if t.settings == nil || t.settings.asRabbitMQ {
		return t.program
	}
	return "leveret " + t.name
}

var tools = []tool{
	{
		name: "ctl", program: "rabbitmqctl", commands: ctlCommands,
		short:   "Manage a running node (rabbitmqctl)",
		example: "list_queues name messages",
	},
	{
		name: "diagnostics", program: "rabbitmq-diagnostics", commands: diagnosticsCommands,
		short:   "Run health checks and inspect a node (rabbitmq-diagnostics)",
		example: "check_running",
	},
	{
		name: "plugins", program: "rabbitmq-plugins", commands: pluginCommands,
		short:   "Enable, disable and list plugins such as kafka and mqtt (rabbitmq-plugins)",
		example: "enable kafka mqtt",
	},
	{
		name: "queues", program: "rabbitmq-queues", commands: queueCommands,
		short:   "Find, replay and redrive tasks; pause queues; manage replicas (rabbitmq-queues)",
		example: "quorum_status orders",
	},
	{
		name: "streams", program: "rabbitmq-streams", commands: streamCommands,
		short:   "Manage stream replicas, super streams and stream clients (rabbitmq-streams)",
		example: "stream_status events",
	},
	{
		name: "upgrade", program: "rabbitmq-upgrade", commands: upgradeCommands,
		short:   "Prepare a node for maintenance or an upgrade (rabbitmq-upgrade)",
		example: "drain",
	},
}

// Commands returns the tools and the doctor as subcommands of leveret. find locates the node, using
// RabbitMQ's paths if asRabbitMQ is true.
func Commands(find func(asRabbitMQ bool) NodeLocation) []*cobra.Command {
	var all []*cobra.Command
	for _, t := range tools {
		all = append(all, t.cobra(find))
	}
	return append(all, doctorCommand(find))
}

// Programs maps the name of each RabbitMQ tool to the equivalent leveret arguments.
func Programs() map[string][]string {
	all := map[string][]string{}
	for _, t := range tools {
		all[t.program] = []string{t.name, "--as-rabbitmq"}
	}
	return all
}

// programKey is the cobra annotation that holds the name of RabbitMQ's program.
const programKey = "program"

func (t *tool) cobra(find func(bool) NodeLocation) *cobra.Command {
	s := &settings{find: find}
	t.settings = s
	var showVersion bool
	top := &cobra.Command{
		Use: t.name + " COMMAND", Short: t.short, Long: longHelp(t.short, toolHelp),
		Example: t.formatExample(t.example), Annotations: map[string]string{programKey: t.program},
		SilenceErrors: true, SilenceUsage: true, Args: cobra.ArbitraryArgs,
		RunE: func(c *cobra.Command, words []string) error {
			switch {
			case len(words) > 0:
				return t.unknownCommand(c, words[0])
			case showVersion:
				return versionCommand.run(&run{settings: *s, cmd: c, tool: t}, versionCommand.do)
			}
			return c.Help()
		},
	}
	s.flags(top.PersistentFlags())
	top.Flags().BoolVarP(&showVersion, "version", "V", false, "print the version, like the version command")
	top.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		return &Exit{exitUsage, "Error (argument validation): " + err.Error()}
	})
	for _, k := range t.commands() {
		top.AddCommand(k.cobra(t, s))
	}
	return top
}

// maxSuggestions limits the "Did you mean" hint. With more candidates, all commands are listed.
const maxSuggestions = 3

// unknownCommand returns the error for a command that does not exist. Like RabbitMQ, it suggests
// similar commands or else lists all of them.
func (t *tool) unknownCommand(c *cobra.Command, name string) error {
	c.SuggestionsMinimumDistance = 2 // edit distance
	suggestions := c.SuggestionsFor(name)
	if found := t.findInOtherTools(c, name); found != nil {
		suggestions = found
	}
	if len(suggestions) > 0 && len(suggestions) <= maxSuggestions {
		return &Exit{exitUsage, fmt.Sprintf("\nCommand '%s' not found. \nDid you mean '%s'? \n", name,
			strings.Join(suggestions, "' or '"))}
	}
	var b strings.Builder
	fmt.Fprintf(&b,
		"\nCommand '%s' not found. \n\nUsage\n\n%s [--node <node>] [--timeout <timeout>] [--longnames] "+
			"[--quiet] <command> [<command options>]\n\nAvailable commands:\n\n", name, t.invokedAs())
	for _, k := range c.Commands() {
		fmt.Fprintf(&b, "   %-38s %s\n", k.Name(), k.Short)
	}
	return &Exit{exitUsage, b.String()}
}

// findInOtherTools returns the command lines that run the named command in other tools.
func (t *tool) findInOtherTools(c *cobra.Command, name string) (all []string) {
	for _, other := range c.Root().Commands() {
		called := other.Annotations[programKey]
		if called == "" ||
			!slices.ContainsFunc(other.Commands(), func(k *cobra.Command) bool { return k.Name() == name }) {
			continue
		}
		if !t.settings.asRabbitMQ {
			called = "leveret " + other.Name()
		}
		all = append(all, called+" "+name)
	}
	return all
}

func (k *command) cobra(t *tool, s *settings) *cobra.Command {
	do := k.do
	c := &cobra.Command{
		Use: k.use, Short: k.short, Long: longHelp(k.short, k.long), Example: t.formatExample(k.example),
		SilenceErrors: true, SilenceUsage: true,
		Args: func(_ *cobra.Command, words []string) error { return k.checkArgCount(t, words) },
		RunE: func(c *cobra.Command, words []string) error {
			return k.run(&run{settings: *s, cmd: c, tool: t, args: words}, do)
		},
	}
	if k.flags != nil {
		do = k.flags(c.Flags())
	}
	if k.yes != "" {
		c.Flags().BoolVarP(&s.yes, "yes", "y", false, k.yes)
	}
	return c
}

func (k *command) checkArgCount(t *tool, words []string) error {
	switch least, most := k.argCount(); {
	case len(words) < least:
		return k.argumentError(t, words, "not enough arguments.")
	case len(words) > most:
		return k.argumentError(t, words, "too many arguments.")
	}
	return nil
}

// given returns the members of a request whose flags the user has set. A flag has its member's name, with hyphens.
func given(f *pflag.FlagSet, members Table) Table {
	return slices.DeleteFunc(members, func(p Pair) bool { return !f.Changed(strings.ReplaceAll(p.Name, "_", "-")) })
}

// argumentError returns the error for invalid arguments.
func (k *command) argumentError(t *tool, words []string, reason string) error {
	return k.usageError(t, words, "Error (argument validation): "+reason)
}

// usageError returns message followed by the given arguments and the usage. It hides arguments that
// may be a password, a passphrase, or a value to encrypt.
func (k *command) usageError(t *tool, words []string, message string) error {
	before, _, secret := strings.Cut(k.use, "PASSWORD")
	if n := strings.Count(before, " ") - 1; secret && len(words) > n {
		words = append(slices.Clone(words[:n]), "...")
	}
	if strings.Contains(k.use, "PASSPHRASE") && len(words) > 0 {
		words = []string{"..."}
	}
	given := strings.Join(append([]string{k.name()}, words...), " ")
	return &Exit{exitUsage,
		fmt.Sprintf("%s\nArguments given:\n\t%s\n\nUsage\n\n%s [--node <node>] [--longnames] [--quiet] %s\n", message,
			given, t.invokedAs(), k.use)}
}

var helpCommand = command{
	use:   "help [COMMAND]",
	short: "List the commands, or show the help for COMMAND",
	flags: help,
}

// help prints the help of the tool or of one command.
func help(f *pflag.FlagSet) action {
	names := f.Bool("list-commands", false, "print only the command names")
	return func(r *run) error {
		top := r.cmd.Parent()
		if *names {
			for _, c := range top.Commands() {
				fmt.Fprintln(r.out, c.Name())
			}
			return nil
		}
		if len(r.args) == 0 {
			return top.Help()
		}
		for _, c := range top.Commands() {
			if c.Name() == r.args[0] {
				return c.Help()
			}
		}
		return r.tool.unknownCommand(top, r.args[0])
	}
}

// toolHelp is the part of the help that all tools share.
const toolHelp = "The tool connects to the control socket in the node's data directory, which only " +
	"root and the node's user can open. Use --data-dir to select a node on this machine, or --uri " +
	"to use the management API of a remote node. LEVERET_CLI_URI, LEVERET_CLI_PASSWORD and so on set the " +
	"defaults of --uri, --username, --password and the flags for TLS.\n\n" +
	"Commands, output and exit codes match those of RabbitMQ's tool."

// helpWidth is the column at which help text is wrapped.
const helpWidth = 80

// longHelp returns the text for --help: the summary, followed by the details wrapped at helpWidth.
// Without details it returns "", and cobra prints only the summary.
func longHelp(summary, details string) string {
	if details == "" {
		return ""
	}
	var b strings.Builder
	for i, line := range strings.Split(summary+".\n\n"+details, "\n") {
		if i > 0 {
			b.WriteByte('\n')
		}
		width := 0
		for word := range strings.FieldsSeq(line) {
			if width > 0 && width+1+len(word) > helpWidth {
				b.WriteByte('\n')
				width = 0
			} else if width > 0 {
				b.WriteByte(' ')
				width++
			}
			b.WriteString(word)
			width += len(word)
		}
	}
	return b.String()
}

// formatExample returns an example for --help, with the tool's name before the given arguments.
func (t *tool) formatExample(args string) string {
	switch {
	case args == "":
		return ""
	case t.settings == nil: // the doctor is a command of leveret itself
		return "  leveret " + args
	}
	return "  leveret " + t.name + " " + args
}
