package mgmt

import (
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/mgmt/api"
)

// archiveStatus returns the field "archive" of a stream. It is absent unless the stream has a policy
// for the archive or the export, or has objects.
func (q *queueRow) archiveStatus() any {
	if !q.is(stream) {
		return absent{}
	}
	s, ok := q.cache.c.broker().Archives.Node().Stream(q.ID)
	if !ok {
		return absent{}
	}
	var attached any
	if s.AttachedObjects > 0 {
		attached = append(tree(attachedRangeOf(&s.Attached)).(object),
			field{"objects", s.AttachedObjects}, field{"bytes", s.AttachedBytes})
	}
	return object{{"archive_store", orNull(s.Archive)}, {"export_store", orNull(s.Export)},
		{"first_offset", s.Start}, {"local_first_offset", s.LocalStart},
		{"archived_end_offset", s.ArchivedEnd}, {"exported_end_offset", s.ExportedEnd},
		{"objects", s.Objects}, {"bytes", s.Bytes}, {"attached", attached},
		{"archive_backlog", s.ArchiveBacklog}, {"export_backlog", s.ExportBacklog},
		{"export_missed", s.ExportMissed}, {"full", s.Full}, {"read_only", s.ReadOnly},
		{"failures", tree(mapped(s.Failures, failureOf))}}
}

func failureOf(f *archive.Failure) *api.StoreFailure {
	if f == nil {
		return nil
	}
	return &api.StoreFailure{Operation: string(f.Operation), Store: f.Store, Cause: string(f.Cause), Error: f.Error,
		Since: f.Since.UnixMilli()}
}

// archiveNodes lists the object stores and the archive's statistics of each reachable node.
func (c *request) archiveNodes() ([]api.ArchiveNode, error) {
	stats := c.broker().Archives.Node().Stats()
	nodes := []api.ArchiveNode{{Node: c.srv.nodeName(), ReadOnly: stats.ReadOnly, DeletedStreams: stats.DeletedStreams,
		CacheBytes: stats.CacheBytes, ExportMissed: stats.ExportMissed}}
	for _, s := range stats.Stores {
		nodes[0].Stores = append(nodes[0].Stores, api.ObjectStore{Name: s.Name, UploadedObjects: s.UploadedObjects,
			UploadedBytes: s.UploadedBytes, ExportedFiles: s.ExportedFiles, ExportedBytes: s.ExportedBytes,
			DownloadedBytes: s.DownloadedBytes, DeletedObjects: s.DeletedObjects, Errors: s.Errors,
			Failure: failureOf(s.Failure)})
	}
	for _, remote := range peerResults[[]api.ArchiveNode](c) {
		nodes = append(nodes, remote...)
	}
	slices.SortFunc(nodes, func(x, y api.ArchiveNode) int { return cmp.Compare(x.Node, y.Node) })
	return nodes, nil
}

// resumeArchive ends the read-only mode of the archive.
func (c *request) resumeArchive(in *api.ResumeArchiveQuery) (api.Resumed, error) {
	resumed, err := c.broker().Archives.Resume(c.r.Context(), in.DeleteUnknown)
	return api.Resumed{Resumed: resumed}, fromAMQPError(err)
}

// flushExport starts the export of a stream's newest messages, and responds with its progress.
func (c *request) flushExport(in *api.FlushQuery) (*api.Flush, error) {
	q, err := c.findStreamQueue()
	if err != nil {
		return nil, err
	}
	end, waiting, err := c.broker().Archives.Node().FlushExport(q.ID, valueOr(in.EndOffset, math.MaxUint64))
	if errors.Is(err, archive.ErrNoExport) {
		return nil, badRequest(err.Error())
	} else if err != nil {
		return nil, unavailable(err.Error())
	}
	return &api.Flush{EndOffset: end, Remaining: waiting}, nil
}
