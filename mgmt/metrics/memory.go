package metrics

import (
	"cmp"
	"io"
	"slices"

	"github.com/leveretmq/leveret/internal/quota"
)

// MemoryCategory is one category of the memory breakdown.
type MemoryCategory struct {
	Name   string // in the HTTP API
	metric string // part of the metric's name
	Bytes  int64
	// Title names the contents in a sentence, and Remedy tells how to reduce them. Remedy is empty if operators
	// cannot.
	Title, Remedy string
}

// About the memory of an idle connection and channel, with their goroutines.
const (
	perConnection = 12 << 10
	perChannel    = 3 << 10
)

const catchUp = "Let consumers catch up, or purge or delete unused queues."

// namedCategories estimates the known parts of Go's heap and stacks from counters. It uses RabbitMQ's category where
// one fits.
func (src *Sources) namedCategories() []MemoryCategory {
	b, clients := src.Broker, src.Clients.Churn()
	m := b.Views.Memory()
	m.AddBuffers(b.Budgets)
	optional := func(read func() int64) int64 {
		if read == nil {
			return 0
		}
		return read()
	}
	all := []MemoryCategory{
		{"queue_procs", "classic_queue_erlang_process", m.Queues[0], "classic queues and their indexes", catchUp},
		{"quorum_queue_procs", "quorum_queue_erlang_process", m.Queues[1], "quorum queues and their indexes", catchUp},
		{"stream_queue_procs", "stream_erlang_process", m.Queues[2], "streams", "Delete unused streams and topics."},
		{"binary", "binary_heap", m.Bodies, "message bodies that are only in memory", catchUp},
		{"connection_readers", "client_connection_reader", m.Publishes, "publishes that are not stored yet",
			"Commit or roll back open transactions, and close stalled publishers."},
		{"connection_writers", "client_connection_writer", m.Output, "data that clients have not read",
			"Close the connections that do not read."},
		{"connection_channels", "client_connection_channel",
			perChannel * int64(clients.ChannelsOpened-clients.ChannelsClosed), "channels",
			"Close unused channels, and set channel_max."},
		{"connection_other", "client_connection_other", perConnection * int64(clients.Opened-clients.Closed),
			"connections", "Close unused connections, and set connection_max."},
		{"plugins", "plugin", m.LinkBuffers, "the messages of shovels and federation links",
			"Check that the destinations of the links accept messages."},
		{"mgmt_db", "management_stats_db", optional(src.HistoryMemory), "the history of statistics",
			"Shorten management.sample_retention_policies."},
		{"quorum_ets", "quorum_queue_ets_table", optional(src.ReplicaMemory), "replicas and their Raft entries", catchUp},
		{"msg_index", "message_index", src.Resources().LogMemory, "the cache and index of the message store", ""},
		{"deduplication_keys", "deduplication_keys", m.DedupKeys, "the deduplication keys of queues and exchanges",
			"Lower x-cache-size or x-cache-ttl."},
		{"exchange_state", "exchange_state", m.Exchanges, "the delayed messages and recent histories of exchanges",
			"Delay fewer messages, or lower x-recent-history-length."},
		{"archive_cache", "archive_cache", b.Archives.Node().Stats().CacheBytes, "the cache for archived messages",
			"Stop the consumers that read archived messages."},
	}
	for _, u := range b.Budgets.Quotas.Usages() {
		c := MemoryCategory{u.Kind.String(), u.Kind.String(), u.Used, u.Kind.Title(), u.Kind.Remedy()}
		if u.Kind == quota.Definitions {
			c.metric = "modern_metadata_store"
		}
		all = append(all, c)
	}
	return all
}

// erlangCategories exist only in RabbitMQ, whose tools read them. Each has a name and a metric.
var erlangCategories = [][2]string{
	{"quorum_queue_dlx_procs", "quorum_queue_dlx_erlang_process"},
	{"stream_queue_replica_reader_procs", "stream_replica_reader_erlang_process"},
	{"stream_queue_coordinator_procs", "stream_coordinator_erlang_process"},
	{"metrics", "metrics"},
	{"mnesia", "classic_metadata_store"},
	{"metadata_store_ets", "modern_metadata_store_ets_table"},
	{"other_ets", "other_ets_table"},
	{"code", "code_module"},
	{"atom", "atom_table"},
	{"reserved_unallocated", "runtime_reserved_unallocated"},
}

// MemoryCategories divides the memory of the process into categories. used is the total in bytes.
func (src *Sources) MemoryCategories(used int64) []MemoryCategory {
	all := src.namedCategories()
	read := func(name string) int64 { return int64(ReadRuntime(name)) }
	inUse := read("/memory/classes/heap/objects:bytes") + read("/memory/classes/heap/stacks:bytes")
	unused := read("/memory/classes/heap/free:bytes") + read("/memory/classes/heap/unused:bytes")
	rest := inUse
	for _, c := range all {
		rest -= c.Bytes
	}
	all = append(all, MemoryCategory{Name: "other_proc", metric: "other_erlang_process", Bytes: max(rest, 0)})
	for _, c := range erlangCategories {
		all = append(all, MemoryCategory{Name: c[0], metric: c[1]})
	}
	return append(all, MemoryCategory{Name: "allocated_unused", metric: "runtime_allocated_unused", Bytes: unused},
		MemoryCategory{Name: "other_system", metric: "other_system", Bytes: max(used-inUse-unused, 0)})
}

// minLargestShare is the inverse of the part of the memory in use below which a category is no cause of an alarm.
const minLargestShare = 20

// LargestCategory returns the largest category that has a remedy, or false if it is insignificant.
func LargestCategory(all []MemoryCategory, used int64) (MemoryCategory, bool) {
	named := slices.DeleteFunc(slices.Clone(all), func(c MemoryCategory) bool { return c.Remedy == "" })
	largest := slices.MaxFunc(named, func(a, b MemoryCategory) int { return cmp.Compare(a.Bytes, b.Bytes) })
	return largest, largest.Bytes > used/minLargestShare
}

// WriteMemoryBreakdown writes the metrics of /metrics/memory-breakdown.
func (e *Exporter) WriteMemoryBreakdown(w io.Writer) {
	x := e.newScrape(w, Reader{}) // it writes no names
	for _, category := range x.src.MemoryCategories(x.src.Resources().MemoryUsed) {
		name := "memory_" + category.metric + "_bytes"
		x.family(name, gauge, "Memory used in bytes; categories that exist only in RabbitMQ are 0")
		x.sample(name, "", float64(category.Bytes))
	}
	x.identity("memory-breakdown")
}

// stateTotals writes how near each kind of state is to its total for the node.
func (x *scrape) stateTotals() {
	all := slices.DeleteFunc(x.src.Broker.Budgets.Quotas.Usages(), func(u quota.Usage) bool {
		return u.Kind == quota.Definitions
	})
	for _, m := range []metric[quota.Usage]{
		{"state_memory_bytes", gauge, "Memory of a kind of state that outlives connections",
			func(u quota.Usage) float64 { return float64(u.Used) }},
		{"state_memory_limit_bytes", gauge, "The node's total for a kind of state, of which one virtual host can use 8/9; 0 means no limit",
			func(u quota.Usage) float64 { return float64(u.Limit) }},
	} {
		x.family(m.name, m.kind, m.help)
		for _, u := range all {
			x.sample(m.name, label("kind", u.Kind.String()), m.value(u))
		}
	}
}
