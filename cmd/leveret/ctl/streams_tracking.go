package ctl

import (
	"encoding/json"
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
			flags:   listTracking,
		},
		{
			use:   "reset_offset --stream STREAM --reference NAME",
			short: "Delete the progress of a stream protocol consumer, by setting its stored offset to 0",
			long: "Stop the consumer first, or it stores its offset again. When it restarts, it reads the retained " +
				"messages a second time.",
			example: "reset_offset --stream events --reference billing",
			flags:   resetOffset,
		},
	}
}

func referenceFlags(f *pflag.FlagSet) *groupKey {
	k := &groupKey{}
	f.StringVar(&k.stream, "stream", "", "name of the `STREAM`; required")
	f.StringVar(&k.reference, "reference", "", "`NAME` of the consumer or consumer group; required")
	return k
}

// require returns an error unless both referenceFlags are given.
func (k *groupKey) require(r *run) error {
	if k.stream == "" || k.reference == "" {
		return r.command.argumentError(r.tool, r.args, "not enough arguments.")
	}
	return nil
}

// tracking returns a stream's stored offsets and publisher sequences, with the fields type, name and
// value. writerType is the type of the sequences, which RabbitMQ's commands name differently.
func (r *run) tracking(stream, writerType string) (offsets, writers []Table, err error) {
	var all struct{ Offsets, Writers json.RawMessage }
	err = r.get(api.Path("stream", r.vhost, stream, "tracking"), &all)
	rows := func(values json.RawMessage, kind string) (rows []Table) {
		for _, p := range tableOf(values) {
			rows = append(rows, Table{{"type", kind}, {"name", p.Name}, {"value", p.Value}})
		}
		return rows
	}
	return rows(all.Offsets, "offset"), rows(all.Writers, writerType), err
}

func listTracking(f *pflag.FlagSet) action {
	all := f.Bool("all", false, "list offsets and sequences (the default)")
	onlyOffsets := f.Bool("offset", false, "list only consumer offsets")
	onlyWriters := f.Bool("writer", false, "list only the last publishing IDs of named publishers")
	return func(r *run) error {
		if *all && *onlyOffsets || *all && *onlyWriters || *onlyOffsets && *onlyWriters {
			return r.command.argumentError(r.tool, r.args, "Specify only one of --all, --offset, --writer.")
		}
		r.banner("Listing tracking information for stream %s ...", r.args[0])
		offsets, writers, err := r.tracking(r.args[0], "writer")
		switch {
		case api.HasStatus(err, http.StatusNotFound):
			return failed(exitUnavailable, "The stream does not exist.")
		case err != nil:
			return err
		case *onlyOffsets:
			writers = nil
		case *onlyWriters:
			offsets = nil
		}
		r.printBoxedList(append(plainColumns("type name"), column{name: "tracking_value", field: "value"}),
			append(writers, offsets...))
		return nil
	}
}

func resetOffset(f *pflag.FlagSet) action {
	k := referenceFlags(f)
	return func(r *run) error {
		if err := k.require(r); err != nil {
			return err
		}
		r.banner("Resetting stored offset ...")
		_, err := r.call(http.MethodPost, "leveret/"+api.Path("queues", r.vhost, k.stream, "reset-offset"),
			api.OffsetReset{Reference: k.reference})
		if api.HasStatus(err, http.StatusNotFound) {
			return failed(exitUnavailable, "The stream does not exist")
		}
		if err == nil {
			r.printDone("Done")
		}
		return err
	}
}

// printDone prints the result of a command that has no value, unless --silent is set.
func (r *run) printDone(text string) {
	if !r.silent {
		r.printResult(text)
	}
}
