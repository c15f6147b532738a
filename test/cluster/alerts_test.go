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
)

const (
	prometheusDir = "../../deploy/prometheus"
	alertMinutes  = 25 // longer than any rule waits
)

// alertTests collects promtool tests of the shipped rules, whose input is scraped from real nodes.
type alertTests struct {
	t     *testing.T
	nodes []*node
	rules string
	jobs  map[string]string // the path and query of each scrape job
	tests []map[string]any
}

func newAlertTests(t *testing.T, nodes []*node) *alertTests {
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(prometheusDir, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	a := &alertTests{t: t, nodes: nodes, rules: read("alerts.yml"), jobs: map[string]string{}}
	job := regexp.MustCompile(`job_name: (\S+)\s+metrics_path: (\S+)(?:\s+params:\s+family: \[(.*)\])?`)
	for _, m := range job.FindAllStringSubmatch(read("prometheus.yml"), -1) {
		if a.jobs[m[1]] = m[2]; m[3] != "" {
			a.jobs[m[1]] += "?family=" + strings.ReplaceAll(m[3], ", ", "&family=")
		}
	}
	for _, rule := range strings.Split(a.rules, "- alert: ")[1:] {
		expectText(t, rule, "severity: ", "summary: ", "next_step: ")
	}
	return a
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
	for _, metric := range regexp.MustCompile(`rabbitmq_\w+`).FindAllString(a.rules, -1) {
		if !strings.Contains(fmt.Sprint(series), metric+"{") && len(a.tests) == 0 {
			a.t.Errorf("the rules use %s, which the scrape jobs do not supply", metric)
		}
	}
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

// run checks the configuration and runs the collected tests.
func (a *alertTests) run() {
	t := a.t
	promtool, err := exec.Command("../prometheus.sh").Output()
	if err != nil {
		t.Fatalf("Prometheus' promtool is missing: %v (test/setup.sh fetches it)", err)
	}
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
	for _, arguments := range [][]string{
		{"check", "config", filepath.Join(prometheusDir, "prometheus.yml")},
		{"test", "rules", filepath.Join(dir, "tests.yml")},
	} {
		if out, err := exec.Command(strings.TrimSpace(string(promtool)), arguments...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", arguments[0], err, out)
		}
	}
}
