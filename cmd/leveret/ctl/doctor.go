package ctl

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/server"
)

// Config is the result of loading a node's configuration, for the doctor to report.
type Config struct {
	Err      error // nil if the configuration is valid
	Warnings []string
	Problems []config.Problem
	Node     string
	Stores   []config.ObjectStore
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
	configFile string // from --config
	config     Config
	info       *nodeInfo
	findings   []finding
	notes      []finding // printed, but no reason to fail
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
		flags: func(f *pflag.FlagSet) action {
			file := f.String("config", "",
				"configuration `FILE` to check; the default is the file that the node reports or the environment names")
			return func(r *run) error { return doctor(r, *file) }
		},
	}
	c := k.cobra(&tool{name: "leveret", program: "leveret"}, s)
	s.flags(c.Flags())
	return c
}

// doctor diagnoses a running node, or the data directory if no node is running.
func doctor(r *run, configFile string) error {
	d := &diagnosis{run: r, configFile: configFile}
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
		d.addFinding("not_running", "start the node, or correct --uri", "no node responds at %s: %v", r.api.Base, err)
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
	file := d.configFile
	if file == "" && d.info != nil {
		if all, _ := d.info.node.get("config_files").([]any); len(all) > 0 {
			file, _ = all[0].(string)
		}
	}
	var plugins []string // the file does not have those of --enable and of `plugins enable`
	if d.info != nil {
		running, _ := d.info.node.get("enabled_plugins").([]any)
		for _, name := range config.ConfigurablePlugins {
			if slices.Contains(running, any(name)) {
				plugins = append(plugins, name)
			}
		}
	}
	d.config = d.location.Config(file, d.asRabbitMQ, plugins)
	if err := d.config.Err; errors.Is(err, fs.ErrPermission) {
		d.addAccessDenied("the configuration", err)
	} else if err != nil {
		d.addFinding("configuration", "run `leveret config check` to list all errors, and fix them",
			"the configuration is invalid, so the node would not start: %s", singleLine(err.Error()))
	}
	for _, w := range d.config.Warnings {
		d.addFinding("configuration_warning",
			"correct or remove the setting; docs/reference/ignored-settings.md lists the settings without effect",
			"%s", singleLine(w))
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
		result := Table{{"node", d.nodeName()}, {"findings", findingTables(d.findings)}}
		if len(d.notes) > 0 {
			result = append(result, Pair{"notes", findingTables(d.notes)})
		}
		fmt.Fprintln(d.out, string(appendJSON(nil, result)))
	} else {
		for _, f := range append(d.findings, d.notes...) {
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

func findingTables(findings []finding) []any {
	all := []any{}
	for _, f := range findings {
		all = append(all, Table{{"code", f.code}, {"text", f.text}, {"fix", f.fix}})
	}
	return all
}

// pluralize returns a count with its noun, such as "2 findings".
func pluralize(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// Thresholds at which the doctor warns, before an alarm is raised.
const (
	memoryWarnRatio     = 0.8       // memory in use, as a fraction of the limit
	descriptorWarnRatio = 0.8       // file descriptors in use, as a fraction of the limit
	diskWarnFactor      = 3         // free disk space, as a multiple of the limit
	diskWarnBytes       = 256 << 20 // free disk space, in bytes
)

// checkResources reports maintenance mode, alarms, and resources that are close to their limit.
func (d *diagnosis) checkResources() {
	if d.info.underMaintenance() {
		d.addFinding("maintenance", "to end maintenance mode, run `rabbitmq-upgrade revive`",
			"the node is in maintenance mode and accepts no clients")
	}
	n := d.info.number
	free, minFree := n("disk_free"), n("disk_free_limit")
	switch on := d.info.node.get("disk_free_alarm"); {
	case on == true && free < minFree:
		d.addFinding("disk_alarm", "free up space on the data directory's disk",
			"a disk alarm is blocking publishers: %s free, below the limit of %s", formatBytes(free),
			formatBytes(minFree))
	case on == true:
		d.addFinding("disk_alarm", "free up space on the data directory's disk",
			"a disk alarm is blocking publishers: the message store cannot allocate another segment")
	case minFree > 0 && free < max(diskWarnFactor*minFree, diskWarnBytes):
		d.addFinding("disk_low", "free up space on the data directory's disk",
			"the disk is nearly full: %s free; publishers are blocked below %s", formatBytes(free),
			formatBytes(minFree))
	}
	used, limit := n("mem_used"), n("mem_limit")
	switch on := d.info.node.get("mem_alarm"); {
	case on == true:
		largest, fix := d.largestMemoryUser()
		d.addFinding("memory_alarm", fix, "a memory alarm is blocking publishers: %s in use, with a limit of %s%s",
			formatBytes(used), formatBytes(limit), largest)
	case limit > 0 && float64(used) > memoryWarnRatio*float64(limit):
		largest, fix := d.largestMemoryUser()
		d.addFinding("memory_low", fix, "memory use is close to the limit: %s of %s%s", formatBytes(used),
			formatBytes(limit), largest)
	}
	const moreFiles = "raise the open file limit (LimitNOFILE, ulimit -n), or reduce the number of connections"
	switch open, limit := n("fd_used"), n("fd_total"); {
	case d.info.node.get("fd_alarm") == true:
		d.addFinding("descriptors_alarm", moreFiles,
			"new AMQP connections are refused: %d of %d file descriptors are in use, and the rest are "+
				"reserved for the node", open, limit)
	case limit > 0 && float64(open) > descriptorWarnRatio*float64(limit):
		d.addFinding("descriptors", moreFiles, "%d of %d file descriptors are in use", open, limit)
	}
}

func formatBytes(n int64) string {
	if n < 1<<20 {
		return fmt.Sprintf("%d bytes", n)
	}
	return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
}

// printedNotes are the codes of the notes that only an operator can tell from lost, stuck or unprotected messages.
var printedNotes = []string{"link_paused", "unroutable", "dead_letters", "delay_queue", "upgrade_pending",
	"awaiting_replicas"}

// addNodeFindings adds the problems that the node itself reports. It skips alarms, which
// checkResources reports in more detail.
func (d *diagnosis) addNodeFindings() error {
	all, err := d.list("leveret/attention?all=true")
	if err != nil {
		return err
	}
	for _, f := range all {
		// A note is no problem, except that a paused queue needs an operator to resume it.
		if code, isNote := f.text("code"), f.text("severity") == "note"; isNote && slices.Contains(printedNotes, code) {
			d.notes = append(d.notes, finding{code, f.text("text"), f.text("fix")})
		} else if code != "alarm" && (!isNote || code == "paused") {
			d.addFinding(code, f.text("fix"), "%s", f.text("text"))
		}
	}
	return d.checkVHostAccess()
}

// checkVHostAccess reports the virtual hosts that the user cannot access. The node's findings do
// not cover them.
func (d *diagnosis) checkVHostAccess() error {
	session, err := d.object(http.MethodGet, "leveret/session", nil)
	if err != nil {
		return err
	}
	all, err := d.list("vhosts?columns=name")
	if err != nil {
		return err
	}
	seen, _ := session.get("vhosts").([]any)
	for _, v := range all {
		if name := v.text("name"); !slices.Contains(seen, any(name)) {
			d.addFinding("not_seen",
				"grant the user permissions in that virtual host, or run the doctor on the node's machine "+
					"without --uri", "virtual host %q was not checked, because the user has no access to it", name)
		}
	}
	return nil
}

// findNode fetches the node's information. If no node responds and the data directory does not
// exist, it tries the other common data directories, such as that of the container image.
func (d *diagnosis) findNode() (err error) {
	d.info, err = d.run.nodeInfo()
	var unreachable *unreachableError
	if !errors.As(err, &unreachable) {
		return err
	}
	here := filepath.Dir(d.location.Socket)
	if _, missing := os.Stat(here); !errors.Is(missing, fs.ErrNotExist) {
		return err
	}
	dir, asRabbitMQ := d.otherDataDir()
	if dir == "" {
		return err
	}
	d.banner("%s does not exist. Checking %s instead ...", here, dir)
	d.dataDir, d.asRabbitMQ, d.location.Socket = dir, asRabbitMQ, filepath.Join(dir, "ctl.sock")
	if err = d.connect(); err == nil {
		d.info, err = d.run.nodeInfo()
	}
	return err
}

// checkOffline reports why no node responds on this machine.
func (d *diagnosis) checkOffline(unreachable *unreachableError) {
	dir := filepath.Dir(d.location.Socket)
	locked, err := server.Inspect(dir)
	_, listenerAdvice := d.otherListener()
	switch {
	case errors.Is(err, fs.ErrPermission):
		d.addAccessDenied(dir, err)
	case errors.Is(unreachable, fs.ErrPermission):
		d.addAccessDenied(dir, unreachable)
	case unreachable.isStarting():
		d.addFinding("not_answering", startPeersAdvice, "%v", unreachable)
	case locked:
		d.addFinding("not_answering", "wait for the node to finish starting, and check its log",
			"a process has locked %s but does not respond on %s", dir, d.location.Socket)
	case listenerAdvice != "" && (err == nil || !exists(filepath.Join(dir, "format"))):
		d.addFinding("not_running", listenerAdvice, "no running node uses %s, but a process listens on port %d", dir,
			d.location.Port)
	case !exists(filepath.Join(dir, "meta.db")) && !exists(filepath.Join(dir, "log")):
		d.addFinding("not_running",
			"start a node with "+d.startCommand(dir)+", or pass the node's data directory with --data-dir",
			"no node is running, and %s contains no node data", dir)
	default:
		d.addFinding("not_running", "start it with "+d.startCommand(dir),
			"the node with data directory %s is not running", dir)
		if err != nil {
			d.addFinding("data_directory", d.recoveryAdvice(dir, err),
				"the node cannot start on data directory %s: %s", dir, singleLine(err.Error()))
		}
	}
}

// addAccessDenied reports that the node could not be checked for lack of file permissions.
func (d *diagnosis) addAccessDenied(what string, err error) {
	d.addFinding("no_access", "run the doctor as root or as the node's user",
		"the node was not checked, because this user cannot access %s: %s", what, singleLine(err.Error()))
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return !errors.Is(err, fs.ErrNotExist)
}

// startCommand returns the command that starts a node on dir.
func (d *diagnosis) startCommand(dir string) string {
	switch {
	case dir == systemdDataDir:
		return "`systemctl start leveret`"
	case d.asRabbitMQ:
		return "`rabbitmq-server`"
	case dir == "data": // the default
		return "`leveret server`"
	}
	return fmt.Sprintf("`leveret server --data-dir %s`", quote.Shell(dir))
}

// recoveryAdvice returns the fix for a data directory on which the node cannot start. The option
// that loses data comes last, with a warning.
func (d *diagnosis) recoveryAdvice(dir string, err error) string {
	if !server.Damaged(err) {
		return "fix this error and start the node again"
	}
	return fmt.Sprintf("if you have a backup, restore it into a new directory with `leveret ctl restore "+
		"FILE --data-dir NEW`. Otherwise, copy %s first, then start the node with --salvage; "+
		"any message or definition that cannot be read is lost", dir)
}
