package mgmt

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

func TestArchiveFindings(t *testing.T) {
	failure := func(op archive.Operation, store string, cause archive.Cause, second int64) []archive.Failure {
		return []archive.Failure{{Operation: op, Store: store, Cause: cause, Error: "it failed", Since: time.Unix(second, 0)}}
	}
	streams := []archive.StreamStatus{
		{VHost: "/", Name: "healthy", ArchiveBacklog: 900},
		{VHost: "/", Name: "a", ArchiveBacklog: 5, Failures: failure(archive.OpUpload, "cold", archive.Throttled, 2)},
		{VHost: "/", Name: "b", ExportBacklog: 7, Failures: failure(archive.OpExport, "cold", archive.Throttled, 1)},
		{VHost: "/", Name: "c", ArchiveBacklog: 9, Failures: failure(archive.OpRead, "cold", archive.Corrupt, 3)},
		{VHost: "/", Name: "d", ArchiveBacklog: 9, Failures: failure(archive.OpManifest, "cold", archive.Throttled, 3)},
	}
	stats := archive.Stats{ReadOnly: true, Stores: []archive.StoreStats{
		{Name: "cold", Failure: &streams[1].Failures[0]}, {Name: "own", Failure: &failure(archive.OpSweep, "own", "new", 4)[0]}}}
	var got []string
	all := described(t, archiveFindings(stats, streams))
	for _, f := range all {
		text, _, _ := strings.Cut(f.Text, ", so ")
		if got = append(got, string(f.Severity)+" "+f.Code+" "+text); f.Audience != diagnose.Monitoring {
			t.Errorf("%s has the audience %v", f.Code, f.Audience)
		}
	}
	want := []string{
		`warn archive_throttled node n: the upload of stream "a" in virtual host "/" failed in the object store "cold": it failed`,
		`bad archive_object_corrupt node n: the read of stream "c" in virtual host "/" failed in the object store "cold": it failed`,
		`warn archive_failed node n: the sweep failed in the object store "own": it failed`,
		`warn archive_backlog node n: 7 messages of stream "b" in virtual host "/", and 5 of other streams, are waiting for the archive or the export`,
		`warn archive_read_only node n: the archive is read-only`,
	}
	if !slices.Equal(got, want) || *all[0].Since != 1000 {
		t.Errorf("got\n%s\nsince %v", strings.Join(got, "\n"), *all[0].Since)
	}
	if all := archiveFindings(archive.Stats{ReadOnly: true}, nil); all != nil {
		t.Errorf("a restored node without an archive has the findings %v", all)
	}
}

func TestArchiveRetentionFindings(t *testing.T) {
	streams := []archive.StreamStatus{{Full: true, ExportGap: &archive.ExportGap{}},
		{RetentionResumes: time.Unix(1, 0)}}
	streams[0].Argument.Key = "max-age"
	streams[1].Argument.Key, streams[1].Argument.Conflicts = "max-age", true
	var got []string
	for _, f := range described(t, archiveFindings(archive.Stats{DeletedGap: &archive.ExportGap{}}, streams)) {
		_, more, _ := strings.Cut(f.Text, " (2")
		got = append(got, string(f.Severity)+" "+f.Code+more)
	}
	if !slices.Equal(got, []string{"warn archive_export_gap streams in all)", "bad archive_stream_full",
		"note archive_limited_by_argument", "warn archive_policy_removed", "warn archive_limited_by_argument"}) {
		t.Errorf("got %q", got)
	}
}
