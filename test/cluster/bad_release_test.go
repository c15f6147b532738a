package cluster

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const celeryGuide = "guides/celery.md"

// TestBadRelease follows the production checklist, the Celery guide and the shipped Prometheus files together. It
// changes only their host names, paths and the scrape interval. A release makes some orders fail, and after the
// rollback and two replays, each order must be charged exactly once.
//
//tier:e2e 5.6-classic
func TestBadRelease(t *testing.T) {
	testcluster.NeedProcesses(t, "Celery and Prometheus")
	for _, name := range []string{"5.2-classic", "5.2-quorum", "5.5-classic", "5.5-quorum", "5.5-native",
		"5.6-classic", "5.6-quorum", "5.6-native"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			version, queues, _ := strings.Cut(name, "-")
			testBadRelease(openShop(t, version, queues))
		})
	}
}

func testBadRelease(s *shop) {
	t := s.t
	s.order(1, 5)
	s.awaitFinished(5)
	for i := range s.nodes { // a reconnect, like the workers' events, must fire no alert
		s.shell(i, "leveret ctl close_all_connections test")
	}
	s.order(6, 7)
	s.awaitFinished(7)

	s.deploy("bad") // fails the even orders
	s.order(8, 9)
	s.awaitSeries(`rabbitmq_detailed_queue_messages_removed_total{queue="celery",reason="rejected"}`)
	s.order(10, 20)
	s.awaitFinished(20)
	s.awaitSeries(`ALERTS{alertname="LeveretQueueFailureRateHigh",queue="celery"}`)
	const unresolved = `rabbitmq_detailed_queue_unresolved_failures{queue="celery"}`
	s.awaitSeries(unresolved + " == 7")
	group := s.awaitOutput(s.guideCommand("Group failures"),
		`(?m)^([0-9a-f]{12})\t7\tcelery\tshop\.charge\tKeyError\('currency'\)\t`)[1]
	testkit.Equal(t, "failures", s.listed(s.guideCommand("List unresolved")), "8 10 12 14 16 18 20")

	s.deploy("good")
	replay := strings.Replace(s.guideCommand("[Replay]"), "GROUP", group, 1)
	expectText(t, s.shell(1, replay), "Replayed: 7.")
	expectText(t, s.shell(2, replay), "Replayed: 0.")
	s.awaitFinished(27)
	for _, order := range []string{"8", "20"} { // the second has had a countdown
		s.awaitOutput(strings.Replace(s.guideCommand("Show a task's"), "ID", "order-"+order, 1),
			`(?s)Task order-`+order+`: succeeded.* raised \(by celery@[^\n]*KeyError\('currency'\).*, in charge\n`+
				`.* replayed \(by \S+, from celery\.history\).* delivered [^\n]*user shop.* succeeded \(by celery@`)
	}
	expectText(t, s.shell(0, replay), "Replayed: 0.")
	testkit.Equal(t, "failures after the replay", s.listed(s.guideCommand("List unresolved")), "")
	s.awaitSeries(unresolved + " == 0")

	s.expectChargedOnce(20)
	s.expectNoAlertFired()
}

// shop is a Celery application on a production cluster. Its workers and Prometheus run on the machine of the balancer.
type shop struct {
	*production
	python string
	typed  *strings.Replacer // adapts a text of the manual
	worker harness.Process
}

const shopTasks = `
@app.task(name="shop.charge", ignore_result=True)
def charge(order):
    if os.environ["RELEASE"] == "bad" and order % 2 == 0:
        raise KeyError("currency")
    with open(os.path.dirname(__file__) + "/charges", "a") as charges:
        print(order, file=charges)
`

// openShop sets everything up, and deploys the good release. queues is classic, quorum for the guide's node
// configuration, or native for Celery's own settings for quorum queues.
func openShop(t *testing.T, celery, queues string) *shop {
	p := &production{t: t, nodes: prepareCluster(t, 3, ""), dir: t.TempDir(),
		balancer: prepareStandalone(t, testcluster.Reserve(t, 1), 0)}
	s := &shop{production: p, python: celeryPython(t, celery), typed: strings.NewReplacer("/etc/leveret", p.dir,
		"host1", p.nodes[0].NodeIP(), "host2", p.nodes[1].NodeIP(), "host3", p.nodes[2].NodeIP(), ": 15s", ": 1s")}
	p.writeCertificate()
	p.writeFile(filepath.Join(p.dir, "cluster.secret"), "a long random string\n")
	for i, n := range p.nodes {
		if p.configure(i); queues == "quorum" {
			n.appendConfig(s.block("## Quorum queues", "ini"))
		}
		n.Launch()
	}
	for _, n := range p.nodes {
		n.Await()
	}
	s.startPrometheus()
	p.awaitVoters()

	const connect = "### Connect to a production cluster"
	s.shell(0, s.block(connect, "sh"))
	s.shell(0, s.block("## Quick start", "sh"))
	program := "import os\nfrom celery import Celery\n" + s.block("## Configure Celery", "python") + s.block(connect, "python")
	if queues == "native" {
		program += s.block("## Quorum queues", "python")
	}
	p.writeFile(filepath.Join(p.dir, "shop.py"), program+shopTasks)
	s.deploy("good")
	kind := strings.Replace(queues, "native", "quorum", 1)
	expectText(t, s.shell(0, "leveret ctl list_queues name type"), "\ncelery\t"+kind+"\n")
	return s
}

// celeryPython returns an interpreter that has a version of Celery.
func celeryPython(t *testing.T, version string) string {
	python := "/usr/bin/python3"
	if env, ok := map[string]string{"5.5": "celery-5.5", "5.6": "celery"}[version]; ok {
		dir, err := exec.Command("../conda.sh", env).Output()
		if err != nil {
			t.Fatalf("test/conda.sh: %v; run test/setup.sh first", err)
		}
		python = strings.TrimSpace(string(dir)) + "/python"
	}
	got, err := exec.Command(python, "-c", "import celery; print(celery.__version__)").CombinedOutput()
	if err != nil || !strings.HasPrefix(string(got), version+".") {
		t.Fatalf("%s lacks Celery %s: %v: %s", python, version, err, got)
	}
	return python
}

// block returns the first code block in a language under a heading of the Celery guide.
func (s *shop) block(heading, language string) string {
	s.t.Helper()
	_, code, found := strings.Cut(docSection(s.t, celeryGuide, heading), "```"+language+"\n")
	if !found {
		s.t.Fatalf("%s has no %s block under %q", celeryGuide, language, heading)
	}
	code, _, _ = strings.Cut(code, "```")
	return s.typed.Replace(code)
}

// guideCommand returns the command in the row of the guide's table whose goal begins with the given words.
func (s *shop) guideCommand(goal string) string {
	s.t.Helper()
	row := regexp.MustCompile(`(?m)^\| ` + regexp.QuoteMeta(goal) + "[^|]*\\| `([^`]+)`")
	m := row.FindStringSubmatch(docSection(s.t, celeryGuide, "## Replace Flower"))
	if m == nil {
		s.t.Fatalf("%s has no command for %q", celeryGuide, goal)
	}
	return "leveret queues " + m[1]
}

// shell runs a script on node i, and returns its output.
func (s *shop) shell(i int, script string) string {
	s.t.Helper()
	n := s.nodes[i]
	prelude := fmt.Sprintf("export LEVERET_DATA_DIR=%q; leveret() { %q \"$@\"; }\n", n.Dir(), harness.Command(s.t).Path)
	output, err := n.StartCLI(harness.Program{Binary: "sh", Arguments: []string{"-ec", prelude + script}})()
	if err != nil {
		s.t.Fatalf("node %d: %s: %v: %s", i, script, err, output)
	}
	return output
}

// start runs a program until the end of the test at the latest, and prints its output if the test fails.
func (s *shop) start(p harness.Program) harness.Process {
	var output strings.Builder
	p.Output = &output
	process, err := s.balancer.Execute(p)
	testkit.Check(s.t, err)
	s.t.Cleanup(func() {
		_ = process.Signal(syscall.SIGKILL) // fails if it has exited
		if <-process.Done(); s.t.Failed() {
			s.t.Logf("output of %s %v:\n%s", p.Binary, p.Environ, &output)
		}
	})
	return process
}

// deploy replaces the worker, after a warm shutdown.
func (s *shop) deploy(release string) {
	if s.worker != nil {
		testkit.Check(s.t, s.worker.Signal(syscall.SIGTERM))
		if !harness.Wait(s.worker, testkit.WaitLimit) {
			s.t.Fatal("the worker does not stop")
		}
	}
	s.worker = s.start(harness.Program{Binary: s.python, Environ: []string{"RELEASE=" + release, "PYTHONPATH=" + s.dir,
		"C_FORCE_ROOT=1"}, Arguments: strings.Fields("-m celery -A shop worker --concurrency 1 -l INFO")})
	eventually(s.t, "the worker consumes", func() bool {
		return strings.Contains(s.shell(0, "leveret ctl list_queues name consumers"), "\ncelery\t1\n")
	})
}

// order sends the tasks of some orders. The last one has a countdown.
func (s *shop) order(first, last int) {
	s.t.Helper()
	program := fmt.Sprintf(`import sys; sys.path.insert(0, %q); import shop
for n in range(%d, %d + 1):
    shop.charge.apply_async([n], task_id=f"order-{n}", headers={"order": str(n)}, countdown=1 if n == %[3]d else None)`,
		s.dir, first, last)
	output, err := s.balancer.StartCLI(harness.Program{Binary: s.python, Arguments: []string{"-c", program}})()
	if err != nil {
		s.t.Fatal(err, output)
	}
}

var taskOfOrder = regexp.MustCompile(`\border-(\d+)\b`)

// listed returns the sorted numbers of the orders whose tasks a command lists.
func (s *shop) listed(command string) string {
	return sortedNumbers(taskOfOrder.FindAllStringSubmatch(s.shell(2, command), -1))
}

func sortedNumbers(matches [][]string) string {
	var all []int
	for _, m := range matches {
		n, _ := strconv.Atoi(m[1]) // the patterns match only digits
		all = append(all, n)
	}
	slices.Sort(all)
	return strings.Trim(fmt.Sprint(all), "[]")
}

// awaitOutput repeats a command until its output matches a pattern, and returns the submatches.
func (s *shop) awaitOutput(command, pattern string) (match []string) {
	s.t.Helper()
	testkit.Await(s.t, command+" prints "+pattern, func() string { return s.shell(2, command) }, func(output string) bool {
		match = regexp.MustCompile(pattern).FindStringSubmatch(output)
		return match != nil
	})
	return match
}

// awaitFinished waits until the history has the given number of runs, each with the result from its worker's event.
func (s *shop) awaitFinished(runs int) {
	s.t.Helper()
	s.awaitOutput("leveret queues list_tasks celery.history --silent",
		fmt.Sprintf(`^(.*\tcelery\t(succeeded|raised)\t.*\n){%d}$`, runs))
}

// expectChargedOnce waits until no task is left, and checks the charges of the orders from 1 to last.
func (s *shop) expectChargedOnce(last int) {
	s.t.Helper()
	eventually(s.t, "the queue is empty", func() bool {
		return strings.Contains(s.shell(0, "leveret ctl list_queues name messages"), "\ncelery\t0\n")
	})
	charges, err := os.ReadFile(filepath.Join(s.dir, "charges"))
	testkit.Check(s.t, err)
	var want []string
	for n := range last {
		want = append(want, strconv.Itoa(n+1))
	}
	got := sortedNumbers(regexp.MustCompile(`(\d+)`).FindAllStringSubmatch(string(charges), -1))
	testkit.Equal(s.t, "charged orders", got, strings.Join(want, " "))
}

// startPrometheus follows the comment in prometheus.yml.
func (s *shop) startPrometheus() {
	for to, from := range map[string]string{"prometheus.yml": harness.PrometheusDir + "/prometheus.yml",
		"alerts.yml": harness.PrometheusDir + "/alerts.yml", "leveret-ca.pem": filepath.Join(s.dir, "ca.pem")} {
		text, err := os.ReadFile(from)
		testkit.Check(s.t, err)
		s.writeFile(filepath.Join(s.dir, to), s.typed.Replace(string(text)))
		for _, m := range regexp.MustCompile(`(?m)^#   (leveret .*)`).FindAllStringSubmatch(string(text), -1) {
			s.shell(0, "echo a-password | "+m[1])
		}
	}
	s.writeFile(filepath.Join(s.dir, "leveret-password"), "a-password\n")
	s.start(harness.Program{Binary: harness.PrometheusProgram(s.t, "prometheus"), Arguments: []string{
		"--config.file", filepath.Join(s.dir, "prometheus.yml"), "--storage.tsdb.path", filepath.Join(s.dir, "tsdb"),
		"--web.listen-address", s.balancer.ClientIP() + ":9090"}})
}

func (s *shop) askPrometheus(path string) (string, error) {
	return apitest.Client{}.Try("GET", "http://"+s.balancer.ClientIP()+":9090/api/v1/"+path, "")
}

// query returns the labels of the series that an expression selects.
func (s *shop) query(expr string) (series []map[string]string, err error) {
	var response struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	body, err := s.askPrometheus("query?query=" + url.QueryEscape(expr))
	if err == nil {
		err = json.Unmarshal([]byte(body), &response)
	}
	for _, r := range response.Data.Result {
		series = append(series, r.Metric)
	}
	return series, err
}

func (s *shop) awaitSeries(expr string) {
	s.t.Helper()
	eventually(s.t, "Prometheus has "+expr, func() bool {
		series, _ := s.query(expr) // fails until Prometheus has started
		return len(series) > 0
	})
}

// expectNoAlertFired checks that Prometheus scrapes all targets and evaluates all rules, and that no alert has fired.
// The test is shorter than the delay of the alerts about its failures, which therefore only become pending.
func (s *shop) expectNoAlertFired() {
	s.t.Helper()
	after := func(series string) string {
		return fmt.Sprintf("timestamp(%s) > %f", series, float64(time.Now().UnixMilli())/1000)
	}
	s.awaitSeries("count(up == 1 and " + after("up") + ") == 6")
	s.awaitSeries(after(`ALERTS{alertname="LeveretQueueFailureRateHigh"}`))
	s.awaitSeries(`count(rabbitmq_certificate_expiry_timestamp_seconds) == 9`)
	s.awaitSeries(`count(ALERTS{alertname="LeveretBackupMissing",alertstate="pending"}) == 3`)
	fired, err := s.query(`count_over_time(ALERTS{alertstate="firing"}[1h])`)
	if err != nil || len(fired) > 0 {
		s.t.Errorf("alerts that have fired: %v, %v", fired, err)
	}
	if rules, err := s.askPrometheus("rules"); err != nil || strings.Contains(rules, `"health":"err"`) {
		s.t.Errorf("a rule fails: %v: %s", err, rules)
	}
}
