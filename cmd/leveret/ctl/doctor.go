package ctl

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/config"
)

// Config is the result of loading a node's configuration, for the doctor to report.
type Config struct {
	Err      error // nil if the configuration is valid
	Warnings []string
	Problems []config.Problem
}

// finding is a problem that the doctor has found.
type finding struct {
	code string // stable identifier for scripts
	text string // what is wrong
	fix  string // what to do about it
}

// diagnosis is the state of one run of the doctor.
type diagnosis struct {
	*run
	config   Config
	info     *nodeInfo
	findings []finding
}

func (d *diagnosis) addFinding(code, fix, format string, values ...any) {
	d.findings = append(d.findings, finding{code, fmt.Sprintf(format, values...), fix})
}

// doctorCommand returns `leveret doctor`.
func doctorCommand(find func(bool) NodeLocation) *cobra.Command {
	s := &settings{find: find}
	k := &command{
		use:   "doctor",
		short: "Diagnose a node and suggest fixes",
		long: "The doctor prints one line per finding, with a code, the problem and the fix. It exits with " +
			"code 1 if there are findings. If the node is not running, the doctor checks its configuration " +
			"and data directory instead.",
		example: "doctor --data-dir /var/lib/leveret",
		do:      doctor,
		flags: func(f *pflag.FlagSet) {
			f.String("config", "",
				"configuration `FILE` to check; the default is the file that the node reports or the environment names")
		},
	}
	c := k.cobra(&tool{name: "leveret", program: "leveret"}, s)
	s.flags(c.Flags())
	return c
}

// doctor diagnoses a running node, or the data directory if no node is running.
func doctor(r *run) error {
	d := &diagnosis{run: r}
	err := d.findNode()
	var unreachable *unreachableError
	down := errors.As(err, &unreachable)
	switch {
	case isBrokerStopped(err):
		d.checkConfig()
		d.addFinding("stopped",
			"start it with start_app; if that fails, its error and the node's log give the cause",
			"the broker is stopped, but the node's process is running")
		return d.report()
	case err != nil && !down:
		return err
	case down && r.remote != nil && !unreachable.isStarting():
		d.addFinding("not_running", remoteAdvice, "node %s does not respond: %v", r.fullName(), err)
	case down && r.remote != nil:
		d.addFinding("not_answering", startPeersAdvice, "%v", err)
	case down && r.uri != "":
		d.addFinding("not_running", "start the node, or correct --uri", "no node responds at %s: %v", r.api.base, err)
	default:
		d.checkConfig()
	}
	switch {
	case down && r.isLocal():
		d.checkOffline(unreachable)
	case !down:
		if err := d.checkOnline(); err != nil {
			return err
		}
	}
	return d.report()
}

// checkConfig checks the configuration of a node on this machine.
func (d *diagnosis) checkConfig() {
	if !d.isLocal() || d.location.Config == nil {
		return
	}
	file, _ := d.cmd.Flags().GetString("config")
	if file == "" && d.info != nil {
		if all, _ := d.info.node.get("config_files").([]any); len(all) > 0 {
			file, _ = all[0].(string)
		}
	}
	d.config = d.location.Config(file, d.asRabbitMQ)
	if err := d.config.Err; errors.Is(err, fs.ErrPermission) {
		d.addAccessDenied("the configuration", err)
	} else if err != nil {
		d.addFinding("configuration", "run `leveret config check` to list all errors, and fix them",
			"the configuration is invalid, so the node would not start: %s", singleLine(err.Error()))
	}
	for _, w := range d.config.Warnings {
		d.addFinding("configuration_warning",
			"correct or remove the setting; docs/ignored-settings.md lists the settings without effect", "%s", singleLine(w))
	}
}

// singleLine collapses all white space to single spaces.
func singleLine(s string) string { return strings.Join(strings.Fields(s), " ") }

// checkOnline checks a running node.
func (d *diagnosis) checkOnline() error {
	d.checkResources()
	return d.addNodeFindings()
}

// addConfigProblems adds the problems in the configuration files, except those that the running
// node has already reported.
func (d *diagnosis) addConfigProblems() {
	for _, p := range d.config.Problems {
		text := singleLine(p.Text)
		if d.info == nil || !slices.ContainsFunc(d.findings, func(f finding) bool {
			return strings.HasPrefix(f.text, "node "+d.nodeName()+": ") && strings.HasSuffix(singleLine(f.text), text)
		}) {
			d.addFinding("configuration_error", p.Fix, "%s: %s", p.Origin, text)
		}
	}
}

// report prints the findings, and returns exit code 1 if there are any.
func (d *diagnosis) report() error {
	d.addConfigProblems()
	if d.formatter == "json" {
		all := []any{}
		for _, f := range d.findings {
			all = append(all, Table{{"code", f.code}, {"text", f.text}, {"fix", f.fix}})
		}
		fmt.Fprintln(d.out, string(appendJSON(nil, Table{{"node", d.nodeName()}, {"findings", all}})))
	} else {
		for _, f := range d.findings {
			fmt.Fprintf(d.out, "%s: %s. %s.\n", f.code, EscapeLine(f.text), EscapeLine(capitalize(f.fix)))
		}
		if len(d.findings) == 0 && !d.quiet && !d.silent {
			fmt.Fprintf(d.out, "Node %s is healthy.\n", d.nodeName())
		}
	}
	if len(d.findings) > 0 {
		return &Exit{1, pluralize(len(d.findings), "finding")}
	}
	return nil
}

// pluralize returns a count with its noun, such as "2 findings".
func pluralize(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}
