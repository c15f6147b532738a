package metrics

import (
	"crypto/rand"
	"log/slog"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/frontend"
	"github.com/leveretmq/leveret/link"
)

// TestMetricsAreDocumented checks that docs/reference/metrics.md lists every exported
// metric with its type, and that the reference and the alert rules name no other metrics.
func TestMetricsAreDocumented(t *testing.T) {
	exported := exportedMetrics(t)
	reference, _, _ := strings.Cut(manualPage(t), "\n## Families of the detailed endpoint\n")
	for name := range exported {
		if !strings.Contains(reference, "`"+strings.Replace(name, "_detailed_", "_", 1)+"`") {
			t.Errorf("metric %s is missing from docs/reference/metrics.md", name)
		}
	}
	for _, m := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (\\w+) \\|").FindAllStringSubmatch(reference, -1) {
		if kind, exists := exported[m[1]]; exists && kind != m[2] {
			t.Errorf("docs/reference/metrics.md gives %s the type %s, want %s", m[1], m[2], kind)
		}
	}
	// The process_* metrics depend on the operating system, so the page may list more of them.
	labels := regexp.MustCompile(`^rabbitmq_(version|node|cluster|cluster_permanent_id|endpoint)$`)
	text := reference + manualSection(t, "Alert rules")
	for _, name := range regexp.MustCompile(`\b(rabbitmq|go)_\w+`).FindAllString(text, -1) {
		if exported[name] == "" && !labels.MatchString(name) {
			t.Errorf("docs/reference/metrics.md names the metric %s, which does not exist", name)
		}
	}
}

// TestDetailedFamiliesAreDocumented checks that docs/reference/metrics.md lists exactly the families of
// /metrics/detailed.
func TestDetailedFamiliesAreDocumented(t *testing.T) {
	_, table, _ := strings.Cut(manualSection(t, "Families of the detailed endpoint"), "\n|")
	documented := map[string]bool{}
	for _, m := range regexp.MustCompile("`(\\w+)`").FindAllStringSubmatch(table, -1) {
		documented[m[1]] = true
	}
	for _, f := range detailedFamilies {
		if !documented[f.name] {
			t.Errorf("family %s is missing from docs/reference/metrics.md", f.name)
		}
		delete(documented, f.name)
	}
	for name := range documented {
		t.Errorf("docs/reference/metrics.md names the family %s, which does not exist", name)
	}
}

func manualPage(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// manualSection returns the text under a second-level heading of docs/reference/metrics.md.
func manualSection(t *testing.T, heading string) string {
	t.Helper()
	_, section, found := strings.Cut(manualPage(t), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("docs/reference/metrics.md has no section %q", heading)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}

// exportedMetrics scrapes every endpoint of an idle broker, and returns the type of each metric by
// its name.
func exportedMetrics(t *testing.T) map[string]string {
	t.Helper()
	b, err := broker.Open(broker.Options{Meta: nopMeta{}, Clock: wallClock{}, Rand: rand.Reader,
		Logger: slog.New(slog.DiscardHandler), NodeName: "test"})
	if err != nil {
		t.Fatal(err)
	}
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
	e.WriteAggregated(&out)
	e.WritePerObject(&out)
	e.WriteMemoryBreakdown(&out)
	e.WriteProcess(&out, httptest.NewRequestWithContext(t.Context(), "GET", "/metrics", nil))
	for _, f := range detailedFamilies {
		e.WriteDetailed(&out, []string{f.name}, nil)
	}
	types := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (\w+) (\w+)$`).FindAllStringSubmatch(out.String(), -1) {
		types[m[1]] = m[2]
	}
	return types
}

type nopMeta struct{}

func (nopMeta) Load(func(key, value []byte) error) error { return nil }
func (nopMeta) Commit([]meta.Change) error               { return nil }

type wallClock struct{}

func (wallClock) Now() time.Time { return time.Now() }

func (wallClock) AfterFunc(d time.Duration, f func()) func() bool { return time.AfterFunc(d, f).Stop }
