package api

import "encoding/json"

// ArchiveNode is a row of GET archive.
type ArchiveNode struct {
	Node           string        `json:"node"`
	ReadOnly       bool          `json:"read_only"`
	DeletedStreams int           `json:"deleted_streams"`
	CacheBytes     int64         `json:"cache_bytes"`
	ExportMissed   uint64        `json:"export_missed"`
	Stores         []ObjectStore `json:"stores"`
}

// ObjectStore has one node's statistics of an object store.
type ObjectStore struct {
	Name            string        `json:"name"`
	UploadedObjects uint64        `json:"uploaded_objects"`
	UploadedBytes   uint64        `json:"uploaded_bytes"`
	ExportedFiles   uint64        `json:"exported_files"`
	ExportedBytes   uint64        `json:"exported_bytes"`
	DownloadedBytes uint64        `json:"downloaded_bytes"`
	DeletedObjects  uint64        `json:"deleted_objects"`
	Errors          uint64        `json:"errors"`
	Failure         *StoreFailure `json:"failure"`
}

// StoreFailure is an operation on an object store that keeps failing.
type StoreFailure struct {
	Operation string `json:"operation"`
	Store     string `json:"store"`
	Cause     string `json:"cause"`
	Error     string `json:"error"`
	Since     int64  `json:"since"`
}

// ResumeArchiveQuery is the request of POST archive/resume.
type ResumeArchiveQuery struct {
	DeleteUnknown bool `query:"delete_unknown"`
}

// Resumed is the response of POST archive/resume and links/resume.
type Resumed struct {
	Resumed bool `json:"resumed" doc:"False if nothing was suspended."`
}

// FlushQuery is the request of POST queues/{vhost}/{queue}/flush-export.
type FlushQuery struct {
	EndOffset *uint64 `query:"end_offset" doc:"The value of end_offset in the first response, to follow its progress."`
}

// Flush is the progress of the export of a stream's newest messages.
type Flush struct {
	EndOffset uint64 `json:"end_offset"`
	Remaining uint64 `json:"remaining"`
}

// Archive is a row of GET archive/{store}/streams. The members from Cluster to Partition need a manifest.
type Archive struct {
	ID          string          `json:"id"`
	Cluster     *string         `json:"cluster"`
	VHost       *string         `json:"vhost"`
	Stream      *string         `json:"stream"`
	Arguments   json.RawMessage `json:"arguments" type:"object,null"`
	SuperStream *string         `json:"super_stream"`
	Partition   *int64          `json:"partition"`
	Objects     int             `json:"objects"`
	Bytes       int64           `json:"bytes"`
	FirstOffset uint64          `json:"first_offset"`
	EndOffset   *uint64         `json:"end_offset"`
	FirstTime   *int64          `json:"first_time"`
	LastTime    *int64          `json:"last_time"`
	Attached    []AttachedRange `json:"attached"`
	Sample      *ArchiveSample  `json:"sample"`
	Error       *string         `json:"error"`
	UsedBy      *[]StreamName   `json:"used_by" doc:"Null if a node that may use the archive has not responded."`
}

// AttachedRange is the part of another archive that a stream reads.
type AttachedRange struct {
	Store string `json:"store"`
	ID    string `json:"id"`
	OffsetRange
}

// ArchiveSample is one message of an archive.
type ArchiveSample struct {
	Exchange   string `json:"exchange"`
	RoutingKey string `json:"routing_key"`
	Body       string `json:"body"`
}

// StreamName identifies a stream.
type StreamName struct {
	VHost  string `json:"vhost"`
	Stream string `json:"stream"`
}

// AttachRequest is the request of POST queues/{vhost}/{queue}/attach.
type AttachRequest struct {
	Store      string  `json:"store"`
	ID         string  `json:"id"`
	FromOffset uint64  `json:"from_offset,omitzero" min:"0" max:"1152921504606846976"`
	ToOffset   *uint64 `json:"to_offset,omitzero" min:"0" max:"1152921504606846976"`
	UntilEpoch *uint64 `json:"until_epoch,omitzero" min:"0" max:"1152921504606846976"`
	DryRun     bool    `json:"dry_run,omitzero"`
}

// AttachJob is the progress of an AttachRequest.
type AttachJob struct {
	State           string  `json:"state"`
	Store           *string `json:"store"`
	ID              *string `json:"id"`
	DryRun          bool    `json:"dry_run"`
	Objects         int     `json:"objects"`
	ObjectsVerified int     `json:"objects_verified"`
	BytesVerified   int64   `json:"bytes_verified"`
	FirstOffset     *uint64 `json:"first_offset"`
	EndOffset       *uint64 `json:"end_offset"`
	Error           *string `json:"error"`
}

// BackupRequest is the request of POST backup/cluster. Without a store, the response is the backup file.
type BackupRequest struct {
	Progress    bool     `json:"-" query:"progress" doc:"With a store, lines of progress precede the response."`
	Store       string   `json:"store,omitzero" invalid:"the body can have only store (a string), recipients (a list of strings) and unencrypted (a boolean)"`
	Unencrypted bool     `json:"unencrypted,omitzero" invalid:"the body can have only store (a string), recipients (a list of strings) and unencrypted (a boolean)"`
	Recipients  []string `json:"recipients,omitzero" invalid:"the body can have only store (a string), recipients (a list of strings) and unencrypted (a boolean)" doc:"The public keys of age for which the backup is encrypted."`
}

// BackupProgress is a line that precedes a StoredBackup.
type BackupProgress struct {
	Bytes      int64 `json:"bytes"`
	TotalBytes int64 `json:"total_bytes"`
}

// StoredBackup is a backup in an object store.
type StoredBackup struct {
	ID    string `json:"id"`
	Bytes int64  `json:"bytes"`
}
