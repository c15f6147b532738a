package api

import "encoding/json"

// This file has the members of RabbitMQ's endpoints that the CLI tools read. The server writes those responses from
// its column tables, and not from these types. A member is a pointer where a tool tells absent from zero.

// Overview is the response of GET /api/overview.
type Overview struct {
	Node           string          `json:"node"`
	ClusterName    string          `json:"cluster_name"`
	ClusterTags    json.RawMessage `json:"cluster_tags"`
	ProductName    string          `json:"product_name"`
	ProductVersion string          `json:"product_version"`
	Version        string          `json:"rabbitmq_version"`
	LeveretVersion *string         `json:"leveret_version"`
	Runtime        string          `json:"erlang_full_version"`
	SupportStatus  *string         `json:"release_series_support_status"`
	Listeners      []Listener      `json:"listeners"`
	Totals         struct {
		Connections *int64 `json:"connections"`
		Queues      *int64 `json:"queues"`
	} `json:"object_totals"`
}

// Listener is a port of any cluster node.
type Listener struct {
	Node      string `json:"node"`
	Protocol  string `json:"protocol"`
	IPAddress string `json:"ip_address"`
	Port      int    `json:"port"`
}

// NodeStatus is a row of /api/nodes.
type NodeStatus struct {
	Name           string          `json:"name"`
	Running        bool            `json:"running"`
	BeingDrained   bool            `json:"being_drained"`
	Tags           json.RawMessage `json:"node_tags"`
	PID            string          `json:"os_pid"`
	UptimeMillis   int64           `json:"uptime"`
	Processors     int64           `json:"processors"`
	ErlangVersion  *string         `json:"erlang_version"`
	Runtime        string          `json:"erlang_full_version"`
	TimeZoneRules  string          `json:"time_zone_rules"`
	DataDir        *string         `json:"db_dir"`
	EnabledPlugins []string        `json:"enabled_plugins"`
	ConfigFiles    []string        `json:"config_files"`
	LogFiles       []string        `json:"log_files"`
	Applications   []struct {
		Name    string `json:"name"`
		Version string `json:"version"`
	} `json:"applications"`
	MessageSizes []struct {
		Messages int64 `json:"messages"`
	} `json:"message_sizes"`

	DiskAlarm      bool    `json:"disk_free_alarm"`
	DiskFree       *int64  `json:"disk_free"`
	DiskFreeLimit  *int64  `json:"disk_free_limit"`
	MemoryAlarm    bool    `json:"mem_alarm"`
	MemoryUsed     *int64  `json:"mem_used"`
	MemoryLimit    *int64  `json:"mem_limit"`
	MemoryStrategy *string `json:"mem_calculation_strategy"`
	FilesAlarm     bool    `json:"fd_alarm"`
	FilesUsed      *int64  `json:"fd_used"`
	FilesLimit     *int64  `json:"fd_total"`
	SocketsUsed    *int64  `json:"sockets_used"`
	SocketsLimit   *int64  `json:"sockets_total"`
	ProcessesUsed  *int64  `json:"proc_used"`
	ProcessesLimit *int64  `json:"proc_total"`
	RunQueue       *int64  `json:"run_queue"`
	NetTickSeconds *int64  `json:"net_ticktime"`
}

// MemoryUser is the largest category in /api/nodes/{node}/memory.
type MemoryUser struct {
	Name        string `json:"name"`
	Bytes       int64  `json:"bytes"`
	Description string `json:"description"`
	Fix         string `json:"fix"`
}

// QueueStatus is a row of /api/queues. The counts are absent while the queue is down.
type QueueStatus struct {
	VHost     string `json:"vhost"`
	Name      string `json:"name"`
	Type      string `json:"type"`
	Durable   bool   `json:"durable"`
	Exclusive bool   `json:"exclusive"`
	Owner     *Named `json:"owner_pid_details"`

	State       string `json:"state"`
	PausedUntil *int64 `json:"paused_until"`

	Node               string   `json:"node"`
	MovingTo           string   `json:"moving_to"`
	Members            []string `json:"members"`
	Mirrors            []string `json:"slave_nodes"` // nil unless the queue is mirrored
	SyncedMirrors      []string `json:"synchronised_slave_nodes"`
	RecoverableMirrors []string `json:"recoverable_slaves"`

	Messages  *int64 `json:"messages"`
	Ready     *int64 `json:"messages_ready"`
	Unacked   int64  `json:"messages_unacknowledged"`
	Stored    int64  `json:"messages_stored"`
	Delayed   int64  `json:"messages_delayed"`
	Scheduled int64  `json:"messages_scheduled"`
	Parked    *int64 `json:"messages_parked"`

	Compaction *CompactionStatus `json:"compaction"` // nil unless a stream is compacted
	Archive    struct {
		ObjectCount
		Attached      ObjectCount `json:"attached"` // part of the totals
		ExportBacklog int64       `json:"export_backlog"`
	} `json:"archive"`
}

// CompactionStatus says how far a stream is compacted. The first replica is the leader.
type CompactionStatus struct {
	State           string `json:"state"`
	TargetOffset    uint64 `json:"target_offset"`
	TombstoneOffset uint64 `json:"tombstone_offset"`
	Bytes           int64  `json:"bytes"`
	DirtyBytes      int64  `json:"dirty_bytes"`
	Replicas        []struct {
		Node            string `json:"node"`
		CompactedOffset uint64 `json:"compacted_offset"`
		Error           string `json:"error"`
	} `json:"replicas"`
}

// ObjectCount measures a part of an archive.
type ObjectCount struct {
	Objects int64 `json:"objects"`
	Bytes   int64 `json:"bytes"`
}

// Named is anything of which only the name matters.
type Named struct {
	Name string `json:"name"`
}

// ConnectionStatus is a row of /api/connections.
type ConnectionStatus struct {
	Name  string `json:"name"`
	VHost string `json:"vhost"`
	User  string `json:"user"`
}

// LinkStatus is a row of /api/shovels or /api/federation-links.
type LinkStatus struct {
	VHost string `json:"vhost"`
	Name  string `json:"name"` // of a shovel
	ID    string `json:"id"`   // of a federation link
	Node  string `json:"node"`
}

// FailedCheck is the response with which an endpoint below /api/health/checks fails. Each check has some of the
// members.
type FailedCheck struct {
	Online  int           `json:"online"`
	Target  *int          `json:"target"`
	Queues  []HealthQueue `json:"queues"`
	Expired []struct {
		Listener
		ExpiresOn string `json:"certfile_expires_on"`
	} `json:"expired"`
}
