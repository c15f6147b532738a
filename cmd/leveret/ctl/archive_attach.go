package ctl

import (
	"encoding/json"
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
	var all []api.Archive
	raw, err := r.fetch(http.MethodGet, "leveret/"+api.Path("archive", r.args[0], "streams"), nil, &all)
	if err != nil {
		return err
	}
	columns := "id vhost stream objects bytes first_offset end_offset first_time last_time used_by"
	if r.formatter == "json" {
		v, _ := Parse(raw)                             // fetch has checked it
		fmt.Fprintf(r.out, "%s\n", appendJSON(nil, v)) // columns would turn each null into ""
		return nil
	}
	var rows []Table
	for _, a := range all {
		rows = append(rows, append(archiveCells(&a), tableOf(a)...))
	}
	for _, name := range []string{"attached", "sample", "error"} {
		if slices.ContainsFunc(rows, func(row Table) bool { return row.text(name) != "" }) {
			columns += " " + name
		}
	}
	r.printBoxedList(plainColumns(columns), rows)
	return nil
}

// archiveCells formats some fields of an archive for people. They hide the later members of the same names.
func archiveCells(a *api.Archive) Table {
	var users, attached []string
	if a.UsedBy == nil {
		users = []string{"unknown"}
	}
	for _, user := range orZero(a.UsedBy) {
		users = append(users, user.Stream+" in "+user.VHost)
	}
	for _, source := range a.Attached {
		attached = append(attached, offsets(source.FirstOffset, source.EndOffset)+" of "+source.ID)
	}
	sample := ""
	if s := a.Sample; s != nil {
		sample = fmt.Sprintf("exchange %q, routing key %q: %q", s.Exchange, s.RoutingKey, s.Body)
	}
	return Table{{"first_time", formatMillis(a.FirstTime)}, {"last_time", formatMillis(a.LastTime)},
		{"used_by", strings.Join(users, ", ")}, {"attached", strings.Join(attached, ", ")}, {"sample", sample}}
}

func offsets(first, end uint64) string { return fmt.Sprintf("offsets %d to %d", first, int64(end)-1) }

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
	var request api.AttachRequest
	f.Uint64Var(&request.FromOffset, "from-offset", 0, "the first offset to attach (default: the oldest)")
	last := f.Uint64("to-offset", 0, "the last offset to attach, with the rest of its batch (default: the newest)")
	epoch := f.Uint64("until-epoch", 0, "ignore the objects of later epochs, if two copies of the stream have written")
	f.BoolVar(&request.DryRun, "dry-run", false, "verify the archive, but declare and attach nothing")
	return func(r *run) error {
		request.Store, request.ID = r.args[0], r.args[1]
		if f.Changed("to-offset") {
			request.ToOffset = last
		}
		if f.Changed("until-epoch") {
			request.UntilEpoch = epoch
		}
		r.banner("Verifying archive %s for stream %s ...", r.args[1], r.args[2])
		var job api.AttachJob
		raw, err := awaitAttach(r, &request, &job)
		attached := offsets(orZero(job.FirstOffset), orZero(job.EndOffset))
		switch e, _ := err.(*api.StatusError); {
		case api.HasStatus(err, http.StatusNotFound) && (e.Reason == "Not Found" || e.Reason == ""): // it names no cause
			return failed(exitUnavailable, "the stream or its virtual host does not exist")
		case err != nil:
			return err
		case job.State == "cancelled":
			return failed(exitUnavailable, "the job was cancelled; repeat the command to resume it")
		case job.State != "done":
			return failed(exitData, "nothing was attached: "+orZero(job.Error))
		case request.DryRun:
			r.printValue(tableOf(raw), "Dry run: "+attached+" can be attached; nothing was changed")
		default:
			r.printValue(tableOf(raw), fmt.Sprintf("Attached %s to stream %q", attached, r.args[2]))
		}
		fmt.Fprintln(r.errOut, attachCaveats)
		return nil
	}
}

// awaitAttach starts the job and prints its progress until it has ended. It starts the job again after a failover.
func awaitAttach(r *run, request *api.AttachRequest, job *api.AttachJob) (raw json.RawMessage, err error) {
	where := "leveret/" + api.Path("queues", r.vhost, r.args[2], "attach")
	for printedAt, started := time.Now(), false; ; time.Sleep(movePollInterval) {
		if timeout := r.await(func() bool {
			if started {
				raw, err = r.fetch(http.MethodGet, where, nil, job)
			} else {
				raw, err = r.fetch(http.MethodPost, where, request, job)
			}
			e, ok := err.(*api.StatusError)
			return !ok || e.Reason != "no_leader" && e.Code != "node_unreachable"
		}); timeout != nil {
			return nil, timeout
		}
		started = job.State != "none" && orZero(job.ID) == request.ID && job.DryRun == request.DryRun
		if err != nil || started && job.State != "running" {
			return raw, err
		}
		if started && time.Since(printedAt) >= moveProgressInterval {
			printedAt = time.Now()
			r.banner("Verified %v of %v objects (%d MB)", job.ObjectsVerified, job.Objects, job.BytesVerified/1e6)
		}
	}
}
