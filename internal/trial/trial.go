// Package trial holds the server options that only Leveret's own tests use.
package trial

import (
	"time"

	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/persistence"
)

// Options are part of server.Options and servertest.Options. The zero value changes nothing.
type Options struct {
	// Shun makes a cluster node place its new queues on other nodes.
	Shun bool
	// FS is the file system for the log; nil means the operating system's.
	FS persistence.FS
	// Meta replaces the metadata store of a node that has a data directory.
	Meta persistence.Meta
	// Disk replaces FS and Meta with a simulated disk that holds the whole data directory.
	Disk Disk
	// Network carries the node's listeners, inter-node connections and links; nil means the operating
	// system's network.
	Network hostnet.Network
	// StreamFlushBytes, unless 0, replaces stream.Options.FlushBytes and sets persistence.SideloadOptions.Eager,
	// so that a light load takes the paths of a heavy one.
	StreamFlushBytes int
	// BackupDelay is logged and waited before each step of a cluster backup, so that a test can disturb that step.
	BackupDelay time.Duration
	// LogSegmentSize, unless 0, replaces the size of the log's segments and of its cache, so that both fill soon.
	LogSegmentSize int64
	// MetadataSnapshotEntries replaces metalog.Options.SnapshotEntries.
	MetadataSnapshotEntries uint64
	// MemoryUsed replaces the memory alarm's measure, which covers all nodes and clients of the process.
	MemoryUsed func() int64
}

// StreamFlushVariable, followed by a number, is the environment entry that sets Options.StreamFlushBytes.
const StreamFlushVariable = "LEVERET_TRIAL_STREAM_FLUSH="

// BackupDelayVariable, followed by a duration, is the environment entry that sets Options.BackupDelay.
const BackupDelayVariable = "LEVERET_TRIAL_BACKUP_DELAY="

// Disk is one process's access to a simulated disk.
type Disk interface {
	persistence.FS
	OpenMeta(file string) (persistence.Meta, error)
}
