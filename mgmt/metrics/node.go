package metrics

import (
	"encoding/json"
	"runtime"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// usage is the resource usage of the process.
type usage struct {
	Resources
	files    int
	maxFiles int64
	sockets  uint64
	uptime   time.Duration
}

func (s *Sources) usage() usage {
	c := s.Clients.Churn()
	return usage{s.Resources(), s.OpenFiles(), s.MaxFiles(), c.Opened - c.Closed, s.Uptime()}
}

var nodeCoarse = []metric[usage]{
	{"process_open_fds", gauge, "Open file descriptors", func(u usage) float64 { return float64(u.files) }},
	{"process_open_tcp_sockets", gauge, "Open TCP sockets", func(u usage) float64 { return float64(u.sockets) }},
	{"process_resident_memory_bytes", gauge, "Memory used in bytes",
		func(u usage) float64 { return float64(u.MemoryUsed) }},
	{"disk_space_available_bytes", gauge, "Disk space available in bytes",
		func(u usage) float64 { return float64(u.DiskFree) }},
	{"erlang_processes_used", gauge, "Goroutines", func(usage) float64 { return float64(runtime.NumGoroutine()) }},
	{"erlang_gc_runs_total", counter, "Garbage collections", func(usage) float64 { return float64(GCCycles()) }},
	{"erlang_gc_reclaimed_bytes_total", counter, "Bytes freed by garbage collection",
		func(usage) float64 { return ReadRuntime("/gc/heap/frees:bytes") }},
}

var nodeLimits = []metric[usage]{
	{"process_max_fds", gauge, "Maximum number of open file descriptors",
		func(u usage) float64 { return float64(u.maxFiles) }},
	{"process_max_tcp_sockets", gauge, "Maximum number of open TCP sockets",
		func(u usage) float64 { return float64(u.maxFiles) }},
	{"resident_memory_limit_bytes", gauge, "Memory high watermark in bytes",
		func(u usage) float64 { return float64(u.MemoryLimit) }},
	{"disk_space_available_limit_bytes", gauge, "Free disk space low watermark in bytes",
		func(u usage) float64 { return float64(u.DiskLimit) }},
	{"erlang_scheduler_run_queue", gauge, "Runnable goroutines waiting for a CPU", func(usage) float64 {
		return ReadRuntime("/sched/goroutines/runnable:goroutines")
	}},
	{"erlang_uptime_seconds", gauge, "Node uptime in seconds", func(u usage) float64 { return u.uptime.Seconds() }},
}

// nodePersister is the part of RabbitMQ's node_persister_metrics that applies to Leveret, where one
// log stores all messages.
var nodePersister = []metric[usage]{
	{"io_write_ops_total", counter, "Writes to the message log", func(u usage) float64 { return float64(u.LogWrites) }},
	{"io_write_bytes_total", counter, "Bytes written to the message log",
		func(u usage) float64 { return float64(u.LogWritten) }},
	{"io_sync_ops_total", counter, "Syncs of the message log", func(u usage) float64 { return float64(u.LogSyncs) }},
	{"io_sync_time_seconds_total", counter, "Total time spent syncing the message log, in seconds",
		func(u usage) float64 { return u.LogSyncTime.Seconds() }},
}

// node writes the metrics of the node itself. endpoint is RabbitMQ's name for the scraped path.
func (x *scrape) node(endpoint string) {
	x.alarms()
	x.stateTotals()
	x.churn()
	u := x.src.usage()
	writeSingle(&x.textWriter, nodeCoarse, u)
	writeSingle(&x.textWriter, nodeLimits, u)
	writeSingle(&x.textWriter, nodePersister, u)
	x.logins()
	x.peers()
	x.clusterHealth()
	x.backups()
	x.certificates()
	x.identity(endpoint)
}

// peers writes the metrics about other nodes.
func (x *scrape) peers() {
	x.family("unreachable_cluster_peers_count", gauge, "Cluster nodes that this node cannot reach")
	x.sample("unreachable_cluster_peers_count", "", float64(x.src.Broker.Nodes.Unreachable()))
	x.family("queues_awaiting_replicas", gauge, "Durable queues and streams of this node that have one copy and wait for their default replicas")
	x.sample("queues_awaiting_replicas", "", float64(x.src.Broker.Replicas.Progress().Left))
	transfers, moves := x.src.Broker.Replicas.RebalanceSteps()
	x.family("rebalancing_leader_transfers_total", counter, "Queue leaders that automatic rebalancing has transferred from this node")
	x.sample("rebalancing_leader_transfers_total", "", float64(transfers))
	x.family("rebalancing_replica_moves_total", counter, "Replica moves that automatic rebalancing has started for queues that this node led")
	x.sample("rebalancing_replica_moves_total", "", float64(moves))
}

func (x *scrape) alarms() {
	local := x.src.Broker.Alarms.Local()
	for _, a := range []struct {
		name, help string
		raised     bool
	}{
		{"alarms_file_descriptor_limit", "is 1 if the file descriptor alarm is in effect", x.src.Resources().LowFileDescriptors},
		{"alarms_free_disk_space_watermark", "is 1 if the free disk space alarm is in effect", local[broker.DiskAlarm]},
		{"alarms_memory_used_watermark", "is 1 if the memory alarm is in effect", local[broker.MemoryAlarm]},
	} {
		x.family(a.name, "untyped", a.help)
		x.sample(a.name, "", boolToFloat(a.raised))
	}
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func (x *scrape) churn() {
	c, q := x.src.Clients.Churn(), x.src.Broker.Views.Churn()
	for _, n := range []struct {
		name, help string
		total      uint64
	}{
		{"connections_opened_total", "Connections opened", c.Opened}, {"connections_closed_total", "Connections closed or terminated", c.Closed},
		{"channels_opened_total", "Channels opened", c.ChannelsOpened}, {"channels_closed_total", "Channels closed", c.ChannelsClosed},
		{"queues_declared_total", "Queues declared", q.QueuesDeclared}, {"queues_created_total", "Queues created", q.QueuesCreated},
		{"queues_deleted_total", "Queues deleted", q.QueuesDeleted},
	} {
		x.family(n.name, counter, n.help)
		x.sample(n.name, "", float64(n.total))
	}
}

func (x *scrape) logins() {
	for _, m := range []metric[frontend.LoginCounts]{
		{"auth_attempts_total", counter, "Authentication attempts",
			func(n frontend.LoginCounts) float64 { return float64(n.Succeeded + n.Failed) }},
		{"auth_attempts_succeeded_total", counter, "Successful authentication attempts",
			func(n frontend.LoginCounts) float64 { return float64(n.Succeeded) }},
		{"auth_attempts_failed_total", counter, "Failed authentication attempts",
			func(n frontend.LoginCounts) float64 { return float64(n.Failed) }},
	} {
		x.family(m.name, m.kind, m.help)
		for _, n := range x.src.Logins() {
			x.sample(m.name, label("protocol", n.Protocol), m.value(n))
		}
	}
}

func (x *scrape) identity(endpoint string) {
	x.family("build_info", "untyped", "Compatible RabbitMQ version, Leveret version (prometheus_client_version) and Go version (erlang_version)")
	v := x.src.Broker.Compat.ReportedVersion()
	x.sample("build_info", label("rabbitmq_version", v, "prometheus_plugin_version", v,
		"prometheus_client_version", broker.Version,
		"erlang_version", strings.TrimPrefix(runtime.Version(), "go")), 1)
	x.family("identity_info", "untyped", "Node name, cluster name and cluster ID")
	x.sample("identity_info", label("rabbitmq_node", x.src.Broker.NodeName(), "rabbitmq_cluster",
		x.src.Broker.Nodes.ClusterName(), "rabbitmq_cluster_permanent_id", x.src.clusterID(),
		"rabbitmq_endpoint", endpoint), 1) // RabbitMQ 4's dashboards distinguish the paths by this label
}

// clusterID returns the permanent ID that a cluster gets when it first starts.
func (s *Sources) clusterID() string {
	var id string
	p, err := s.Broker.Parameters.GetGlobal("internal_cluster_id")
	if err != nil || json.Unmarshal(p.Value, &id) != nil {
		return ""
	}
	return id
}
