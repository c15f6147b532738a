package admin

import (
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/mgmt/api"
)

// Program is RabbitMQ's name for the tool.
const Program = "rabbitmqadmin"

// emulatedVersion is the RabbitMQ version whose rabbitmqadmin syntax the tool implements.
const emulatedVersion = "3.10.8"

// Exit codes, as in RabbitMQ's script.
const (
	exitFailed = 1 // invalid subcommand arguments, or a failed request
	exitOption = 2 // invalid options
)

// AsProgram is the first argument if the binary was started as Program.
const AsProgram = "--as-" + Program

// misuse is an error in the command line. Its full text needs the name of the tool; see run.exit.
type misuse struct{ ctl.Exit }

// usageError returns the error for invalid subcommand arguments.
func usageError(format string, values ...any) error {
	return &misuse{ctl.Exit{Code: exitFailed, Text: fmt.Sprintf(format, values...)}}
}

// exit completes the text of a *misuse, and returns other errors unchanged.
func (r *run) exit(err error) error {
	switch e, ok := err.(*misuse); {
	case !ok:
		return err
	case e.Code == exitOption:
		return &ctl.Exit{Code: e.Code, Text: synopsis(r.name) + "\n" + r.name + ": error: " + e.Text}
	default:
		return &ctl.Exit{Code: e.Code, Text: "ERROR: " + e.Text + "\n\n" + r.name + " --help for help"}
	}
}

// failed returns the error for a subcommand that did not succeed.
func failed(format string, values ...any) error {
	return &ctl.Exit{Code: exitFailed, Text: fmt.Sprintf("*** "+format, values...)}
}

// Command returns `leveret admin`. The command parses its own options, because they can be
// abbreviated and mixed with other arguments. find locates the node, as for the other tools.
func Command(find func(asRabbitMQ bool) ctl.NodeLocation) *cobra.Command {
	return &cobra.Command{
		Use:                "admin [options] subcommand",
		Short:              "Declare, list, publish and get through a node's HTTP API (rabbitmqadmin)",
		Example:            "  leveret admin declare queue name=orders durable=true",
		DisableFlagParsing: true,
		SilenceErrors:      true,
		SilenceUsage:       true,
		RunE: func(c *cobra.Command, words []string) error {
			r := &run{name: "leveret admin", cmd: c, find: find,
				in: c.InOrStdin(), out: c.OutOrStdout(), errOut: c.ErrOrStderr(), version: c.Root().Version}
			if len(words) > 0 && words[0] == AsProgram {
				r.name, words = Program, words[1:]
			}
			return r.exit(r.execute(words))
		},
	}
}

// run is the state of one invocation of the tool.
type run struct {
	in          io.Reader
	out, errOut io.Writer
	version     string // Leveret's version
	settings    settings
	args        []string // arguments of the subcommand
	name        string   // under which the tool was started
	cmd         *cobra.Command
	find        func(asRabbitMQ bool) ctl.NodeLocation
	advice      func() string // not nil if the control socket was tried in vain
	api         *api.Client
	host        string // of the node, as the user gave it
}

// verb is the first word of a subcommand.
type verb struct {
	name      string
	do        func(*run) error
	needsNode bool
}

var verbs = []verb{
	{"list", (*run).list, true},
	{"show", (*run).show, true},
	{"declare", (*run).declare, true},
	{"delete", func(r *run) error { return r.remove(deletable, "deleted") }, true},
	{"close", func(r *run) error { return r.remove(closable, "closed") }, true},
	{"purge", func(r *run) error { return r.remove(purgeable, "purged") }, true},
	{"publish", (*run).publish, true},
	{"get", (*run).get, true},
	{"export", (*run).exportDefinitions, true},
	{"import", (*run).importDefinitions, true},
	{"health_check", (*run).healthCheck, true},
	{"help", (*run).help, false},
}

// execute runs a command line.
func (r *run) execute(argv []string) error {
	for _, word := range argv {
		if !utf8.ValidString(word) { // JSON cannot represent it
			return usageError("Argument %q is not valid UTF-8", word)
		}
	}
	given, words, err := parseCommandLine(argv)
	switch {
	case err != nil:
		return err
	case given.on("help"):
		return r.print(usage(r.name))
	case given.on("version") && r.name != Program:
		return r.print(fmt.Sprintf("%s %s, compatible with %s %s\n", r.name, r.version, Program, emulatedVersion))
	case given.on("version"):
		return r.print(fmt.Sprintf("%s %s (Leveret %s)\n", Program, emulatedVersion, r.version))
	case given.on("bash_completion"):
		return r.print(completion())
	case len(words) == 0:
		return usageError("Action not specified")
	}
	v := findVerb(words[0])
	if v == nil {
		return usageError("Action %s not understood", words[0])
	}
	r.args = words[1:]
	if v.needsNode {
		if err := r.connect(given); err != nil {
			return err
		}
		defer r.api.HTTP.CloseIdleConnections()
	}
	return v.do(r)
}

func findVerb(name string) *verb {
	for i := range verbs {
		if verbs[i].name == name {
			return &verbs[i]
		}
	}
	return nil
}

// print writes to standard output.
func (r *run) print(text string) error {
	_, err := io.WriteString(r.out, text)
	return err
}

// inform prints a line, unless --quiet was given.
func (r *run) inform(format string, values ...any) error {
	if !r.settings.on("verbose") {
		return nil
	}
	return r.print(fmt.Sprintf(format+"\n", values...))
}
