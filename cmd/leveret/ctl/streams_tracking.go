package ctl

import (
	"net/http"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// trackingCommands returns the commands for the offsets and sequences that a stream stores.
func trackingCommands() []command {
	return []command{
		{
			use:     "list_stream_tracking STREAM",
			short:   "List the consumer offsets and publisher sequences that a stream stores",
			example: "list_stream_tracking events --offset",
			minArgs: 1, maxArgs: 1, do: listTracking,
			flags: func(f *pflag.FlagSet) {
				f.Bool("all", false, "list offsets and sequences (the default)")
				f.Bool("offset", false, "list only consumer offsets")
				f.Bool("writer", false, "list only the last publishing IDs of named publishers")
			},
		},
		{
			use:   "reset_offset --stream STREAM --reference NAME",
			short: "Delete the progress of a stream protocol consumer, by setting its stored offset to 0",
			long: "Stop the consumer first, or it stores its offset again. When it restarts, it reads the retained " +
				"messages a second time.",
			example: "reset_offset --stream events --reference billing",
			flags:   referenceFlags, do: resetOffset,
		},
	}
}

func referenceFlags(f *pflag.FlagSet) {
	f.String("stream", "", "name of the `STREAM`; required")
	f.String("reference", "", "`NAME` of the consumer or consumer group; required")
}

// streamAndReference returns the values of referenceFlags.
func (r *run) streamAndReference() (stream, reference string, err error) {
	stream, _ = r.cmd.Flags().GetString("stream")
	reference, _ = r.cmd.Flags().GetString("reference")
	if stream == "" || reference == "" {
		err = r.command.argumentError(r.tool, r.args, "not enough arguments.")
	}
	return stream, reference, err
}

// tracking returns a stream's stored offsets and publisher sequences, with the fields type, name and
// value. writerType is the type of the sequences, which RabbitMQ's commands name differently.
func (r *run) tracking(stream, writerType string) (offsets, writers []Table, err error) {
	all, err := r.object(http.MethodGet, api.Path("stream", r.vhost, stream, "tracking"), nil)
	rows := func(field, kind string) (rows []Table) {
		values, _ := all.get(field).(Table)
		for _, p := range values {
			rows = append(rows, Table{{"type", kind}, {"name", p.Name}, {"value", p.Value}})
		}
		return rows
	}
	return rows("offsets", "offset"), rows("writers", writerType), err
}

func listTracking(r *run) error {
	flag := func(name string) bool { on, _ := r.cmd.Flags().GetBool(name); return on }
	all, onlyOffsets, onlyWriters := flag("all"), flag("offset"), flag("writer")
	if all && onlyOffsets || all && onlyWriters || onlyOffsets && onlyWriters {
		return r.command.argumentError(r.tool, r.args, "Specify only one of --all, --offset, --writer.")
	}
	r.banner("Listing tracking information for stream %s ...", r.args[0])
	offsets, writers, err := r.tracking(r.args[0], "writer")
	switch {
	case api.HasStatus(err, http.StatusNotFound):
		return failed(exitUnavailable, "The stream does not exist.")
	case err != nil:
		return err
	case onlyOffsets:
		writers = nil
	case onlyWriters:
		offsets = nil
	}
	r.printBoxedList(append(plainColumns("type name"), column{name: "tracking_value", field: "value"}),
		append(writers, offsets...))
	return nil
}

func resetOffset(r *run) error {
	stream, reference, err := r.streamAndReference()
	if err != nil {
		return err
	}
	r.banner("Resetting stored offset ...")
	_, err = r.call(http.MethodPost, "leveret/"+api.Path("queues", r.vhost, stream, "reset-offset"),
		Table{{"reference", reference}})
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitUnavailable, "The stream does not exist")
	}
	if err == nil {
		r.printDone("Done")
	}
	return err
}

// printDone prints the result of a command that has no value, unless --silent is set.
func (r *run) printDone(text string) {
	if !r.silent {
		r.printResult(text)
	}
}
