package ctl

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

var listArchivesCommand = command{
	use:   "list_archives STORE",
	short: "List the stream archives in an object store, including those of other clusters",
	long: "STORE is the NAME of archive.NAME.* in the configuration. An archive without a manifest has no names, and " +
		"shows a sample of its first message instead. used_by names the streams of this cluster only. " +
		"--formatter json shows all fields.",
	example: "list_archives cold",
	do:      listArchives,
}

func listArchives(r *run) error {
	r.banner("Listing the archives in store %s ...", r.args[0])
	rows, err := r.list("leveret/" + api.Path("archive", r.args[0], "streams"))
	if err != nil {
		return err
	}
	columns := "id vhost stream objects bytes first_offset end_offset first_time last_time used_by"
	if r.formatter == "json" {
		fmt.Fprintf(r.out, "%s\n", appendJSON(nil, list(rows))) // columns would turn each null into ""
		return nil
	}
	for _, row := range rows {
		for i, p := range row {
			row[i].Value = archiveCell(row, p.Name)
		}
	}
	for _, name := range []string{"attached", "sample", "error"} {
		if slices.ContainsFunc(rows, func(row Table) bool { return row.text(name) != "" }) {
			columns += " " + name
		}
	}
	r.printBoxedList(plainColumns(columns), rows)
	return nil
}

// archiveCell formats a field of an archive for people.
func archiveCell(row Table, name string) any {
	v := row.get(name)
	var parts []string
	switch sample, _ := v.(Table); {
	case v == nil && name == "used_by":
		return "unknown"
	case v == nil:
	case strings.HasSuffix(name, "_time"):
		return time.UnixMilli(row.integer(name)).UTC().Format(time.RFC3339)
	case name == "sample":
		return fmt.Sprintf("exchange %q, routing key %q: %q", sample.text("exchange"), sample.text("routing_key"),
			sample.text("body"))
	case name == "used_by":
		for _, user := range tables(v) {
			parts = append(parts, user.text("stream")+" in "+user.text("vhost"))
		}
	case name == "attached":
		for _, source := range tables(v) {
			parts = append(parts, offsetsOf(source)+" of "+source.text("id"))
		}
	default:
		return v
	}
	return strings.Join(parts, ", ")
}

func offsetsOf(t Table) string {
	return fmt.Sprintf("offsets %v to %d", t.get("first_offset"), t.integer("end_offset")-1)
}

var attachArchiveCommand = command{
	use:   "attach_archive STORE ID STREAM",
	short: "Make the messages of an archive readable in a new stream, at their original offsets",
	long: "ID comes from list_archives. The command declares STREAM if it is missing; an existing stream must never " +
		"have had a message. It verifies every object, and changes none. If you interrupt it, the job continues, and " +
		"the same command waits for it or resumes it. --timeout limits each request and the wait for a leader.",
	example: "attach_archive cold 5f0c1e6a9b2d4c7e8a3f1b6d0e9c2a47 events",
	flags:   attachArchive,
}

const attachCaveats = "Note: messages that were never uploaded, consumer offsets and producer sequences are not " +
	"recovered, and new messages reuse the lost offsets. Deleted records in a surviving object return. The objects are " +
	"not copied: if the original stream still exists, its retention removes them, as does its deletion in another " +
	"cluster."

func attachArchive(f *pflag.FlagSet) action {
	f.Uint64("from-offset", 0, "the first offset to attach (default: the oldest)")
	f.Uint64("to-offset", 0, "the last offset to attach, with the rest of its batch (default: the newest)")
	f.Uint64("until-epoch", 0, "ignore the objects of later epochs, if two copies of the stream have written")
	dryRun := f.Bool("dry-run", false, "verify the archive, but declare and attach nothing")
	return func(r *run) error {
		body := Table{{"store", r.args[0]}, {"id", r.args[1]}, {"dry_run", *dryRun}}
		for _, name := range []string{"from-offset", "to-offset", "until-epoch"} {
			if given := f.Lookup(name); given.Changed {
				body = append(body, Pair{strings.ReplaceAll(name, "-", "_"), given.Value.String()})
			}
		}
		r.banner("Verifying archive %s for stream %s ...", r.args[1], r.args[2])
		job, err := awaitAttach(r, body)
		switch e, _ := err.(*api.StatusError); {
		case api.HasStatus(err, http.StatusNotFound) && (e.Reason == "Not Found" || e.Reason == ""): // it names no cause
			return failed(exitUnavailable, "the stream or its virtual host does not exist")
		case err != nil:
			return err
		case job.text("state") == "cancelled":
			return failed(exitUnavailable, "the job was cancelled; repeat the command to resume it")
		case job.text("state") != "done":
			return failed(exitData, "nothing was attached: "+job.text("error"))
		case *dryRun:
			r.printValue(job, "Dry run: "+offsetsOf(job)+" can be attached; nothing was changed")
		default:
			r.printValue(job, fmt.Sprintf("Attached %s to stream %q", offsetsOf(job), r.args[2]))
		}
		fmt.Fprintln(r.errOut, attachCaveats)
		return nil
	}
}

// awaitAttach starts the job and prints its progress until it has ended. It starts the job again after a failover.
func awaitAttach(r *run, body Table) (job Table, err error) {
	where := "leveret/" + api.Path("queues", r.vhost, r.args[2], "attach")
	for printedAt, started := time.Now(), false; ; time.Sleep(movePollInterval) {
		if timeout := r.await(func() bool {
			if started {
				job, err = r.object(http.MethodGet, where, nil)
			} else {
				job, err = r.object(http.MethodPost, where, body)
			}
			e, ok := err.(*api.StatusError)
			return !ok || e.Reason != "no_leader" && e.Code != "node_unreachable"
		}); timeout != nil {
			return nil, timeout
		}
		state := job.text("state")
		started = state != "none" && job.get("id") == body.get("id") && job.get("dry_run") == body.get("dry_run")
		if err != nil || started && state != "running" {
			return job, err
		}
		if started && time.Since(printedAt) >= moveProgressInterval {
			printedAt = time.Now()
			r.banner("Verified %v of %v objects (%d MB)", job.get("objects_verified"), job.get("objects"),
				job.integer("bytes_verified")/1e6)
		}
	}
}
