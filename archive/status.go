package archive

import (
	"time"

	"github.com/leveretmq/leveret/internal/stream"
)

// StreamStatus describes the archive and the export of a stream. Only the stream's leader has it.
type StreamStatus struct {
	VHost, Name string
	// Archive and Export name the stores of the stream's policy, or are empty. A stream can have
	// objects without a policy.
	Archive, Export string
	// Start is the oldest retained offset, and LocalStart the oldest that is on the local disk.
	Start, LocalStart uint64
	// ArchivedEnd and ExportedEnd are the offsets after the last archived and the last exported message.
	ArchivedEnd, ExportedEnd uint64
	Objects                  int   // the objects that hold retained messages
	Bytes                    int64 // their size
	// ArchiveBacklog and ExportBacklog count the messages that are not archived or exported yet,
	// including those that are not due. They are 0 without a policy.
	ArchiveBacklog, ExportBacklog uint64
	ReadOnly                      bool      // see Stats.ReadOnly
	Failures                      []Failure // at most one for each Operation

	// Attached is zero unless the stream retains attached objects. AttachedObjects and AttachedBytes are their part of
	// Objects and Bytes.
	Attached        Range
	AttachedObjects int
	AttachedBytes   int64

	ExportMissed uint64     // the messages that the export will always lack
	ExportGap    *ExportGap // nil unless ExportMissed has risen within gapReportPeriod
	Full         bool       // see stream.Archive
	Argument     stream.ArgumentLimit
	// RetentionResumes is zero unless retention would remove messages, but pauses after the removal of a policy.
	RetentionResumes time.Time
}

// ExportGap describes the messages that are missing from the export of a stream.
type ExportGap struct {
	VHost, Stream string
	Messages      uint64
	Time          time.Time // of the last loss
}

// gapReportPeriod is how long a status has a gap. Nothing can fill a gap, so its report must end by itself.
const gapReportPeriod = 24 * time.Hour

// ifRecent returns g, or nil if g is nil or too old to report.
func (g *ExportGap) ifRecent(now time.Time) *ExportGap {
	if g == nil || now.Sub(g.Time).Abs() >= gapReportPeriod {
		return nil
	}
	return g
}

// Stats is a snapshot of a node's archive. The counters start at 0 when the node starts.
type Stats struct {
	Stores []StoreStats // the configured stores, sorted by name
	// ReadOnly is set after a restore, after force_boot, and when a copy of the node or cluster has used
	// the archive, until an operator resumes it. Nothing is uploaded, exported or deleted meanwhile.
	ReadOnly bool
	// DeletedStreams counts the deleted streams of the cluster whose objects are not all deleted yet.
	DeletedStreams         int
	CacheBytes             int64 // at most CacheBytes, unless a single message is larger
	CacheHits, CacheMisses uint64
	ExportMissed           uint64 // the messages that exports have missed
	// DeletedGap is that of the last stream that was deleted before its export, within gapReportPeriod, or nil.
	DeletedGap *ExportGap
}

// StoreStats has the counters of one store.
type StoreStats struct {
	Name                           string
	UploadedObjects, UploadedBytes uint64
	ExportedFiles, ExportedBytes   uint64
	DownloadedBytes                uint64
	DeletedObjects                 uint64
	Errors                         uint64   // failed requests
	Failure                        *Failure // nil unless the last request has failed
}

// CacheBytes is the size of a node's cache for reads from the archive.
const CacheBytes = 64 << 20
