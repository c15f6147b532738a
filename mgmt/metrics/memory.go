package metrics

import (
	"io"

	"github.com/leveretmq/leveret/broker"
)

// MemoryCategory is one category of RabbitMQ's memory breakdown.
type MemoryCategory struct {
	Name   string // in the HTTP API
	metric string // part of the metric's name
	Bytes  int64
}

// heapCategories divides the memory of Go's heap and stacks into queues, message bodies that are
// only in memory, and the rest. The categories that exist only in an Erlang node are 0.
func heapCategories(b *broker.Broker, used int64) []MemoryCategory {
	var bodies int64
	byType := map[string]int64{}
	var view broker.QueueView
	for _, q := range b.Views.QueueRefs(everyName) {
		q.View(&view)
		bodies += view.ArenaBytes
		byType[view.Type()] += QueueMemory(&view) - view.ArenaBytes
	}
	rest := max(used-bodies-byType["classic"]-byType["quorum"]-byType["stream"], 0)
	return []MemoryCategory{
		{"queue_procs", "classic_queue_erlang_process", byType["classic"]},
		{"quorum_queue_procs", "quorum_queue_erlang_process", byType["quorum"]},
		{"stream_queue_procs", "stream_erlang_process", byType["stream"]},
		{"binary", "binary_heap", bodies},
		{"other_proc", "other_erlang_process", rest},
		{"connection_readers", "client_connection_reader", 0},
		{"connection_writers", "client_connection_writer", 0},
		{"connection_channels", "client_connection_channel", 0},
		{"connection_other", "client_connection_other", 0},
		{"quorum_queue_dlx_procs", "quorum_queue_dlx_erlang_process", 0},
		{"stream_queue_replica_reader_procs", "stream_replica_reader_erlang_process", 0},
		{"stream_queue_coordinator_procs", "stream_coordinator_erlang_process", 0},
		{"plugins", "plugin", 0},
		{"metadata_store", "modern_metadata_store", 0},
		{"metrics", "metrics", 0},
		{"mgmt_db", "management_stats_db", 0},
		{"mnesia", "classic_metadata_store", 0},
		{"quorum_ets", "quorum_queue_ets_table", 0},
		{"metadata_store_ets", "modern_metadata_store_ets_table", 0},
		{"other_ets", "other_ets_table", 0},
		{"msg_index", "message_index", 0},
		{"code", "code_module", 0},
		{"atom", "atom_table", 0},
		{"reserved_unallocated", "runtime_reserved_unallocated", 0},
	}
}

// MemoryCategories divides the memory of the process into categories. used is the total in bytes.
func MemoryCategories(b *broker.Broker, used int64) []MemoryCategory {
	read := func(name string) int64 { return int64(ReadRuntime(name)) }
	inUse := read("/memory/classes/heap/objects:bytes") + read("/memory/classes/heap/stacks:bytes")
	unused := read("/memory/classes/heap/free:bytes") + read("/memory/classes/heap/unused:bytes")
	return append(heapCategories(b, inUse), MemoryCategory{"allocated_unused", "runtime_allocated_unused", unused},
		MemoryCategory{"other_system", "other_system", max(used-inUse-unused, 0)})
}

// WriteMemoryBreakdown writes the metrics of /metrics/memory-breakdown.
func (e *Exporter) WriteMemoryBreakdown(w io.Writer) {
	x := e.newScrape(w, Reader{}) // it writes no names
	for _, category := range MemoryCategories(x.src.Broker, x.src.Resources().MemoryUsed) {
		name := "memory_" + category.metric + "_bytes"
		x.family(name, gauge, "Memory used in bytes; categories that exist only in RabbitMQ are 0")
		x.sample(name, "", float64(category.Bytes))
	}
	x.identity("memory-breakdown")
}
