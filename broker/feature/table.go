// Package feature decides what a cluster may do while its nodes run different versions. A feature is
// anything that an older node would misread or ignore, and so needs a protocol version on all members.
// Encodings that concern only two peers are not features; see remote.ProtocolOf.
//
// Everything that the latest release lacks waits for the one cluster version, [Version8]: ask [Set.Supports] before
// each use, and add no other row. For a queue argument or policy key, name it in gatedSettings in package broker.
//
// Every member speaks protocol 7, so the other rows only record what a cluster uses. There are three kinds:
//
//   - A recorded feature leaves data behind. Its first use, [Set.Require] or [Set.UseLocked], creates a hidden
//     global parameter, and the cluster admits no older node afterwards.
//   - A gated feature is used where nothing can wait for a metadata change, as on the message path. The cluster
//     creates its parameter as soon as all members are upgraded, and callers ask [Set.Supports].
//   - A live feature stores no parameter.
//
// This package is not part of Leveret's Go API; see package server.
package feature

import (
	"fmt"
	"slices"
	"strings"
)

// The table of features. Parameter names are a stored format. A parameter is never removed, because
// messages outlive their connections and settings.
var (
	// Version8 is the cluster version that the metadata leader commits once every member has spoken protocol 8.
	Version8 = gated(8, "cluster version 8")

	// Schedules covers their records and their table, which an older node would show and never run.
	Schedules = recorded(7, "recurring schedules", "internal_schedules")
	// Transactions covers the state records of Kafka transactions. An older node would show aborted records.
	Transactions = recorded(7, "Kafka transactions", "internal_kafka_transactions")
	// Compaction covers gaps and sparse batches, which an older node would misread.
	Compaction = recorded(7, "stream compaction", "internal_stream_compaction")
	// AttachedArchives covers the descriptors of attached objects, which an older leader could not read.
	AttachedArchives = recorded(7, "attaching an archive", "internal_attached_archives")
	// PausedLinks covers LinkRecord.Paused in package broker. An older node would run the link.
	PausedLinks = recorded(7, "paused links", "internal_paused_links")
	// TimeHistograms covers queue.TimeHistogramsKey. An older leader would measure nothing.
	TimeHistograms = recorded(7, "time histograms", "internal_time_histograms")
	// DedupPolicies covers meta.Policy.Deduplicates. An older leader would store the duplicates.
	DedupPolicies = recorded(7, "deduplication policies", "internal_deduplication_policies")
	// MQTT covers its envelopes, the x-expires of session queues, takeover requests and tables.
	MQTT = recorded(6, "MQTT", "internal_mqtt", NativeMessages)
	// NativeMessages covers envelopes, link credit, annotations, filter expressions and the selector group-id.
	NativeMessages = recorded(5, "AMQP 1.0", "internal_native_messages")
	// WorkSettings covers the keys of queue.IsWorkKey, which an older node would ignore.
	WorkSettings = recorded(3, "scheduled delivery, delivery limits, groups or message IDs", "internal_work_settings")

	// StateQueues would be ordinary queues to an older node, whose clients could remove the records.
	StateQueues       = live(2, "the state of exchanges", hasStateQueues)
	ReplicatedStreams = live(2, "streams", hasReplicatedStreams)
	// Kafka covers its records, and partitions and group streams, which must not stay without replicas.
	Kafka           = live(2, "Kafka", hasReplicatedStreams)
	Archive         = live(2, "the stream archive", nil)
	QueueMoves      = live(2, "moving a queue", nil)
	LiveConversion  = live(2, "replicating a running queue", nil)
	LeavingReplicas = live(2, "removing a replica in two steps", nil)
	ReplicaLayout   = live(2, "automatic placement of replicas", nil)
	ClusterBackup   = live(7, "a cluster backup", nil)

	QueueRecords       = gated(7, "data format 8")
	KeptDeadLetters    = gated(7, "at-least-once dead-lettering")
	ReplicatedRefusals = gated(7, "replicating refused publishes")
	DeletionMarks      = gated(7, "marking queues for deletion")
	UnknownObjects     = gated(7, "keeping unknown archive objects")
	ArchiveManifests   = gated(7, "the manifests of archives")
	ShovelQueues       = gated(7, "replacing the expiring queue of a shovel")
	StreamReaders      = gated(7, "asking nodes for the readers of a stream")
	MQTTRecords        = gated(7, "MQTT session records")
	TopicConfig        = gated(7, "the configuration of Kafka topics")
	TopicIDs           = gated(7, "Kafka topic IDs")
	Zones              = gated(7, "zone-aware placement")
	LateOffsets        = gated(7, "repeating a stored offset")
	TaskControl        = gated(7, "rescheduling a message or cancelling an unacknowledged one")
)

func hasStateQueues(o *Options) bool       { return o.HasStateQueues() }
func hasReplicatedStreams(o *Options) bool { return o.Meta.HasReplicatedStreams() }

// Feature is a row of the table.
type Feature struct {
	index     int
	protocol  int    // the first inter-node protocol version that supports it
	name      string // for refusals
	usage     string // what the cluster does, for the refusal of a node
	parameter string // "" for a live feature
	isGated   bool
	includes  []*Feature          // recorded with it; none has a higher protocol
	inUse     func(*Options) bool // whether a live feature keeps older nodes out; nil if it never does
}

var table []*Feature

func add(f Feature) *Feature {
	f.index = len(table)
	table = append(table, &f)
	return &f
}

func recorded(protocol int, name, parameter string, includes ...*Feature) *Feature {
	return add(Feature{protocol: protocol, name: name, usage: "uses " + name, parameter: parameter, includes: includes})
}

func live(protocol int, name string, inUse func(*Options) bool) *Feature {
	return add(Feature{protocol: protocol, name: name, usage: "replicates " + name, inUse: inUse})
}

func gated(protocol int, name string) *Feature {
	return add(Feature{protocol: protocol, name: name, usage: fmt.Sprint("uses inter-node protocol ", protocol),
		parameter: fmt.Sprint("internal_protocol_", protocol), isGated: true})
}

// IsParameter reports whether a global parameter records a feature, and so is hidden from users.
func IsParameter(name string) bool {
	return name != "" && slices.ContainsFunc(table, func(f *Feature) bool { return f.parameter == name })
}

// Refusal returns the text that refuses subject because of the given outdated nodes.
func Refusal(subject string, nodes []string) string {
	return subject + " needs all cluster nodes to run a version that supports it; upgrade and start " +
		strings.Join(nodes, ", ")
}
