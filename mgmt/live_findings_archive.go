package mgmt

import (
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/archive"
)

// archiveProblems gives the code of the finding and the next step for each cause of a failure. In the
// fix, %[1]s stands for the prefix of the store's configuration keys.
var archiveProblems = map[archive.Cause]struct{ code, fix string }{
	archive.Denied: {"archive_access_denied",
		"correct the credentials in %[1]s.*, or allow them to list the bucket and to get, put and delete its objects"},
	archive.NoBucket: {"archive_bucket_not_found",
		"create the bucket, or correct %[1]s.bucket and %[1]s.region and restart the node"},
	archive.Throttled: {"archive_throttled",
		"the node retries with a backoff; if this lasts, raise the request limit of the store at %[1]s.endpoint"},
	archive.Unreachable: {"archive_unreachable",
		"check the store, the network and %[1]s.endpoint; the node retries by itself"},
	archive.Corrupt: {"archive_object_corrupt",
		"restore the object from a backup or an earlier version in %[1]s.bucket; readers wait at its messages until then"},
	archive.NotFound: {"archive_object_not_found",
		"check %[1]s.bucket and %[1]s.prefix, or restore the object; readers wait at its messages until then. " +
			"If it is permanently lost, start them at a later offset, or lower the stream's retention"},
	archive.ColdStorage: {"archive_object_in_cold_storage",
		"restore the object to a readable storage class, and remove the lifecycle rule of %[1]s.bucket that moves it"},
	archive.NotConfigured: {"archive_not_configured",
		"add %[1]s.* to the node's configuration and restart the node, or correct the name in the policy"},
	archive.Other: {"archive_failed", "check the node's log and the log of the store at %[1]s.endpoint"},
}

// archiveFindings returns the problems of this node's archive. They name streams of all virtual hosts,
// so only users with the tag monitoring see them.
func archiveFindings(node string, stats archive.Stats, streams []archive.StreamStatus) (all []finding) {
	all = append(archiveFailureFindings(node, stats, streams), archiveRetentionFindings(node, stats, streams)...)
	if f, found := archiveBacklogFinding(node, streams); found {
		all = append(all, f)
	}
	if stats.ReadOnly && (len(stats.Stores) > 0 || len(streams) > 0) {
		f := nodeFinding("archive_read_only", "node "+node+": the archive is read-only, so no messages are "+
			"archived or exported, and the local disk keeps them. The data was restored, was recovered with force_boot, "+
			"or is older than the archive",
			"make sure that no other copy of this node or cluster ever runs again, then run "+
				"`leveret ctl resume_archive`", object{})
		f.severity = severityWarn
		all = append(all, f)
	}
	for i := range all {
		all[i].access = accessMonitor
	}
	return all
}

// archiveFailureFindings returns one finding for each store and cause, because a failing store affects
// all its streams.
func archiveFailureFindings(node string, stats archive.Stats, streams []archive.StreamStatus) (all []finding) {
	add := func(failure *archive.Failure, subject string) {
		problem, known := archiveProblems[failure.Cause]
		if !known { // the store of a program that embeds the node can return any cause
			problem = archiveProblems[archive.Other]
		}
		key := findingKey{code: problem.code, key: failure.Store}
		i := slices.IndexFunc(all, func(f finding) bool { return f.findingKey == key })
		if i < 0 {
			f := nodeFinding(problem.code, fmt.Sprintf("node %s: the %s%s failed in the object store %q: %s", node,
				failure.Operation, subject, failure.Store, failure.Error), fmt.Sprintf(problem.fix, "archive."+failure.Store),
				object{{"store", failure.Store}, {"cause", string(failure.Cause)}})
			f.findingKey, f.since, f.severity = key, failure.Since, severityWarn
			i, all = len(all), append(all, f)
		}
		if all[i].since = earlier(all[i].since, failure.Since); failure.Operation == archive.OpRead {
			all[i].severity = severityBad // a consumer is waiting
		}
	}
	for _, s := range streams {
		for i := range s.Failures {
			add(&s.Failures[i], fmt.Sprintf(" of stream %q in virtual host %q", s.Name, s.VHost))
		}
	}
	for _, s := range stats.Stores {
		if s.Failure != nil { // also the requests for deleted streams, and the reads of followers
			add(s.Failure, "")
		}
	}
	return all
}

// archiveRetentionFindings reports what retention has done or will do against an operator's likely intent. Each
// finding describes its first stream, because one policy often affects many.
func archiveRetentionFindings(node string, stats archive.Stats, streams []archive.StreamStatus) (all []finding) {
	counts := map[findingKey]int{}
	add := func(code, severity, vhost, name, problem, fix string) {
		key := findingKey{code: code, key: severity}
		if counts[key]++; counts[key] == 1 {
			f := nodeFinding(code, fmt.Sprintf("node %s: stream %q in virtual host %q %s", node, name, vhost, problem),
				fix, nil)
			f.findingKey, f.severity = key, severity
			all = append(all, f)
		}
	}
	addGap := func(g *archive.ExportGap, fix string) {
		if g != nil {
			add("archive_export_gap", severityWarn, g.VHost, g.Stream, fmt.Sprintf(
				"has lost %d messages before their export, most recently at %s", g.Messages,
				g.Time.UTC().Format(time.RFC3339)), fix+". The log has the offsets, and this finding ends after a day")
		}
	}
	for _, s := range streams {
		addGap(s.ExportGap, "raise the stream's retention, or remove archive-overflow: drop-head from its policy")
		if s.Full {
			add("archive_stream_full", severityBad, s.VHost, s.Name,
				"refuses publishes, because it has reached its size limit and a store lacks its oldest messages",
				"fix the other findings about the archive, give the store more bandwidth, or raise max-length-bytes")
		}
		if at := s.RetentionResumes; !at.IsZero() {
			add("archive_policy_removed", severityWarn, s.VHost, s.Name,
				"has lost the policy key archive or export. Its retention is paused, and will delete archived or "+
					"unexported messages at "+at.UTC().Format(time.RFC3339),
				"restore the policy to keep the messages; to delete them now, set max-length-bytes in an operator policy")
		}
		if key, severity := s.Argument.Key, severityNote; key != "" {
			if s.Argument.Conflicts {
				severity = severityWarn
			}
			add("archive_limited_by_argument", severity, s.VHost, s.Name,
				"has the argument x-"+key+", which also deletes its archived messages",
				"set "+key+" in the policy that sets archive; a lower argument then limits only the local disk")
		}
	}
	addGap(stats.DeletedGap, "before you delete a stream, run `leveret streams flush_export`")
	for i := range all {
		n := counts[all[i].findingKey]
		if all[i].evidence = (object{{"streams", n}}); n > 1 {
			all[i].text += fmt.Sprintf(" (%d streams in all)", n)
		}
	}
	return all
}

// archiveBacklogFinding reports the messages that local retention cannot delete.
func archiveBacklogFinding(node string, streams []archive.StreamStatus) (f finding, found bool) {
	var count, total, most uint64
	var largest *archive.StreamStatus
	for i := range streams {
		if n := overdueMessages(&streams[i]); n > 0 {
			if count, total = count+1, total+n; n > most {
				largest, most = &streams[i], n
			}
		}
	}
	if largest == nil {
		return f, false
	}
	text := fmt.Sprintf("node %s: %d messages of stream %q in virtual host %q", node, most, largest.Name, largest.VHost)
	if count > 1 {
		text += fmt.Sprintf(", and %d of other streams,", total-most)
	}
	f = nodeFinding("archive_backlog", text+" are waiting for the archive or the export, so local retention cannot delete them",
		"fix the other findings about the archive, or give the store more bandwidth; watch the free disk space",
		object{{"streams", count}, {"count", total}})
	f.severity = severityWarn
	return f, true
}

// overdueMessages returns the backlog of a stream, unless it is only waiting for its next upload.
func overdueMessages(s *archive.StreamStatus) uint64 {
	isBlocked := s.ReadOnly || slices.ContainsFunc(s.Failures, func(f archive.Failure) bool {
		return f.Operation != archive.OpRead && f.Operation != archive.OpSweep && f.Operation != archive.OpManifest
	})
	if !isBlocked {
		return 0
	}
	return max(s.ArchiveBacklog, s.ExportBacklog)
}
