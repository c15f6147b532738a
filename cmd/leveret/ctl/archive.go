package ctl

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

var resumeArchiveCommand = command{
	use:   "resume_archive",
	short: "Let a read-only archive upload, export and delete again",
	long: "The archive becomes read-only after a restore, after force_boot, and when it finds objects that a copy of " +
		"the node or cluster has uploaded, such as a cloned VM. Run this command only if no other copy ever runs " +
		"again. The objects that only the other copies know stay in the bucket, and the log has the attach_archive " +
		"command that reads them. On a terminal the command asks for confirmation, unless you pass --yes.",
	example: "resume_archive --yes",
	flags:   resumeArchive,
	yes:     promptHelp,
}

func resumeArchive(f *pflag.FlagSet) action {
	deleteUnknown := f.Bool("delete-unknown", false, "delete the objects that only other copies know, with their messages")
	return func(r *run) error {
		r.banner("Resuming the archive on node %s ...", r.nodeName())
		var nodes []api.ArchiveNode
		if err := r.get("leveret/archive", &nodes); err != nil {
			return err
		}
		if !slices.ContainsFunc(nodes, func(n api.ArchiveNode) bool { return n.ReadOnly }) {
			r.printResult("The archive is not read-only; nothing was changed")
			return nil
		}
		if *deleteUnknown {
			fmt.Fprintln(r.errOut, "Warning: resume_archive deletes the archived messages that other copies of this node "+
				"or cluster have uploaded, such as the original since its backup. No other copy may ever run again.")
		} else {
			fmt.Fprintln(r.errOut, "Warning: after resume_archive, retention deletes objects that other copies of this "+
				"node or cluster also use. No other copy may ever run again.")
		}
		if err := r.askToContinue(); err != nil {
			return err
		}
		where := fmt.Sprintf("leveret/archive/resume?delete_unknown=%t", *deleteUnknown)
		if _, err := r.call(http.MethodPost, where, nil); err != nil {
			return err
		}
		r.printResult("The archive has resumed")
		return nil
	}
}

var flushExportCommand = command{
	use:   "flush_export STREAM",
	short: "Export all current messages of a stream now, and wait until the object store has them",
	long: "Run this command before you delete an exported stream. It fails if the object store does, and you can " +
		"repeat it.",
	example: "flush_export events",
	do:      flushExport,
}

func flushExport(r *run) error {
	r.banner("Flushing the export of stream %s ...", r.args[0])
	err := r.checkStream("Cannot export a %s queue")
	if err != nil {
		return err
	}
	where, query := "leveret/"+api.Path("queues", r.vhost, r.args[0], "flush-export"), ""
	var progress api.Flush
	timeout := r.await(func() bool {
		if _, err = r.fetch(http.MethodPost, where+query, nil, &progress); err != nil {
			return err.Error() != "no_leader" // wait for the election
		}
		query = fmt.Sprint("?end_offset=", progress.EndOffset) // so publishers do not extend the wait
		return progress.Remaining == 0
	})
	if api.HasStatus(err, http.StatusNotFound) {
		return failed(exitUnavailable, "the stream was deleted")
	}
	if err = cmp.Or(err, timeout); err == nil {
		r.printResult(fmt.Sprint("The export has reached offset ", progress.EndOffset))
	}
	return err
}

// warnIfArchived says that deleting a queue also deletes its objects and ends its export.
func (r *run) warnIfArchived(name string, q api.QueueStatus) {
	a := &q.Archive
	if a.Objects > a.Attached.Objects { // attached objects stay
		fmt.Fprintf(r.errOut, "Warning: deleting stream %q also deletes its archived messages from the object store "+
			"(objects: %v, bytes: %v). Exported files stay. So do objects that this cluster has attached.\n",
			name, a.Objects-a.Attached.Objects, a.Bytes-a.Attached.Bytes)
	}
	if a.ExportBacklog != 0 {
		fmt.Fprintf(r.errOut, "Warning: deleting stream %q also deletes %v messages that are not exported yet.\n",
			name, a.ExportBacklog)
	}
}

// warnAboutHiddenMessages calls warnIfArchived and warnIfWaiting for all queues of a virtual host.
// It ignores errors, which the deletion reports.
func (r *run) warnAboutHiddenMessages(vhost string) {
	var queues []api.QueueStatus
	_ = r.get(api.Path("queues", vhost)+"?columns="+countColumns+",archive", &queues)
	for _, q := range queues {
		r.warnIfArchived(q.Name, q)
		r.warnIfWaiting(q.Name, q)
	}
}
