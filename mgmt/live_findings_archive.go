package mgmt

import (
	"cmp"
	"slices"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// archiveCodes gives the code of the finding for each cause of a failure. The store of a program that embeds the node
// can return any other cause.
var archiveCodes = map[archive.Cause]string{
	archive.Denied:        "archive_access_denied",
	archive.NoBucket:      "archive_bucket_not_found",
	archive.Throttled:     "archive_throttled",
	archive.Unreachable:   "archive_unreachable",
	archive.Corrupt:       "archive_object_corrupt",
	archive.NotFound:      "archive_object_not_found",
	archive.ColdStorage:   "archive_object_in_cold_storage",
	archive.NotConfigured: "archive_not_configured",
}

// archiveFindings returns the problems of this node's archive.
func archiveFindings(stats archive.Stats, streams []archive.StreamStatus) []diagnose.Finding {
	all := slices.Concat(archiveFailureFindings(stats, streams), archiveRetentionFindings(stats, streams),
		archiveBacklogFindings(streams))
	if stats.ReadOnly && (len(stats.Stores) > 0 || len(streams) > 0) {
		all = append(all, diagnose.New("archive_read_only"))
	}
	return all
}

// archiveFailureFindings returns one finding for each store and cause, because a failing store affects
// all its streams.
func archiveFailureFindings(stats archive.Stats, streams []archive.StreamStatus) (all []diagnose.Finding) {
	add := func(failure *archive.Failure, stream ...any) {
		f := diagnose.New(cmp.Or(archiveCodes[failure.Cause], "archive_failed"), append(stream, "store", failure.Store,
			"cause", failure.Cause, "operation", failure.Operation, "error", failure.Error)...)
		i := indexOfFinding(all, &f)
		if i < 0 {
			i, all = len(all), append(all, f)
		}
		if all[i] = all[i].StartedAt(failure.Since); failure.Operation == archive.OpRead {
			all[i] = all[i].As("read")
		}
	}
	for _, s := range streams {
		for i := range s.Failures {
			add(&s.Failures[i], "vhost", s.VHost, "stream", s.Name)
		}
	}
	for _, s := range stats.Stores {
		if s.Failure != nil { // also the requests for deleted streams, and the reads of followers
			add(s.Failure)
		}
	}
	return all
}

// archiveRetentionFindings reports what retention has done or will do against an operator's likely intent. Each
// finding describes its first stream, because one policy often affects many.
func archiveRetentionFindings(stats archive.Stats, streams []archive.StreamStatus) (all []diagnose.Finding) {
	add := func(vhost, stream string, f diagnose.Finding) {
		if i := indexOfFinding(all, &f); i >= 0 {
			all[i].Evidence["streams"] = all[i].Evidence["streams"].(int) + 1
			return
		}
		f.Evidence["vhost"], f.Evidence["stream"], f.Evidence["streams"] = vhost, stream, 1
		all = append(all, f)
	}
	gap := func(g *archive.ExportGap) diagnose.Finding {
		return diagnose.New("archive_export_gap", "lost", g.Messages, "last_at", g.Time.UnixMilli())
	}
	for _, s := range streams {
		if g := s.ExportGap; g != nil {
			add(g.VHost, g.Stream, gap(g))
		}
		if s.Full {
			add(s.VHost, s.Name, diagnose.New("archive_stream_full"))
		}
		if at := s.RetentionResumes; !at.IsZero() {
			add(s.VHost, s.Name, diagnose.New("archive_policy_removed", "resumes_at", at.UnixMilli()))
		}
		if a := s.Argument; a.Key != "" {
			f := diagnose.New("archive_limited_by_argument", "key", a.Key, "conflicts", a.Conflicts)
			if a.Conflicts {
				f = f.As("conflict")
			}
			add(s.VHost, s.Name, f)
		}
	}
	if g := stats.DeletedGap; g != nil {
		add(g.VHost, g.Stream, gap(g).As("deleted"))
	}
	return all
}

// archiveBacklogFindings reports the messages that local retention cannot delete.
func archiveBacklogFindings(streams []archive.StreamStatus) []diagnose.Finding {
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
		return nil
	}
	return []diagnose.Finding{diagnose.New("archive_backlog", "streams", count, "count", total,
		"vhost", largest.VHost, "stream", largest.Name, "messages", most, "others", total-most)}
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
