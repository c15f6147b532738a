package clients

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
)

// These metrics are drawn by the 40 panels of RabbitMQ's Grafana dashboard, RabbitMQ-Overview. Some
// metrics appear twice, because the dashboard shows them both as a single value and as a graph.
var (
	gaugeMetrics = strings.Fields(`queue_messages_ready queue_messages_unacked connections channels queues global_consumers global_publishers
		disk_space_available_bytes queue_messages_ready queue_messages_unacked connections channels queues`)
	counterMetrics = strings.Fields(`global_messages_received_total global_messages_delivered_total
		global_messages_received_total global_messages_routed_total global_messages_confirmed_total
		global_messages_redelivered_total global_messages_acknowledged_total global_messages_get_empty_total
		global_messages_delivered_consume_manual_ack_total global_messages_delivered_consume_auto_ack_total
		global_messages_delivered_get_manual_ack_total global_messages_delivered_get_auto_ack_total
		queues_declared_total queues_created_total queues_deleted_total
		channels_opened_total channels_closed_total connections_opened_total connections_closed_total`)
)

// identity selects the node, as the dashboard's variables do. Every query is joined with it.
const identity = `rabbitmq_identity_info{rabbitmq_cluster="rabbit@host",namespace="ours",rabbitmq_endpoint="aggregated"}`

func joinIdentity(expr string) string {
	return "(" + expr + ") * on (instance, job) group_left (rabbitmq_cluster, rabbitmq_node) " + identity
}

func perSecond(metric string) string { return joinIdentity("rate(rabbitmq_" + metric + "[1m])") }

// overviewQueries returns one query for each panel of RabbitMQ-Overview.
func overviewQueries() (all []string) {
	for _, name := range gaugeMetrics {
		all = append(all, "sum("+joinIdentity("rabbitmq_"+name)+")")
	}
	for _, name := range counterMetrics {
		all = append(all, "sum by (rabbitmq_node) ("+perSecond(name)+")")
	}
	sizes := func(suffix string) string { return "sum(" + perSecond("message_size_bytes"+suffix) + ")" }
	var ranges []string
	for _, bound := range []string{"100", "1000", "10000", "100000", "1000000", "10000000", "50000000", "100000000", "+Inf"} {
		ranges = append(ranges, sizes(`_bucket{le="`+bound+`"}`)+" / "+sizes("_count"))
	}
	return append(all,
		"count("+identity+")",
		"rabbitmq_erlang_uptime_seconds * on (instance, job) group_left (rabbitmq_version, erlang_version) "+joinIdentity("rabbitmq_build_info"),
		joinIdentity("rabbitmq_resident_memory_limit_bytes")+" - "+joinIdentity("rabbitmq_process_resident_memory_bytes"),
		perSecond("global_messages_unroutable_dropped_total")+" + "+perSecond("global_messages_unroutable_returned_total"),
		perSecond("global_messages_received_confirm_total")+" - "+perSecond("global_messages_confirmed_total"),
		perSecond("global_messages_delivered_consume_auto_ack_total")+" + "+perSecond("global_messages_delivered_consume_manual_ack_total"),
		sizes("_sum")+" / "+sizes("_count"),
		strings.Join(ranges, " and "))
}

var samplePattern = regexp.MustCompile(`(?m)^(rabbitmq_\w+)(?:\{(.*)\})? (\S+)$`)

// scrape returns the value of every series, keyed by its name and labels, including the labels that
// Prometheus adds.
func scrape(t *testing.T, addr string) map[string]string {
	t.Helper()
	text := apitest.Fetch(t, "http://"+addr+"/metrics")
	all := map[string]string{}
	for _, m := range samplePattern.FindAllStringSubmatch(text, -1) {
		all[fmt.Sprintf(`%s{instance="broker:15692",job="leveret",namespace="ours",%s}`, m[1], m[2])] = m[3]
	}
	return all
}

// publishOnce sends a message, and waits for its confirm.
func publishOnce(t *testing.T, url string) {
	t.Helper()
	ch := client.Open(t, url)
	defer ch.Close()
	ch.PublishTo("amq.fanout", "", false, amqp.Publishing{Body: []byte("message")})
}

// panel is a panel in a dashboard exported from Grafana, or the dashboard itself.
type panel struct {
	Targets []struct{ Expr string }
	Panels  []panel
}

// queries returns one query for p and for each nested panel. A query has data if any of the panel's
// targets has data.
func (p panel) queries() (all []string) {
	var lines []string
	for _, target := range p.Targets {
		lines = append(lines, "("+os.Expand(target.Expr, variableValue)+")")
	}
	if lines != nil {
		all = append(all, strings.Join(lines, " or "))
	}
	for _, inner := range p.Panels {
		all = append(all, inner.queries()...)
	}
	return all
}

// variableValue returns the value of a dashboard variable for a deployment with one node.
func variableValue(variable string) string {
	switch variable {
	case "rabbitmq_cluster":
		return "rabbit@host"
	case "namespace":
		return "ours"
	case "endpoint":
		return "aggregated"
	case "__interval", "__range", "__rate_interval":
		return "1m"
	}
	return ".*" // "All"
}

// dashboardQueries returns the queries of each dashboard in the directory LEVERET_DASHBOARDS, or
// overviewQueries if the variable is not set.
func dashboardQueries(t *testing.T) map[string][]string {
	t.Helper()
	dir := os.Getenv("LEVERET_DASHBOARDS")
	if dir == "" {
		return map[string][]string{"RabbitMQ-Overview": overviewQueries()}
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.json"))
	if err != nil || len(files) == 0 {
		t.Fatalf("LEVERET_DASHBOARDS=%s has no .json file (%v)", dir, err)
	}
	all := map[string][]string{}
	for _, file := range files {
		var dashboard panel
		text, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(text, &dashboard)
		}
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		all[filepath.Base(file)] = dashboard.queries()
	}
	return all
}

// TestDashboard evaluates the dashboard's queries with promtool, over scrapes that are 30 seconds
// apart, and checks that every panel has data.
func TestDashboard(t *testing.T) {
	s := servertest.Start(t, servertest.Options{NodeName: "rabbit@host", Metrics: "127.0.0.1:0"})
	before := scrape(t, s.MetricsAddr())
	publishOnce(t, s.URL())
	type object = map[string]any
	var series []object
	for name, value := range scrape(t, s.MetricsAddr()) {
		series = append(series, object{"series": name, "values": before[name] + " " + value + " " + value})
	}
	for name, queries := range dashboardQueries(t) {
		var tests []object
		for _, query := range queries {
			// the comparison with -Inf excludes NaN, the mean of no samples
			tests = append(tests, object{"expr": "count((" + query + ") > -Inf) > bool 0", "eval_time": "1m",
				"exp_samples": []object{{"labels": "{}", "value": 1}}})
		}
		missing := runPromtool(t, object{"tests": []object{{"interval": "30s", "input_series": series, "promql_expr_test": tests}}})
		empty := strings.Count(missing, "expr: ")
		t.Logf("%s: %d of %d panels have data", name, len(queries)-empty, len(queries))
		if len(queries) == 0 || missing != "" {
			t.Errorf("%s: panels without data:\n%s", name, missing)
		}
	}
}

// runPromtool runs promtool unit tests. It returns promtool's output if a test fails, and ""
// otherwise.
func runPromtool(t *testing.T, tests any) string {
	t.Helper()
	promtool, err := exec.Command("../prometheus.sh").Output()
	if err != nil {
		t.Fatalf("Prometheus' promtool is missing: %v (test/setup.sh fetches it)", err)
	}
	file := filepath.Join(t.TempDir(), "tests.yml") // JSON is valid YAML
	text, err := json.Marshal(tests)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(strings.TrimSpace(string(promtool)), "test", "rules", file).CombinedOutput()
	if err == nil {
		return ""
	}
	return string(out)
}
