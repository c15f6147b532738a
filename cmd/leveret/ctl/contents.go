package ctl

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/bom"
	"github.com/leveretmq/leveret/mgmt/api"
)

func contentCommands() []command {
	return []command{
		{
			use:     "purge_queue QUEUE",
			short:   "Delete all messages from a queue, except unacknowledged ones",
			long:    "The command also deletes scheduled, retrying and parked messages. It does not ask for confirmation.",
			example: "purge_queue orders --vhost shop",
			do:      purgeQueue,
		},
		{
			use:     "delete_queue QUEUE",
			short:   "Delete a queue and its messages",
			example: "delete_queue orders --if-empty",
			flags:   deleteQueue,
		},
		{
			use:   "export_definitions FILE|-",
			short: "Export definitions to a JSON file or standard output",
			long: "The file contains password hashes, so it is readable only by its owner. Messages are not " +
				"exported; use backup for those.",
			example: "export_definitions definitions.json",
			flags:   func(f *pflag.FlagSet) action { return withFormatFlag(f, exportDefinitions) },
		},
		{
			use:     "import_definitions [FILE|-]",
			short:   "Import definitions from a JSON file or standard input",
			example: "import_definitions definitions.json",
			flags: func(f *pflag.FlagSet) action {
				skip := f.Bool("skip-if-unchanged", false,
					"skip the import if the last import with this option or definitions.skip_if_unchanged had the same content")
				return withFormatFlag(f, func(r *run) error { return importDefinitions(r, *skip) })
			},
		},
	}
}

const countColumns = "name,messages,messages_ready,messages_unacknowledged,messages_delayed," +
	"messages_scheduled,messages_parked"

func purgeQueue(r *run) error {
	r.banner("Purging queue '%s' in vhost '%s' ...", r.args[0], r.vhost)
	q, _ := r.queue(r.args[0], countColumns) // the purge reports any error
	r.warnIfWaiting(r.args[0], q)
	err := r.remove(api.Path("queues", r.vhost, r.args[0], "contents"))
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitUnavailable, "not_found")
	}
	return err
}

func deleteQueue(f *pflag.FlagSet) action {
	empty := f.BoolP("if-empty", "e", false, "delete the queue only if it is empty")
	unused := f.BoolP("if-unused", "u", false, "delete the queue only if it has no consumers")
	f.Bool("force", false, "no effect: Leveret has no protected queues")
	return func(r *run) error {
		r.banner("Deleting queue '%s' on vhost '%s' %s...", r.args[0], r.vhost, deleteCondition(*empty, *unused))
		where := api.Path("queues", r.vhost, r.args[0])
		q, err := r.queue(r.args[0], countColumns+",archive")
		if err == nil {
			r.warnIfArchived(r.args[0], q)
			if !*empty {
				r.warnIfWaiting(r.args[0], q)
			}
			err = r.remove(fmt.Sprintf("%s?if-empty=%t&if-unused=%t", where, *empty, *unused))
		}
		switch {
		case api.HasStatus(err, http.StatusNotFound):
			return failed(exitUsage, "Queue not found")
		case api.HasStatus(err, http.StatusBadRequest) && strings.HasSuffix(err.Error(), " not empty"):
			return failed(exitUsage, "Queue is not empty")
		case api.HasStatus(err, http.StatusBadRequest) && strings.HasSuffix(err.Error(), " in use"):
			return failed(exitUsage, "Queue is in use")
		case err != nil:
			return err
		}
		if q.Messages == nil {
			r.printMessage("Queue was successfully deleted. It was unavailable, so its number of messages is unknown")
			return nil
		}
		r.printMessage(fmt.Sprintf("Queue was successfully deleted with %v ready messages", *q.Messages))
		return nil
	}
}

// withFormatFlag returns do behind a flag that rejects every format except json. RabbitMQ also has an Erlang format.
func withFormatFlag(f *pflag.FlagSet, do action) action {
	format := f.String("format", "json", "file format; only json is supported")
	return func(r *run) error {
		if *format != "json" {
			return &Exit{exitUsage, "Error (argument validation): --format must be json"}
		}
		return do(r)
	}
}

func exportDefinitions(r *run) error {
	file := r.args[0]
	if file != "-" {
		r.banner("Exporting definitions in JSON to a file at %q ...", file)
	}
	raw, err := r.call(http.MethodGet, "definitions", nil)
	if err != nil {
		return err
	}
	if file == "-" {
		_, err = r.out.Write(append(raw, '\n'))
		return err
	}
	if err := WriteDefinitions(file, raw); err != nil {
		return failed(exitUnavailable, err.Error())
	}
	return nil
}

func importDefinitions(r *run, skipIfUnchanged bool) error {
	text, err := r.readDefinitions()
	if errors.Is(err, fs.ErrNotExist) {
		return r.badArgument("File " + r.args[0] + " does not exist")
	}
	if err != nil {
		return failed(exitUnavailable, err.Error())
	}
	text = bom.Trim(text)
	if problem := meta.DescribeJSONError(text); problem != "" {
		return failed(exitUnavailable, badJSON+", "+problem)
	}
	if skipIfUnchanged {
		return r.importIfChanged(text)
	}
	return r.uploadDefinitions(text)
}

func (r *run) uploadDefinitions(text []byte) error {
	report, err := r.call(http.MethodPost, "definitions?report=true", json.RawMessage(text))
	if err != nil {
		return validationError(err)
	}
	for _, line := range PrintImportWarnings(r.errOut, report) {
		r.banner("%s", line)
	}
	return nil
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

// importIfChanged imports definitions unless the cluster has recorded their checksum. Repeating an
// import would undo the changes that operators have made since.
func (r *run) importIfChanged(text []byte) error {
	where, checksum := api.Path("global-parameters", meta.ImportedHashParameter), meta.DefinitionsChecksum(text)
	var last struct{ Value string }
	err := r.get(where, &last)
	switch {
	case err != nil && !api.HasStatus(err, http.StatusNotFound):
		return err
	case last.Value == checksum:
		r.banner("The definitions are unchanged since the last import, so they were skipped")
		return nil
	}
	if err := r.uploadDefinitions(text); err != nil {
		return err
	}
	return r.put(where, Table{{"value", checksum}}) // stored last, so that an interrupted import is repeated
}

func (r *run) readDefinitions() ([]byte, error) {
	if len(r.args) == 0 || r.args[0] == "-" {
		r.banner("Importing definitions in JSON from standard input ...")
		return io.ReadAll(r.in)
	}
	text, err := rootfile.Read(r.args[0])
	if err == nil {
		r.banner("Importing definitions in JSON from a file at %q ...", r.args[0])
	}
	return text, err
}

// deleteCondition returns the part of the banner for --if-empty and --if-unused.
func deleteCondition(empty, unused bool) string {
	switch {
	case empty && unused:
		return "if queue is empty and if queue is unused "
	case empty:
		return "if queue is empty "
	case unused:
		return "if queue is unused "
	}
	return ""
}
