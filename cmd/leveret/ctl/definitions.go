package ctl

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"slices"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/bom"
	"github.com/leveretmq/leveret/mgmt/api"
)

// importRun is a run of import_definitions.
type importRun struct {
	*run
	text                                   json.RawMessage
	into                                   string
	skipIfUnchanged, dryRun, prune, strict bool
}

func importDefinitions(f *pflag.FlagSet) action {
	var flags importRun
	f.BoolVar(&flags.skipIfUnchanged, "skip-if-unchanged", false,
		"skip the import if the last import with this option or definitions.skip_if_unchanged had the same content")
	f.BoolVar(&flags.dryRun, "dry-run", false, "print a diff and change nothing; the exit code is that of the import")
	f.BoolVar(&flags.prune, "prune", false,
		"delete the policies, schedules and bindings that the file lacks; change nothing if an entry would be skipped")
	f.BoolVar(&flags.strict, "strict", false, "exit with code 65 if any entry is skipped")
	f.StringVar(&flags.into, "into", "", "import everything into the virtual host `VHOST`, whichever the file names")
	return withFormatFlag(f, func(r *run) error {
		i := flags
		i.run = r
		return i.do()
	})
}

func (r *importRun) do() error {
	switch {
	case r.skipIfUnchanged && (r.dryRun || r.prune || r.into != ""):
		return r.command.argumentError(r.tool, r.args,
			"--skip-if-unchanged cannot be combined with --dry-run, --prune or --into.")
	case r.cmd.Flags().Changed("vhost") && (r.dryRun || r.prune): // a plain import ignores it, as in RabbitMQ
		return r.command.argumentError(r.tool, r.args,
			"--vhost does not limit an import; use --into for the file of one virtual host.")
	}
	text, err := r.readDefinitions()
	if errors.Is(err, fs.ErrNotExist) {
		return r.badArgument("File " + r.args[0] + " does not exist")
	}
	if err != nil {
		return failed(exitUnavailable, err.Error())
	}
	r.text = bom.Trim(text)
	if problem := meta.DescribeJSONError(r.text); problem != "" {
		return failed(exitUnavailable, badJSON+", "+problem)
	}
	switch {
	case r.skipIfUnchanged:
		return r.importIfChanged()
	case r.dryRun || r.prune:
		return r.importWithDiff()
	}
	return r.upload(url.Values{})
}

func (r *importRun) readDefinitions() ([]byte, error) {
	verb := "Importing"
	if r.dryRun {
		verb = "Comparing"
	}
	if len(r.args) == 0 || r.args[0] == "-" {
		r.banner("%s definitions in JSON from standard input ...", verb)
		return io.ReadAll(r.in)
	}
	text, err := rootfile.Read(r.args[0])
	if err == nil {
		r.banner("%s definitions in JSON from a file at %q ...", verb, r.args[0])
	}
	return text, err
}

// post sends the definitions.
func (r *importRun) post(query url.Values) (json.RawMessage, error) {
	path := "definitions"
	if r.into != "" {
		path = api.Path(path, r.into)
	}
	if r.prune {
		query.Set("prune", "true")
	}
	raw, err := r.call(http.MethodPost, withQuery(path, query), r.text)
	if r.into != "" && api.HasStatus(err, http.StatusNotFound) {
		return nil, noVHost(r.into)
	}
	return raw, validationError(err)
}

func (r *importRun) upload(query url.Values) error {
	query.Set("report", "true")
	raw, err := r.post(query)
	if err != nil {
		return err
	}
	for _, line := range PrintImportWarnings(r.errOut, raw) {
		r.banner("%s", line)
	}
	var report broker.ImportReport
	_ = json.Unmarshal(raw, &report) // RabbitMQ responds without a report
	if r.prune {
		r.banner("Pruned definitions: %d", report.Pruned)
	}
	return r.checkComplete(report.CountSkipped(), report.CountConflicts())
}

// checkComplete returns the error of an import that skips entries. RabbitMQ's tool succeeds, and scripts that call it
// by that name rely on this. So do those that load an export with features that Leveret skips.
func (r *importRun) checkComplete(skipped, conflicts int) error {
	switch {
	case conflicts > 0 && (!r.asRabbitMQ || r.strict || r.prune):
		return failed(exitData, fmt.Sprintf("The file conflicts with existing queues or exchanges (conflicts: %d). "+
			"An import cannot change them: correct the file, set the arguments with a policy, or use new names.",
			conflicts))
	case skipped > 0 && (r.strict || r.prune):
		return failed(exitData, fmt.Sprintf("The file has entries that an import skips (skipped: %d).", skipped))
	}
	return nil
}

// importWithDiff prints the node's diff, and then imports unless this is a dry run.
func (r *importRun) importWithDiff() error {
	// RabbitMQ ignores dry_run, and would import the file.
	if isLeveret, err := r.exists("leveret/import-report"); err != nil {
		return err
	} else if !isLeveret {
		return failed(exitUnavailable, "--dry-run and --prune need a Leveret node; nothing was changed")
	}
	raw, err := r.post(url.Values{"dry_run": {"true"}})
	if err != nil {
		return err
	}
	var d importDiff
	if json.Unmarshal(raw, &d) != nil || d.Pruned == nil { // MixedCluster: the node would ignore prune
		return failed(exitUnavailable, "--dry-run and --prune need a node of this release; upgrade the node, or "+
			"select another one. Nothing was changed")
	}
	if r.formatter == "json" {
		r.printValue(tableOf(raw), "")
	} else {
		d.print(r.out)
	}
	d.printImpact(r.errOut)
	switch {
	case d.PruneRefused != "":
		return failed(exitData, "Nothing was changed: "+d.PruneRefused)
	case r.dryRun:
		return r.checkComplete(d.Skipped, d.Conflicts)
	}
	return r.confirmAndPrune(&d)
}

// confirmAndPrune removes messages only with the consent of an operator, or with --yes.
func (r *importRun) confirmAndPrune(d *importDiff) error {
	if len(d.Pruned) > 0 || len(d.Impact) > 0 {
		if err := r.askToContinue(); err != nil {
			return err
		}
	}
	messages, isStricter := 0, slices.ContainsFunc(d.Impact, func(i api.Impact) bool { return len(i.Stricter) > 0 })
	for i := range d.Impact {
		messages += messagesAtRisk(&d.Impact[i])
	}
	const advice = "; to import anyway, repeat the command with --yes"
	switch {
	case r.yes || !isStricter && messages == 0:
		return r.upload(url.Values{})
	case r.isInteractive():
		return r.removeSeen(int64(messages), r.upload)
	case messages > 0:
		return failed(exitUnavailable,
			fmt.Sprintf("Nothing was changed, because the policies would remove messages (%d)%s", messages, advice))
	}
	err := r.upload(url.Values{"seen_messages": {"0"}})
	if e, ok := err.(*api.StatusError); ok && e.Status == http.StatusConflict {
		return failed(exitUnavailable, e.Error()+advice)
	}
	return err
}

// importIfChanged imports definitions unless the cluster has recorded their checksum. Repeating an
// import would undo the changes that operators have made since.
func (r *importRun) importIfChanged() error {
	where, checksum := api.Path("global-parameters", meta.ImportedHashParameter), meta.DefinitionsChecksum(r.text)
	var last struct{ Value string }
	err := r.get(where, &last)
	switch {
	case err != nil && !api.HasStatus(err, http.StatusNotFound):
		return err
	case last.Value == checksum:
		r.banner("The definitions are unchanged since the last import, so they were skipped")
		return nil
	}
	if err := r.upload(url.Values{}); err != nil {
		return err
	}
	return r.put(where, Table{{"value", checksum}}) // stored last, so that a failed import is repeated
}

// PrintImportWarnings prints the warnings in the response to an import with report=true, and returns a line for each
// schedule. RabbitMQ responds without a report.
func PrintImportWarnings(w io.Writer, response []byte) (schedules []string) {
	var report broker.ImportReport
	if json.Unmarshal(response, &report) != nil {
		return nil
	}
	for _, warning := range report.Warnings {
		fmt.Fprintln(w, "Warning:", warning)
	}
	if n := report.CountSkipped(); n > 0 {
		fmt.Fprintf(w, "Warning: the import is incomplete (skipped: %d); everything else was imported\n", n)
	}
	for _, s := range report.Schedules {
		next := "is paused"
		for i, t := range s.Next {
			if i == 0 {
				next = fmt.Sprint("runs next at ", formatMillis(&t))
			} else {
				next += fmt.Sprint(", ", formatMillis(&t))
			}
		}
		schedules = append(schedules, fmt.Sprintf("Schedule %q in vhost %q %s", s.Name, s.VHost, next))
	}
	return schedules
}
