package metrics

import (
	"flag"
	"fmt"
	"maps"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/service/link"
)

var update = flag.Bool("update", false, "rewrite the generated tables of the metrics reference")

const referencePath = "../../docs/reference/metrics.md"

var (
	// generatedTable matches a comment with the prefixes of a table's metrics, and that table.
	generatedTable = regexp.MustCompile(`<!-- generated: (.+) -->\n(\n\|.*)*`)
	typeAndHelp    = regexp.MustCompile(`# TYPE (\w+) (\w+)\n(?:# HELP \w+ (.*))?`)
	// The process_* metrics depend on the operating system, so the page may list more of them.
	metricName = regexp.MustCompile(`\b(rabbitmq|go)_\w*[a-z]\b`)
	labelName  = regexp.MustCompile(`^rabbitmq_(version|node|cluster|cluster_permanent_id|endpoint)$`)
)

// TestMetricsReference checks that the tables of docs/reference/metrics.md match the exporter, and that the page names
// all exported metrics and no others. With -update, it rewrites the tables.
func TestMetricsReference(t *testing.T) {
	raw, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	got := strings.ReplaceAll(string(raw), "\r\n", "\n") // Git may check out CRLF on Windows
	rows := metricRows(t)
	tables, want := generatedTable.FindAllStringSubmatch(got, -1), got
	bodies := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		prefixes := tableOf(name, tables)
		bodies[prefixes] += "\n" + rows[name]
		if prefixes == "" && !strings.Contains(generatedTable.ReplaceAllString(got, ""), "`"+name+"`") {
			t.Errorf("docs/reference/metrics.md lacks %s; add its prefix to the comment above a table", name)
		}
	}
	for _, m := range tables {
		const header = "| Metric | Type | Description | Family |\n|---|---|---|---|"
		want = strings.Replace(want, m[0], "<!-- generated: "+m[1]+" -->\n\n"+header+bodies[m[1]], 1)
	}
	for _, name := range metricName.FindAllString(want, -1) {
		if rows[strings.Replace(name, "_detailed_", "_", 1)] == "" && !labelName.MatchString(name) {
			t.Errorf("docs/reference/metrics.md names the metric %s, which does not exist", name)
		}
	}
	if *update {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if got != want {
		t.Error(`docs/reference/metrics.md is out of date; run "go generate ./mgmt/metrics"`)
	}
}

// tableOf returns the prefixes of the table that has the longest prefix of a metric's name, or "" if none has one.
func tableOf(name string, tables [][]string) string {
	for ; name != ""; name = name[:len(name)-1] {
		for _, m := range tables {
			if rest, ok := strings.CutPrefix(name, "rabbitmq_"); ok && slices.Contains(strings.Fields(m[1]), rest) {
				return m[1]
			}
		}
	}
	return ""
}

// metricRows scrapes every endpoint of an idle broker, and returns the table row of each metric by its name.
func metricRows(t *testing.T) map[string]string {
	t.Helper()
	b := brokertest.Open(t, broker.Options{})
	defer b.Close()
	e := NewExporter(Sources{
		Broker:      b,
		Clients:     new(frontend.Registry),
		Resources:   func() Resources { return Resources{} },
		Uptime:      func() time.Duration { return 0 },
		OpenFiles:   func() int { return 0 },
		MaxFiles:    func() int64 { return 0 },
		Logins:      func() []frontend.LoginCounts { return nil },
		Utilisation: func(*broker.QueueView) float64 { return 0 },
		Links:       func() ([]link.Status, link.Plugins) { return nil, link.Plugins{Shovel: true, Federation: true} },
		MessageAge:  func(uint64, uint64, int64) float64 { return 0 },
	})
	var out strings.Builder
	e.WriteAggregated(&out, Unrestricted())
	e.WritePerObject(&out, Unrestricted())
	e.WriteMemoryBreakdown(&out)
	e.WriteProcess(&out, httptest.NewRequestWithContext(t.Context(), "GET", "/metrics", nil))
	families := map[string][]string{}
	for _, f := range detailedFamilies {
		start := out.Len()
		e.WriteDetailed(&out, Unrestricted(), []string{f.name}, nil)
		own, _, _ := strings.Cut(out.String()[start:], "# TYPE rabbitmq_build_info") // ends every response
		for _, m := range typeAndHelp.FindAllStringSubmatch(strings.ReplaceAll(own, "_detailed_", "_"), -1) {
			families[m[1]] = append(families[m[1]], "`"+f.name+"`")
		}
	}
	rows := map[string]string{}
	for _, m := range typeAndHelp.FindAllStringSubmatch(strings.ReplaceAll(out.String(), "_detailed_", "_"), -1) {
		rows[m[1]] = fmt.Sprintf("| `%s` | %s | %s | %s |", m[1], m[2], m[3], strings.Join(families[m[1]], ", "))
	}
	return rows
}
