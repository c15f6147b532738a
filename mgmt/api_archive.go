package mgmt

import (
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/leveretmq/leveret/archive"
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
	failures := list{}
	for i := range s.Failures {
		failures = append(failures, failureObject(&s.Failures[i]))
	}
	var attached any
	if s.AttachedObjects > 0 {
		attached = append(rangeObject(s.Attached), field{"objects", s.AttachedObjects}, field{"bytes", s.AttachedBytes})
	}
	return object{{"archive_store", orNull(s.Archive)}, {"export_store", orNull(s.Export)},
		{"first_offset", s.Start}, {"local_first_offset", s.LocalStart},
		{"archived_end_offset", s.ArchivedEnd}, {"exported_end_offset", s.ExportedEnd},
		{"objects", s.Objects}, {"bytes", s.Bytes}, {"attached", attached},
		{"archive_backlog", s.ArchiveBacklog}, {"export_backlog", s.ExportBacklog},
		{"export_missed", s.ExportMissed}, {"full", s.Full}, {"read_only", s.ReadOnly}, {"failures", failures}}
}

func failureObject(f *archive.Failure) any {
	if f == nil {
		return nil
	}
	return object{{"operation", string(f.Operation)}, {"store", f.Store}, {"cause", string(f.Cause)},
		{"error", f.Error}, {"since", f.Since.UnixMilli()}}
}

// archiveNodes lists the object stores and the archive's statistics of each reachable node.
func (c *request) archiveNodes() error {
	stats, stores := c.broker().Archives.Node().Stats(), list{}
	for _, s := range stats.Stores {
		stores = append(stores, object{{"name", s.Name},
			{"uploaded_objects", s.UploadedObjects}, {"uploaded_bytes", s.UploadedBytes},
			{"exported_files", s.ExportedFiles}, {"exported_bytes", s.ExportedBytes},
			{"downloaded_bytes", s.DownloadedBytes}, {"deleted_objects", s.DeletedObjects},
			{"errors", s.Errors}, {"failure", failureObject(s.Failure)}})
	}
	nodes := list{materialize(object{{"node", c.srv.nodeName()}, {"read_only", stats.ReadOnly},
		{"deleted_streams", stats.DeletedStreams}, {"cache_bytes", stats.CacheBytes},
		{"export_missed", stats.ExportMissed}, {"stores", stores}})}
	for _, peer := range c.peerResponses {
		remote, _ := peer.body.(list)
		nodes = append(nodes, remote...)
	}
	slices.SortFunc(nodes, func(x, y any) int { return cmp.Compare(stringMember(x, "node"), stringMember(y, "node")) })
	return c.respond(nodes)
}

// resumeArchive ends the read-only mode of the archive.
func (c *request) resumeArchive() error {
	deleteUnknown := cmp.Or(c.query.Get("delete_unknown"), "false")
	if deleteUnknown != "true" && deleteUnknown != "false" {
		return badField("delete_unknown", "must be true or false")
	}
	resumed, err := c.broker().Archives.Resume(c.r.Context(), deleteUnknown == "true")
	if err != nil {
		return fromAMQPError(err)
	}
	return c.respond(object{{"resumed", resumed}})
}

func resumeArchiveSpec() operationSpec {
	return operationSpec{query: "delete_unknown:boolean", status: "200", response: objectSchema("resumed:boolean")}
}

// flushExport starts the export of a stream's newest messages, and responds with its progress.
func (c *request) flushExport() error {
	limit, err := queryNumber(c.query, "end_offset", math.MaxUint64, math.MaxUint64)
	if err != nil {
		return err
	}
	q, err := c.findStreamQueue()
	if err != nil {
		return err
	}
	end, waiting, err := c.broker().Archives.Node().FlushExport(q.ID, limit)
	if errors.Is(err, archive.ErrNoExport) {
		return badRequest(err.Error())
	} else if err != nil {
		return unavailable(err.Error())
	}
	return c.respond(object{{"end_offset", end}, {"remaining", waiting}})
}

func flushExportSpec() operationSpec {
	return operationSpec{query: "end_offset:integer", status: "200",
		response: objectSchema("end_offset:integer remaining:integer")}
}

// archiveSpec describes the response of archiveNodes.
func archiveSpec() operationSpec {
	failure := objectSchema("operation:string store:string cause:string error:string since:integer")
	failure.set("type", list{"object", "null"})
	store := objectSchema("name:string uploaded_objects:integer uploaded_bytes:integer exported_files:integer "+
		"exported_bytes:integer downloaded_bytes:integer deleted_objects:integer errors:integer", field{"failure", failure})
	return operationSpec{response: arraySchema(objectSchema(
		"node:string read_only:boolean deleted_streams:integer cache_bytes:integer export_missed:integer",
		field{"stores", arraySchema(store)}))}
}
