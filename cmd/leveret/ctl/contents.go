package ctl

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/pflag"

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
			use:   "import_definitions [FILE|-]",
			short: "Import definitions from a JSON file or standard input",
			long: "The import creates and updates definitions, but does not change an existing queue or exchange. If " +
				"one differs from the file, the command imports the rest and exits with code 65. As rabbitmqctl, it " +
				"does so only with --strict.\n\n" +
				"--prune also deletes the policies, schedules and bindings that the file lacks, in the virtual hosts " +
				"and sections that the file has. It deletes a binding only if the file declares both ends, and never " +
				"deletes a queue or exchange.",
			example: "import_definitions definitions.json --prune --dry-run",
			yes:     "with --prune, do not ask for confirmation, even if the changed policies remove messages",
			flags:   importDefinitions,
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
