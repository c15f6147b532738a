package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

const alertMinutes = 25 // longer than most rules wait

// alertTests collects promtool tests of the shipped rules, whose input is scraped from real nodes. The suite
// management has the cases of each single rule.
type alertTests struct {
	t     *testing.T
	nodes []*node
	rules string
	jobs  map[string]string // the path and query of each scrape job
	tests []map[string]any
}

func newAlertTests(t *testing.T, nodes []*node) *alertTests {
	rules, err := os.ReadFile(harness.PrometheusDir + "/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	return &alertTests{t: t, nodes: nodes, rules: string(rules), jobs: harness.ScrapeJobs(t)}
}

var metricSample = regexp.MustCompile(`(?m)^(rabbitmq_\w+)(?:\{(.*)\})? (\S+)$`)

// scrape returns the series that the rules use, as Prometheus would store them.
func (a *alertTests) scrape() map[string]string {
	series := map[string]string{}
	for i, n := range a.nodes {
		for job, path := range a.jobs {
			target := fmt.Sprintf(`instance="n%d:15692",job=%q`, i, job)
			if series["up{"+target+"}"] = "0"; !n.Alive() {
				continue
			}
			series["up{"+target+"}"] = "1"
			for _, m := range metricSample.FindAllStringSubmatch(string(n.get(":15692"+path)), -1) {
				if strings.Contains(a.rules, m[1]) {
					series[m[1]+"{"+target+","+m[2]+"}"] = m[3]
				}
			}
		}
	}
	return series
}

// expect adds a test in which the present state lasts for alertMinutes. Exactly the named alerts
// must then fire.
func (a *alertTests) expect(name string, alerts ...string) {
	series := a.scrape()
	a.expectOver(name, func() map[string]string { return series }, alerts...)
}

// expectOver is like expect, and calls next for the series of each minute.
func (a *alertTests) expectOver(name string, next func() map[string]string, alerts ...string) {
	values := map[string][]string{}
	for minute := range alertMinutes + 1 {
		for series, value := range next() {
			for len(values[series]) < minute {
				values[series] = append(values[series], "_")
			}
			values[series] = append(values[series], value)
		}
	}
	type object = map[string]any
	var input, firing []object
	for series, all := range values {
		input = append(input, object{"series": series, "values": strings.Join(all, " ")})
	}
	for _, alert := range alerts {
		name, queue, _ := strings.Cut(alert, " ")
		labels := fmt.Sprintf(`alertname="Leveret%s"`, name)
		if queue != "" {
			labels += fmt.Sprintf(",queue=%q", queue)
		}
		firing = append(firing, object{"labels": "{" + labels + "}", "value": 1})
	}
	a.tests = append(a.tests, object{"name": name, "interval": "1m", "input_series": input,
		"promql_expr_test": []object{{"eval_time": fmt.Sprint(alertMinutes, "m"), "exp_samples": firing,
			"expr": `group by (alertname, queue) (ALERTS{alertstate="firing"}) # ` + name}}})
}

// run runs the collected tests.
func (a *alertTests) run() {
	t := a.t
	dir := t.TempDir()
	text, err := json.Marshal(map[string]any{"rule_files": []string{"alerts.yml"}, "tests": a.tests}) // JSON is YAML
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{"alerts.yml": a.rules, "tests.yml": string(text)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	promtool := exec.Command(harness.PrometheusProgram(t, "promtool"), "test", "rules", filepath.Join(dir, "tests.yml"))
	if out, err := promtool.CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}
