package ctl

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// Config is the result of loading a node's configuration, for the doctor to report.
type Config struct {
	Err      error // nil if the configuration is valid
	Warnings []string
	Problems []config.Problem
	Node     string
	Stores   []config.ObjectStore
}

// diagnosis is the state of one run of the doctor.
type diagnosis struct {
	*run
	configFile string // from --config
	config     Config
	info       *nodeInfo
	findings   []diagnose.Finding
	notes      []diagnose.Finding // printed, but no reason to fail
}

func (d *diagnosis) add(f diagnose.Finding) { d.findings = append(d.findings, f.Describe()) }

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
		d.add(diagnose.New("stopped"))
		return d.report()
	case err != nil && !down:
		return err
	case down && r.remote != nil && !unreachable.isStarting():
		d.add(diagnose.New("not_running", "node", r.fullName(), "error", err.Error(), "fix", remoteAdvice).As("remote"))
	case down && r.remote != nil:
		d.add(diagnose.New("not_answering", "error", err.Error(), "fix", startPeersAdvice).As("starting"))
	case down && r.URI != "":
		d.add(diagnose.New("not_running", "uri", r.api.Base, "error", err.Error()).As("uri"))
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
	if file == "" && d.info != nil && len(d.info.ConfigFiles) > 0 {
		file = d.info.ConfigFiles[0]
	}
	var plugins []string // the file does not have those of --enable and of `plugins enable`
	if d.info != nil {
		for _, name := range config.ConfigurablePlugins {
			if slices.Contains(d.info.EnabledPlugins, name) {
				plugins = append(plugins, name)
			}
		}
	}
	d.config = d.location.Config(file, d.asRabbitMQ, plugins)
	if err := d.config.Err; errors.Is(err, fs.ErrPermission) {
		d.addAccessDenied("the configuration", err)
	} else if err != nil {
		d.add(diagnose.New("configuration", "error", singleLine(err.Error())))
	}
	for _, w := range d.config.Warnings {
		d.add(diagnose.New("configuration_warning", "warning", singleLine(w)))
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
		if d.info == nil || !slices.ContainsFunc(d.findings, func(f diagnose.Finding) bool {
			return strings.HasPrefix(f.Text, "node "+d.nodeName()+": ") && strings.HasSuffix(singleLine(f.Text), text)
		}) {
			d.add(diagnose.New("configuration_error", "origin", p.Origin, "problem", text, "fix", p.Fix))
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
		d.printFindings(append(d.findings, d.notes...))
		if len(d.findings) == 0 && !d.quiet && !d.silent {
			fmt.Fprintf(d.out, "Node %s is healthy.\n", d.nodeName())
		}
	}
	if len(d.findings) > 0 {
		return &Exit{1, pluralize(len(d.findings), "finding")}
	}
	return nil
}

func (r *run) printFindings(findings []diagnose.Finding) {
	for _, f := range findings {
		fmt.Fprintf(r.out, "%s: %s. %s.\n", f.Code, EscapeLine(f.Text), EscapeLine(capitalize(f.Fix)))
	}
}

func findingTables(findings []diagnose.Finding) []any {
	all := []any{}
	for _, f := range findings {
		all = append(all, Table{{"code", f.Code}, {"text", f.Text}, {"fix", f.Fix}})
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
	if d.info.BeingDrained {
		d.add(diagnose.New("maintenance"))
	}
	free, minFree := orZero(d.info.DiskFree), orZero(d.info.DiskFreeLimit)
	if d.info.DiskAlarm {
		d.add(diagnose.New("disk_alarm", "free", free, "limit", minFree))
	} else if minFree > 0 && free < max(diskWarnFactor*minFree, diskWarnBytes) {
		d.add(diagnose.New("disk_low", "free", free, "limit", minFree))
	}
	if used, limit := orZero(d.info.MemoryUsed), orZero(d.info.MemoryLimit); d.info.MemoryAlarm {
		d.add(diagnose.New("memory_alarm", "used", used, "limit", limit, "largest", d.largestMemoryUser()))
	} else if limit > 0 && float64(used) > memoryWarnRatio*float64(limit) {
		d.add(diagnose.New("memory_low", "used", used, "limit", limit, "largest", d.largestMemoryUser()))
	}
	if used, limit := orZero(d.info.FilesUsed), orZero(d.info.FilesLimit); d.info.FilesAlarm {
		d.add(diagnose.New("descriptors_alarm", "used", used, "limit", limit))
	} else if limit > 0 && float64(used) > descriptorWarnRatio*float64(limit) {
		d.add(diagnose.New("descriptors", "used", used, "limit", limit))
	}
}

// addNodeFindings adds the problems that the node itself reports. It skips alarms, which
// checkResources reports in more detail.
func (d *diagnosis) addNodeFindings() error {
	var all []diagnose.Finding
	if err := d.get("leveret/attention?all=true", &all); err != nil {
		return err
	}
	for _, f := range all {
		switch asNote := diagnose.KindOf(f.Code).AsNote; {
		case f.Code == "alarm":
		case f.Severity != diagnose.Note || asNote == diagnose.Fails:
			d.findings = append(d.findings, f)
		case asNote == diagnose.Printed:
			d.notes = append(d.notes, f)
		}
	}
	return d.checkVHostAccess()
}

// checkVHostAccess reports the virtual hosts that the user cannot access. The node's findings do
// not cover them.
func (d *diagnosis) checkVHostAccess() error {
	var session api.Session
	if err := d.get("leveret/session", &session); err != nil {
		return err
	}
	all, err := d.names("vhosts")
	if err != nil {
		return err
	}
	for _, name := range all {
		if !slices.Contains(session.VHosts, name) {
			d.add(diagnose.New("not_seen", "vhost", name))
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
	d.DataDir, d.asRabbitMQ, d.location.Socket = dir, asRabbitMQ, filepath.Join(dir, "ctl.sock")
	if err = d.connect(); err == nil {
		d.info, err = d.run.nodeInfo()
	}
	return err
}

// checkOffline reports why no node responds on this machine.
func (d *diagnosis) checkOffline(unreachable *unreachableError) {
	dir := filepath.Dir(d.location.Socket)
	locked, err := datadir.Inspect(dir)
	_, listenerAdvice := d.otherListener()
	switch {
	case errors.Is(err, fs.ErrPermission):
		d.addAccessDenied(dir, err)
	case errors.Is(unreachable, fs.ErrPermission):
		d.addAccessDenied(dir, unreachable)
	case unreachable.isStarting():
		d.add(diagnose.New("not_answering", "error", unreachable.Error(), "fix", startPeersAdvice).As("starting"))
	case locked:
		d.add(diagnose.New("not_answering", "dir", dir, "socket", d.location.Socket))
	case listenerAdvice != "" && (err == nil || !exists(filepath.Join(dir, "format"))):
		d.add(diagnose.New("not_running", "dir", dir, "port", d.location.Port, "fix", listenerAdvice).As("port"))
	case !exists(filepath.Join(dir, "meta.db")) && !exists(filepath.Join(dir, "log")):
		d.add(diagnose.New("not_running", "dir", dir, "command", d.startCommand(dir)).As("no_data"))
	default:
		d.add(diagnose.New("not_running", "dir", dir, "command", d.startCommand(dir)))
		if err != nil {
			f := diagnose.New("data_directory", "dir", dir, "error", singleLine(err.Error()))
			if datadir.Damaged(err) {
				f = f.As("corrupt")
			}
			d.add(f)
		}
	}
}

// addAccessDenied reports that the node could not be checked for lack of file permissions.
func (d *diagnosis) addAccessDenied(what string, err error) {
	d.add(diagnose.New("no_access", "path", what, "error", singleLine(err.Error())))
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
