package management

import (
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server"
	"github.com/leveretmq/leveret/server/servertest"
)

// scrape returns the response body of a metrics endpoint.
func scrape(t *testing.T, s *server.Server, path string) string {
	t.Helper()
	return apitest.Fetch(t, "http://"+s.MetricsAddr()+path)
}

// startWithTraffic starts a broker and generates some traffic.
func startWithTraffic(t *testing.T) *server.Server {
	t.Helper()
	s := servertest.Start(t, servertest.Options{NodeName: "rabbit@host", Metrics: "127.0.0.1:0"})
	ch := client.Open(t, s.URL())
	if err := ch.Confirm(false); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"plain", "o\"dd\\"} {
		ch.Declare(name, true, nil)
		for range 3 {
			ch.PublishTo("", name, false,
				amqp.Publishing{Body: []byte("four")})
		}
	}
	if _, ok, err := ch.Get("plain", false); !ok || err != nil {
		t.Fatal(ok, err)
	}
	return s
}

func TestMetrics(t *testing.T) {
	s := startWithTraffic(t)
	for path, lines := range map[string][]string{
		"/metrics": {
			"rabbitmq_queue_messages_ready 5", "rabbitmq_queue_messages_unacked 1", "rabbitmq_queue_messages 6", "rabbitmq_queues 2",
			"rabbitmq_connections 1", "rabbitmq_channels 1", "rabbitmq_consumers 0", "rabbitmq_connections_opened_total 1",
			`rabbitmq_global_messages_received_total{protocol="amqp091"} 6`, `rabbitmq_global_messages_received_confirm_total{protocol="amqp091"} 6`,
			`rabbitmq_global_messages_confirmed_total{protocol="amqp091"} 6`, `rabbitmq_global_publishers{protocol="amqp091"} 1`,
			`rabbitmq_global_messages_delivered_get_manual_ack_total{protocol="amqp091",queue_type="rabbit_classic_queue"} 1`,
			"rabbitmq_channel_get_ack_total 1", "rabbitmq_channel_messages_published_total 6", "rabbitmq_queue_messages_bytes 24",
			"rabbitmq_alarms_memory_used_watermark 0", `rabbitmq_auth_attempts_succeeded_total{protocol="amqp091"} 1`,
		},
		"/metrics/per-object": {
			`rabbitmq_queue_messages_ready{vhost="/",queue="plain"} 2`, `rabbitmq_queue_messages_ready{vhost="/",queue="o\"dd\\"} 3`,
			`rabbitmq_queue_messages_published_total{queue_vhost="/",queue="plain"} 3`,
		},
		"/metrics/detailed?family=queue_coarse_metrics":                   {`rabbitmq_detailed_queue_messages{vhost="/",queue="plain"} 3`},
		"/metrics/detailed?family=channel_queue_exchange_metrics":         {`rabbitmq_detailed_queue_messages_published_total{queue_vhost="/",queue="plain"} 3`},
		"/metrics/detailed?family=queue_metrics":                          {`rabbitmq_detailed_queue_consumer_utilisation{vhost="/",queue="plain"} 0`},
		"/metrics/detailed?family=exchange_metrics":                       {`rabbitmq_detailed_exchange_messages_published_total{vhost="/",exchange=""} 6`},
		"/metrics/detailed?family=exchange_bindings":                      {`rabbitmq_cluster_exchange_bindings{vhost="/",exchange="amq.direct",type="direct"} 0`},
		"/metrics/detailed?family=vhost_status":                           {`rabbitmq_cluster_vhost_status{vhost="/"} 1`},
		"/metrics/detailed?family=queue_coarse_metrics&vhost=other":       {"# TYPE rabbitmq_detailed_queue_messages gauge"},
		"/metrics/detailed?family=connection_churn_metrics&family=nosuch": {"rabbitmq_detailed_queues_created_total 2"},
	} {
		text := scrape(t, s, path)
		for _, line := range lines {
			if !strings.Contains(text, "\n"+line+"\n") && !strings.HasPrefix(text, line+"\n") {
				t.Errorf("%s does not contain %s", path, line)
			}
		}
	}
	if text := scrape(t, s, "/metrics/detailed?family=queue_coarse_metrics&vhost=other"); strings.Contains(text, "plain") {
		t.Error("the vhost filter let a queue of another virtual host through")
	}
	channels := "/metrics/detailed?family=channel_exchange_metrics&vhost="
	other, own := scrape(t, s, channels+"other"), scrape(t, s, channels+"/")
	if strings.Contains(other, `channel="`) || !strings.Contains(own, `(1)",vhost="/"} 6`) {
		t.Errorf("the vhost filter selects the wrong channels: %s%s", other, own)
	}
	if text := scrape(t, s, "/metrics"); !strings.Contains(text, "\ngo_goroutines ") || !strings.Contains(text, "\nprocess_") {
		t.Error("the Go runtime or process metrics are missing")
	}
}

// labelsOf returns, for each metric, the ordered label names of each of its samples.
func labelsOf(t *testing.T, text string) map[string][]string {
	t.Helper()
	all := map[string][]string{}
	for _, line := range strings.Split(text, "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		name, labels, _ := strings.Cut(line[:strings.LastIndexByte(line, ' ')], "{")
		var names []string
		for _, l := range labelName.FindAllStringSubmatch(labels, -1) {
			names = append(names, l[1])
			if strings.HasPrefix(l[1], "rabbitmq_") && l[2] == "" {
				t.Errorf("an empty label in %s", line)
			}
		}
		all[name] = append(all[name], strings.Join(names, " "))
	}
	return all
}

var labelName = regexp.MustCompile(`(\w+)="((?:[^"\\]|\\.)*)"`)

// TestRecordedMetrics checks that each RabbitMQ metric that applies to Leveret has RabbitMQ's name,
// type and labels. Each endpoint must have exactly one identity sample, because RabbitMQ's
// dashboards join every sample with it.
func TestRecordedMetrics(t *testing.T) {
	raw, err := testdata.ReadFile("testdata/metrics.txt")
	if err != nil {
		t.Fatal(err)
	}
	s := startWithTraffic(t)
	var path, text string
	var samples map[string][]string
	for _, line := range strings.Split(strings.TrimSpace(string(raw)), "\n") {
		switch {
		case line == "" || line[0] == '#':
			continue
		case line[0] == '[':
			path = strings.Trim(line, "[]")
			text = scrape(t, s, path)
			samples = labelsOf(t, text)
			if n := len(samples["rabbitmq_identity_info"]); n != 1 {
				t.Errorf("%s: %d identities", path, n)
			}
			continue
		}
		family := strings.SplitN(line+" ", " ", 3)
		name, kind, labels := family[0], family[1], strings.TrimSpace(family[2])
		if !strings.Contains(text, "# TYPE "+name+" "+kind+"\n") || len(samples[name]) == 0 {
			t.Errorf("%s: no sample of %s, %s", path, name, kind)
		}
		for _, got := range samples[name] {
			if name == "rabbitmq_identity_info" {
				got = strings.TrimSuffix(got, " rabbitmq_endpoint") // added in RabbitMQ 4
			}
			if got != labels {
				t.Errorf("%s: %s has the labels %q, want %q", path, name, got, labels)
				break
			}
		}
	}
}

var sampleLine = regexp.MustCompile(`^[a-zA-Z_:][a-zA-Z0-9_:]*(\{[a-zA-Z_][a-zA-Z0-9_]*="(?:[^"\\]|\\.)*"(?:,[a-zA-Z_][a-zA-Z0-9_]*="(?:[^"\\]|\\.)*")*\})? (?:[-+.0-9eE]+|NaN|[+-]Inf)$`)

// TestExposition checks the syntax of every line, and that no metric family appears twice.
func TestExposition(t *testing.T) {
	s := startWithTraffic(t)
	for _, path := range []string{"/metrics", "/metrics/per-object", "/metrics/detailed?family=queue_metrics&family=channel_queue_metrics&family=channel_metrics",
		"/metrics/detailed?family=queue_consumer_count&family=queue_metrics"} {
		text, seen := scrape(t, s, path), map[string]bool{}
		for _, line := range strings.Split(strings.TrimSuffix(text, "\n"), "\n") {
			family, is := strings.CutPrefix(line, "# TYPE ")
			switch {
			case is && seen[family]:
				t.Errorf("%s: %s twice", path, line)
			case is:
				seen[family] = true
			case !strings.HasPrefix(line, "# HELP ") && !sampleLine.MatchString(line):
				t.Errorf("%s: %q", path, line)
			}
		}
		// Ignore the lint findings. They concern RabbitMQ's metric names, which must not change.
		if _, err := promlint.New(strings.NewReader(text)).Lint(); err != nil {
			t.Errorf("%s: Prometheus cannot read it: %v", path, err)
		}
	}
}
