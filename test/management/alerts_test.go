package management

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

const rulesFile = harness.PrometheusDir + "/alerts.yml"

// alertRule is a shipped rule.
type alertRule struct {
	Alert, Expr, For    string
	Labels, Annotations map[string]string
	cases               []alertCase
}

// alertCase is an element of testdata/alerts.yml, which explains the fields.
type alertCase struct {
	Fires, Queues, Quiet, Resolved string
	Labels                         map[string]string
	Series                         map[string]string
	At, Interval                   string
}

// alertRules returns the shipped rules with their cases.
func alertRules(t *testing.T) (all []alertRule) {
	cases := harness.ReadYAML[map[string][]alertCase](t, "testdata/alerts.yml")
	for _, g := range harness.ReadYAML[struct{ Groups []struct{ Rules []alertRule } }](t, rulesFile).Groups {
		for _, r := range g.Rules {
			r.cases = cases[r.Alert]
			delete(cases, r.Alert)
			all = append(all, r)
		}
	}
	if len(all) == 0 || len(cases) > 0 {
		t.Fatalf("%d rules; cases without a rule: %v", len(all), slices.Collect(maps.Keys(cases)))
	}
	return all
}

var metricInRule = regexp.MustCompile(`\b(rabbitmq_\w+)(?:[^"\w]|$)`)

func (r *alertRule) metrics() (names []string) {
	for _, m := range metricInRule.FindAllStringSubmatch(r.Expr+" "+r.Annotations["queues"], -1) {
		names = append(names, m[1])
	}
	return names
}

// TestAlertRulesAreComplete requires of each rule both kinds of cases, its annotations, and a row in the reference.
func TestAlertRulesAreComplete(t *testing.T) {
	reference, err := os.ReadFile("../../docs/reference/metrics.md")
	testkit.Check(t, err)
	for _, r := range alertRules(t) {
		for what, ok := range map[string]bool{
			"a case that fires":         slices.ContainsFunc(r.cases, func(c alertCase) bool { return c.Fires != "" }),
			"a case that stays quiet":   slices.ContainsFunc(r.cases, func(c alertCase) bool { return c.Quiet != "" }),
			"a severity":                r.Labels["severity"] != "",
			"a summary and a next_step": r.Annotations["summary"] != "" && r.Annotations["next_step"] != "",
			"a row in the reference":    strings.Contains(string(reference), "`"+r.Alert+"`"),
			"the name of its queue":     !strings.Contains(r.Expr, "rabbitmq_queue") || r.Annotations["queues"] != "",
		} {
			if !ok {
				t.Errorf("%s lacks %s", r.Alert, what)
			}
		}
		for _, c := range r.cases { // a misspelt series would make a quiet case pass
			for series := range c.Series {
				if name, _, _ := strings.Cut(series, "{"); name != "up" && !slices.Contains(r.metrics(), "rabbitmq_"+name) {
					t.Errorf("%s has a case with %s, which it does not use", r.Alert, name)
				}
			}
		}
	}
}

// TestAlertRulesUseScrapedMetrics checks the rules against what a node declares to the jobs of prometheus.yml.
func TestAlertRulesUseScrapedMetrics(t *testing.T) {
	s := servertest.Start(t, servertest.Options{Metrics: "127.0.0.1:0", Links: bothLinkPlugins})
	scraped := map[string]bool{}
	for _, path := range harness.ScrapeJobs(t) {
		for _, m := range regexp.MustCompile(`(?m)^# TYPE (\w+) (\w+)`).FindAllStringSubmatch(scrape(t, s, path), -1) {
			if scraped[m[1]] = true; m[2] == "histogram" {
				scraped[m[1]+"_bucket"], scraped[m[1]+"_count"], scraped[m[1]+"_sum"] = true, true, true
			}
		}
	}
	for _, r := range alertRules(t) {
		for _, name := range r.metrics() {
			if !scraped[name] {
				t.Errorf("%s uses %s, which no node exports, or which prometheus.yml does not scrape", r.Alert, name)
			}
		}
	}
}

// TestAlertRules runs the cases with promtool.
//
//tier:e2e
func TestAlertRules(t *testing.T) {
	promtool := func(arguments ...string) {
		if out, err := exec.Command(harness.PrometheusProgram(t, "promtool"), arguments...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", arguments[0], err, out)
		}
	}
	promtool("check", "config", harness.PrometheusDir+"/prometheus.yml")
	dir, arguments := t.TempDir(), []string{"test", "rules"}
	write := func(name string, content map[string]any) string {
		text, err := json.Marshal(content) // JSON is YAML
		testkit.Check(t, err)
		testkit.Check(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
		return filepath.Join(dir, name)
	}
	for _, r := range alertRules(t) {
		// Evaluating all rules for each case would take several times as long.
		rule := map[string]any{"alert": r.Alert, "expr": r.Expr, "for": cmp.Or(r.For, "0m"), "labels": r.Labels,
			"annotations": r.Annotations}
		file := write(r.Alert, map[string]any{"groups": []any{map[string]any{"name": "g", "rules": []any{rule}}}})
		for i, c := range r.cases {
			c.At, c.Interval = cmp.Or(c.At, "30m"), cmp.Or(c.Interval, "1m")
			arguments = append(arguments, write(fmt.Sprint(r.Alert, ".", i), map[string]any{"rule_files": []string{file},
				"evaluation_interval": c.Interval, "tests": []any{c.promtoolTest(&r)}}))
		}
	}
	promtool(arguments...)
}

func (c *alertCase) promtoolTest(r *alertRule) map[string]any {
	type object = map[string]any
	var input []object
	for series, values := range c.Series {
		input = append(input, object{"series": scrapedSeries(series), "values": values})
	}
	test := object{"name": r.Alert + ": " + c.Fires + c.Quiet + c.Resolved, "interval": c.Interval, "input_series": input}
	firing := fmt.Sprintf(`ALERTS{alertname=%q, alertstate="firing"}`, r.Alert)
	ever := fmt.Sprintf("count_over_time(%s[%s])", firing, c.At)
	expect := func(expr string, samples ...object) object {
		return object{"expr": expr + " # " + c.Quiet + c.Resolved, "eval_time": c.At, "exp_samples": samples}
	}
	switch {
	case c.Quiet != "":
		test["promql_expr_test"] = []object{expect(ever)}
	case c.Resolved != "":
		test["promql_expr_test"] = []object{expect(firing), expect("group("+ever+")", object{"labels": "{}", "value": 1})}
	default:
		labels, annotations := maps.Clone(r.Labels), maps.Clone(r.Annotations)
		maps.Copy(labels, c.Labels)
		if annotations["summary"] = c.Fires; annotations["queues"] != "" {
			annotations["queues"] = c.Queues
		}
		test["alert_rule_test"] = []object{{"alertname": r.Alert, "eval_time": c.At,
			"exp_alerts": []object{{"exp_labels": labels, "exp_annotations": annotations}}}}
	}
	return test
}

// scrapedSeries completes a series of a case.
func scrapedSeries(short string) string {
	name, labels, _ := strings.Cut(strings.TrimSuffix(short, "}"), "{")
	defaults := map[string]string{"instance": "a", "job": "leveret"}
	if strings.HasPrefix(name, "detailed_") {
		defaults["job"], defaults["vhost"] = "leveret-queues", "/"
	}
	for label, value := range defaults {
		if !strings.Contains(labels, label+"=") {
			labels = fmt.Sprintf("%s=%q,%s", label, value, labels)
		}
	}
	if name != "up" {
		name = "rabbitmq_" + name
	}
	return name + "{" + labels + "}"
}
