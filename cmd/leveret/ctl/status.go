package ctl

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/mgmt/api"
)

// nodeInfo holds the API's overview and node objects for one node.
type nodeInfo struct{ overview, node Table }

// overviewFields are the fields of the overview that commands use.
const overviewFields = "node,cluster_name,product_name,product_version,erlang_version,erlang_full_version,rabbitmq_version," +
	"release_series_support_status,listeners,object_totals,leveret_version,cluster_tags"

func (r *run) nodeInfo() (*nodeInfo, error) {
	o, err := r.object(http.MethodGet, "overview?columns="+overviewFields, nil)
	if err != nil {
		return nil, err
	}
	r.name = o.text("node")
	n, err := r.object(http.MethodGet, api.Path("nodes", r.name), nil)
	return &nodeInfo{o, n}, err
}

func (f *nodeInfo) number(field string) int64 {
	n, _ := f.node.at(field).(json.Number)
	i, _ := n.Int64()
	return i
}

// purposes describes each protocol.
var purposes = map[string]string{
	"amqp": "AMQP 0-9-1 and AMQP 1.0", "amqp/ssl": "AMQP 0-9-1 and AMQP 1.0 over TLS", "http": "HTTP API",
	"clustering": "inter-node and CLI tool communication", "https": "HTTP API over TLS (HTTPS)",
	"http/prometheus":  "Prometheus exporter API over HTTP",
	"https/prometheus": "Prometheus exporter API over TLS (HTTPS)",
	"stream":           "stream", "stream/ssl": "stream/ssl",
	"kafka": "Kafka", "kafka/ssl": "Kafka over TLS",
	"mqtt": "MQTT", "mqtt/ssl": "MQTT over TLS", "stomp": "STOMP", "stomp/ssl": "STOMP over TLS",
	"http/web-mqtt": "MQTT over WebSocket", "https/web-mqtt": "MQTT over WebSocket and TLS (HTTPS)",
	"http/web-stomp": "STOMP over WebSocket", "https/web-stomp": "STOMP over WebSocket and TLS (HTTPS)",
}

// listeners returns the node's listeners in the form of RabbitMQ's tools.
func (f *nodeInfo) listeners() []Table { return f.listenersOf(f.overview.text("node")) }

// listenersOf returns the listeners of any cluster node, from the overview.
func (f *nodeInfo) listenersOf(node string) []Table {
	var all []Table
	for _, l := range tables(f.overview.get("listeners")) {
		if l.text("node") != node {
			continue
		}
		host := l.text("ip_address")
		if strings.Contains(host, ":") {
			host = "[" + host + "]"
		}
		protocol := l.text("protocol")
		all = append(all, Table{{"interface", host}, {"node", l.get("node")}, {"port", l.get("port")},
			{"protocol", protocol}, {"purpose", purposes[protocol]}})
	}
	return all
}

func listenerLine(l Table) string {
	return fmt.Sprintf("Interface: %s, port: %v, protocol: %s, purpose: %s", l.text("interface"), l.get("port"),
		l.text("protocol"), l.text("purpose"))
}

func status(r *run, size unit) error {
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	if err := size.check(r); err != nil {
		return err
	}
	vhosts, err := r.list("vhosts?columns=name")
	if err != nil {
		return err
	}
	r.banner("Status of node %s ...", r.name)
	r.printValue(f.statusJSON(len(vhosts)), f.statusText(len(vhosts), size))
	return nil
}

func (f *nodeInfo) statusJSON(vhosts int) Table {
	pid, _ := strconv.Atoi(f.node.text("os_pid"))
	return Table{
		{"active_plugins", listOf(f.node.get("enabled_plugins"))},
		{"alarms", f.alarmObjects()},
		{"config_files", listOf(f.node.get("config_files"))},
		{"data_directory", f.node.get("db_dir")},
		{"disk_free", f.node.get("disk_free")},
		{"disk_free_limit", f.node.get("disk_free_limit")},
		{"erlang_version", f.overview.get("erlang_full_version")},
		{"file_descriptors",
			Table{{"sockets_limit", f.node.get("sockets_total")}, {"sockets_used", f.node.get("sockets_used")},
				{"total_limit", f.node.get("fd_total")}, {"total_used", f.node.get("fd_used")}}},
		{"is_under_maintenance", f.underMaintenance()},
		{"listeners", list(f.listeners())},
		{"log_files", listOf(f.node.get("log_files"))},
		{"memory", Table{{"strategy", f.node.get("mem_calculation_strategy")},
			{"total", Table{{"allocated", f.node.get("mem_used")}}}}},
		{"net_ticktime", f.node.get("net_ticktime")},
		{"os", "Linux"},
		{"pid", pid},
		{"processes", Table{{"limit", f.node.get("proc_total")}, {"used", f.node.get("proc_used")}}},
		{"product_name", f.overview.get("product_name")},
		{"product_version", f.overview.get("product_version")},
		{"rabbitmq_version", f.overview.get("rabbitmq_version")},
		{"leveret_version", f.overview.get("leveret_version")},
		{"release_series_support_status", f.overview.get("release_series_support_status")},
		{"run_queue", f.node.get("run_queue")},
		{"totals", Table{{"connection_count", f.overview.at("object_totals.connections")},
			{"queue_count", f.overview.at("object_totals.queues")},
			{"virtual_host_count", vhosts}}},
		{"uptime", json.Number(strconv.FormatInt(f.number("uptime")/1000, 10))},
		{"vm_memory_high_watermark_limit", f.node.get("mem_limit")},
	}
}

// listOf returns v, or an empty list for nil.
func listOf(v any) any {
	if v == nil {
		return []any{}
	}
	return v
}

// statusSection formats a titled section of status output.
func statusSection(title string, lines ...string) string {
	if len(lines) == 0 {
		lines = []string{"(none)"}
	}
	return title + "\n\n" + strings.Join(lines, "\n") + "\n\n"
}

// bulletList formats each element of a list as a bullet line.
func bulletList(v any) []string {
	all, _ := v.([]any)
	var lines []string
	for _, w := range toStrings(all) {
		lines = append(lines, " * "+w)
	}
	return lines
}

func (f *nodeInfo) statusText(vhosts int, size unit) string {
	n, o := f.node, f.overview
	var listeners []string
	for _, l := range f.listeners() {
		listeners = append(listeners, listenerLine(l))
	}
	return statusSection("Runtime", "OS PID: "+n.text("os_pid"), "OS: Linux",
		fmt.Sprintf("Uptime (seconds): %d", f.number("uptime")/1000),
		fmt.Sprintf("Is under maintenance?: %t", f.underMaintenance()),
		"RabbitMQ version: "+o.text("product_version"), "Leveret version: "+o.text("leveret_version"),
		"RabbitMQ release series support status: "+o.text("release_series_support_status"),
		"Node name: "+o.text("node"), "Time zone rules: "+n.text("time_zone_rules"),
		"Runtime configuration: "+o.text("erlang_full_version")) +
		statusSection("Plugins", append([]string{"Enabled plugins:", ""}, bulletList(n.get("enabled_plugins"))...)...) +
		statusSection("Data directory", "Node data directory: "+n.text("db_dir")) +
		statusSection("Config files", bulletList(n.get("config_files"))...) +
		statusSection("Log file(s)", bulletList(n.get("log_files"))...) +
		statusSection("Alarms", f.alarmLines()...) +
		statusSection("Memory", "Total memory used: "+size.format(f.number("mem_used")),
			"Calculation strategy: "+n.text("mem_calculation_strategy"),
			"Memory high watermark setting: computed to: "+size.format(f.number("mem_limit"))) +
		statusSection("File Descriptors",
			fmt.Sprintf("Total: %d, limit: %d", f.number("fd_used"), f.number("fd_total")),
			fmt.Sprintf("Sockets: %d, limit: %d", f.number("sockets_used"), f.number("sockets_total"))) +
		statusSection("Free Disk Space", "Low free disk space watermark: "+size.format(f.number("disk_free_limit")),
			"Free disk space: "+size.format(f.number("disk_free"))) +
		statusSection("Totals", fmt.Sprintf("Connection count: %v", o.at("object_totals.connections")),
			fmt.Sprintf("Queue count: %v", o.at("object_totals.queues")),
			fmt.Sprintf("Virtual host count: %d", vhosts)) +
		statusSection("Listeners", listeners...)
}
