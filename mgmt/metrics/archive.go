package metrics

import "github.com/leveretmq/leveret/archive"

// All metrics of the archive are Leveret extensions.

var archiveStoreMetrics = []metric[*archive.StoreStats]{
	{"archive_uploaded_objects_total", counter, "Objects uploaded to the archive", func(s *archive.StoreStats) float64 { return float64(s.UploadedObjects) }},
	{"archive_uploaded_bytes_total", counter, "Bytes uploaded to the archive", func(s *archive.StoreStats) float64 { return float64(s.UploadedBytes) }},
	{"archive_exported_files_total", counter, "Exported files", func(s *archive.StoreStats) float64 { return float64(s.ExportedFiles) }},
	{"archive_exported_bytes_total", counter, "Compressed bytes of exported files", func(s *archive.StoreStats) float64 { return float64(s.ExportedBytes) }},
	{"archive_downloaded_bytes_total", counter, "Bytes read from the archive", func(s *archive.StoreStats) float64 { return float64(s.DownloadedBytes) }},
	{"archive_deleted_objects_total", counter, "Objects deleted from the archive", func(s *archive.StoreStats) float64 { return float64(s.DeletedObjects) }},
	{"archive_errors_total", counter, "Failed requests to an object store", func(s *archive.StoreStats) float64 { return float64(s.Errors) }},
}

var archiveNodeMetrics = []metric[*archive.Stats]{
	{"archive_read_only", gauge, "1 while the archive is read-only and awaits resume_archive", func(s *archive.Stats) float64 {
		if s.ReadOnly && len(s.Stores) > 0 {
			return 1
		}
		return 0
	}},
	{"archive_deleted_streams", gauge, "Deleted streams whose objects are not all deleted yet", func(s *archive.Stats) float64 { return float64(s.DeletedStreams) }},
	{"archive_export_missed_messages_total", counter, "Messages that were removed before they were exported",
		func(s *archive.Stats) float64 { return float64(s.ExportMissed) }},
	{"archive_cache_bytes", gauge, "Memory used by the cache for reads from the archive", func(s *archive.Stats) float64 { return float64(s.CacheBytes) }},
	{"archive_cache_hits_total", counter, "Reads from the archive that the cache has served", func(s *archive.Stats) float64 { return float64(s.CacheHits) }},
	{"archive_cache_misses_total", counter, "Reads from the archive that needed a download", func(s *archive.Stats) float64 { return float64(s.CacheMisses) }},
}

var archiveStreamMetrics = []metric[*archive.StreamStatus]{
	{"stream_archive_objects", gauge, "Objects that hold the archived messages of a stream", func(s *archive.StreamStatus) float64 { return float64(s.Objects) }},
	{"stream_archive_bytes", gauge, "Size of the objects of a stream", func(s *archive.StreamStatus) float64 { return float64(s.Bytes) }},
	{"stream_archive_backlog_messages", gauge, "Messages that are not archived yet, including those that are not due", func(s *archive.StreamStatus) float64 { return float64(s.ArchiveBacklog) }},
	{"stream_export_backlog_messages", gauge, "Messages that are not exported yet, including those that are not due", func(s *archive.StreamStatus) float64 { return float64(s.ExportBacklog) }},
}

// archiveNode writes the metrics of the node's archive and of its stores.
func (x *scrape) archiveNode() {
	stats, failures := x.src.Broker.Archives.Node().Stats(), 0
	var stores []labelled[*archive.StoreStats]
	for i := range stats.Stores {
		s := &stats.Stores[i]
		if stores = append(stores, labelled[*archive.StoreStats]{label("store", s.Name), s}); s.Failure != nil {
			failures++
		}
	}
	for _, s := range x.src.Broker.Archives.Node().Streams() {
		for _, f := range s.Failures {
			if f.Operation != archive.OpManifest { // no message depends on it
				failures++
			}
		}
	}
	writeEach(&x.textWriter, archiveStoreMetrics, stores)
	writeSingle(&x.textWriter, archiveNodeMetrics, &stats)
	x.family("archive_failures", gauge, "Object stores and operations on streams whose last attempt has failed, except for manifests")
	x.sample("archive_failures", "", float64(failures))
}

// archivedStreams returns the streams of this node that use the archive or the export.
func (x *scrape) archivedStreams() (all []labelled[*archive.StreamStatus]) {
	for _, s := range x.src.Broker.Archives.Node().Streams() {
		if x.includesVHost(s.VHost) {
			all = append(all, labelled[*archive.StreamStatus]{label("vhost", s.VHost, "queue", s.Name), &s})
		}
	}
	return all
}

func (x *scrape) aggregatedArchives() {
	writeSum(&x.textWriter, archiveStreamMetrics, x.archivedStreams())
}

func (x *scrape) eachArchive() { writeEach(&x.textWriter, archiveStreamMetrics, x.archivedStreams()) }
