package clients

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

// TestStreamClients runs its parts concurrently without t.Parallel, because they mostly wait, and
// would otherwise take all of the few slots for parallel tests.
func TestStreamClients(t *testing.T) {
	t.Parallel()
	var parts sync.WaitGroup
	parts.Go(func() { t.Run("go-suite", checkGoStreamSuite) })
	parts.Go(func() { t.Run("js-suite", checkJSStreamSuite) })
	parts.Go(func() { t.Run("both-protocols", checkBothProtocols) })
	parts.Wait()
}

// A streamSuite is the test suite of a stream client library. These suites mostly sleep, expect
// RabbitMQ's default ports, and close all connections of a broker. So they run in concurrent shards,
// each with a broker in a network namespace of its own.
type streamSuite struct {
	dir    string
	config string // the broker's configuration
	shards int
	units  []string // what can be run separately
	// run runs some units. It must not call Fatal, because shards run on other goroutines.
	run func(b *harness.Broker, units []string) ([]specResult, error)
	// passes is the number of specs that must pass. It changes only with the library's version.
	passes int
	// excluded gives the reason for each spec that does not run.
	excluded map[string]string
}

type specResult struct {
	unit, name string
	failure    string // empty if the spec has passed
}

// maxRepeated is the number of failed units that get a second attempt, after all shards have
// finished. Some specs sleep for a fixed time and then expect a result, which a busy machine can miss.
const maxRepeated = 3

func (s *streamSuite) check(t *testing.T) {
	t.Helper()
	results := s.runShards(t, s.units, s.shards)
	isFault := func(r specResult) bool { return r.failure != "" && s.excluded[r.name] == "" }
	var failed []string
	for _, r := range results {
		if isFault(r) && !slices.Contains(failed, r.unit) {
			t.Logf("first attempt: %s: %s", r.name, r.failure)
			failed = append(failed, r.unit)
		}
	}
	if len(failed) > 0 && len(failed) <= maxRepeated {
		results = slices.DeleteFunc(results, func(r specResult) bool { return slices.Contains(failed, r.unit) })
		results = append(results, s.runShards(t, failed, len(failed))...)
	}
	passed := 0
	for _, r := range results {
		if isFault(r) {
			t.Errorf("%s (%s): %s", r.name, r.unit, r.failure)
		} else if r.failure == "" {
			passed++
		}
	}
	if passed != s.passes {
		t.Errorf("%d specs passed, want %d", passed, s.passes)
	}
}

func (s *streamSuite) runShards(t *testing.T, units []string, shards int) []specResult {
	t.Helper()
	results := make([][]specResult, shards)
	var running sync.WaitGroup
	defer running.Wait() // also if a broker fails to start
	for i := range shards {
		var share []string
		for j := i; j < len(units); j += shards {
			share = append(share, units[j])
		}
		b := startIsolated(t, s.config)
		running.Go(func() {
			var err error
			began := time.Now()
			if results[i], err = s.run(b, share); err != nil {
				t.Error(err)
			}
			t.Logf("shard %d: %d specs in %v", i, len(results[i]), time.Since(began).Round(time.Second))
		})
	}
	running.Wait()
	return slices.Concat(results...)
}

// startIsolated starts a broker with the default ports in a new network namespace.
func startIsolated(t *testing.T, config string) *harness.Broker {
	t.Helper()
	return harness.StartWith(t, harness.Options{Under: []string{"../loopback-only.sh"}, Arguments: []string{
		"--config", writeConfig(t, config), "--amqp", "127.0.0.1:5672", "--http", "127.0.0.1:15672"}})
}

func writeConfig(t *testing.T, config string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "rabbitmq.conf")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// report runs a test program in the broker's network namespace, and decodes the JSON report that the
// program writes to the file that replaces REPORT in its arguments. Failed specs are not an error.
func (s *streamSuite) report(b *harness.Broker, into any, command ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 6*time.Minute)
	defer cancel()
	file := filepath.Join(s.dir, fmt.Sprintf("report-%d.json", b.PID()))
	arguments := []string{"--target", strconv.Itoa(b.PID()), "--net"}
	for _, word := range command {
		arguments = append(arguments, strings.Replace(word, "REPORT", file, 1))
	}
	cmd := exec.CommandContext(ctx, "nsenter", arguments...)
	cmd.Dir = s.dir
	out, runErr := cmd.CombinedOutput()
	text, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("%s wrote no report: %v\n%s", command, runErr, out)
	}
	return cmp.Or(json.Unmarshal(text, into), os.Remove(file))
}

// streamConfig returns the configuration that both suites expect.
func streamConfig(a *servertest.Authority) string {
	cert, key := a.Issue("server", x509.Certificate{})
	return fmt.Sprintf(`
node_name = rabbit@localhost
enabled_plugins = rabbitmq_stream,rabbitmq_stream_management
stream.listeners.tcp.1 = 127.0.0.1:5552
stream.listeners.ssl.1 = 127.0.0.1:5551
stream.advertised_host = localhost
ssl_options.cacertfile = %s
ssl_options.certfile = %s
ssl_options.keyfile = %s
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = false
auth_mechanisms.1 = PLAIN
auth_mechanisms.2 = EXTERNAL
ssl_cert_login_from = common_name
`, a.File, cert, key)
}

// rewriteAll applies replacements to every file that matches the glob, and fails if a pattern matches
// in no file. pairs holds each pattern followed by its replacement.
func rewriteAll(t *testing.T, glob string, pairs ...string) {
	t.Helper()
	files, _ := filepath.Glob(glob)
	for pair := range slices.Chunk(pairs, 2) {
		re, matched := regexp.MustCompile(pair[0]), false
		for _, file := range files {
			if text, err := os.ReadFile(file); err != nil || re.Match(text) {
				replaceInFile(t, file, pair[0], pair[1])
				matched = true
			}
		}
		if !matched {
			t.Fatalf("no file of %s matches %s", glob, pair[0])
		}
	}
}

// ginkgoReport is the part of Ginkgo's JSON report that the test uses.
type ginkgoReport []struct {
	SpecReports []struct {
		ContainerHierarchyTexts           []string
		LeafNodeType, LeafNodeText, State string
		LeafNodeLocation                  sourceLine
		Failure                           struct {
			Message, ForwardedPanic string
			Location                sourceLine
		}
	}
}

type sourceLine struct {
	FileName   string
	LineNumber int
}

// String returns the package, file and line, as in "stream/client_test.go:12".
func (l sourceLine) String() string {
	return fmt.Sprintf("%s/%s:%d", filepath.Base(filepath.Dir(l.FileName)), filepath.Base(l.FileName), l.LineNumber)
}

// results returns the specs that ran, and any failed setup of the suite.
func (g ginkgoReport) results() (all []specResult) {
	for _, suite := range g {
		for _, spec := range suite.SpecReports {
			r := specResult{unit: spec.LeafNodeLocation.String(),
				name: strings.Join(append(spec.ContainerHierarchyTexts, spec.LeafNodeText), " ")}
			if f := spec.Failure; spec.State != "passed" {
				r.failure = fmt.Sprintf("%s at %s: %s %s", spec.State, f.Location, f.Message, f.ForwardedPanic)
			}
			if spec.State != "skipped" && (spec.LeafNodeType == "It" || r.failure != "") {
				all = append(all, r)
			}
		}
	}
	return all
}

// checkGoStreamSuite runs the specs of rabbitmq-stream-go-client.
func checkGoStreamSuite(t *testing.T) {
	s := &streamSuite{dir: copyRequired(t, "github.com/rabbitmq/rabbitmq-stream-go-client"), shards: 12,
		config: streamConfig(servertest.NewAuthority(t, "ca")), passes: 247, excluded: map[string]string{
			"Metrics Integration Tests Error Scenarios should record errored messages on publish error": "must publish " +
				"after a stream's deletion but before its MetadataUpdate, which Leveret sends immediately",
		}}
	rewriteAll(t, filepath.Join(s.dir, "pkg", "*", "*_test.go"),
		// Nothing listens on this address, and no name is looked up.
		`([@"])(noendpoint|wrong|host2)(:5552|"\)\))`, "${1}127.0.0.2$3",
		// These conditions are evaluated only once.
		`Eventually\((atomic\.LoadInt32\(&\w+\) == \d+),`, "Eventually(func() bool { return $1 },",
		// Two specs expect 500 small messages to span several chunks, but Leveret's chunks hold 64 KiB.
		`const batchSize = 500\s+err = producer.BatchSend\(`,
		"${0}[]message.StreamMessage{amqp.NewMessage(make([]byte, 300_000))})\nerr = producer.BatchSend(",
		`(?s)(multiple chunks", .*?messageCount := )500`, "${1}5000",
		// The spec sleeps for a second, and then expects a chunk to have arrived.
		`Expect\((len\(consumer.chunkForConsumer\))\)\.To\(`, "Eventually(func() int { return $1 }).Should(",
		// Every wait for a condition gets 30 seconds.
		`\bEventually\(`, `func(actual any, _ ...any) AsyncAssertion { return Eventually(actual, "30s") }(`,
		`\b(WithTimeout|Within)\([^(),]*\)`, "$1(30 * time.Second)")
	packages := []string{"stream", "ha", "integration_test"}
	build := exec.Command("go", "test", "-c", "-vet=off", "-o", ".", "./pkg/stream", "./pkg/ha", "./pkg/integration_test")
	build.Dir, build.Env = s.dir, append(os.Environ(), "GOFLAGS=-mod=mod -trimpath", "GOWORK=off")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the suite: %v\n%s", err, out)
	}
	ginkgo := func(b *harness.Broker, name string, flags ...string) ([]specResult, error) {
		var report ginkgoReport
		err := s.report(b, &report, append([]string{"./" + name + ".test", "-ginkgo.json-report=REPORT"}, flags...)...)
		return report.results(), err
	}
	lister := startIsolated(t, s.config)
	for _, name := range packages {
		specs, err := ginkgo(lister, name, "-ginkgo.dry-run")
		if err != nil {
			t.Fatal(err)
		}
		for _, spec := range specs {
			if s.excluded[spec.name] == "" {
				s.units = append(s.units, spec.unit)
			}
		}
	}
	slices.Sort(s.units)
	s.units = slices.Compact(s.units)
	s.run = func(b *harness.Broker, units []string) (all []specResult, err error) {
		for _, name := range packages {
			var flags []string
			for _, unit := range units {
				if strings.HasPrefix(unit, name+"/") {
					flags = append(flags, "-ginkgo.focus-file="+unit)
				}
			}
			if len(flags) > 0 {
				results, runErr := ginkgo(b, name, append(flags, "-ginkgo.timeout=5m")...)
				all, err = append(all, results...), cmp.Or(err, runErr)
			}
		}
		return all, err
	}
	s.check(t)
}

// mochaSpec is one spec in Mocha's JSON report.
type mochaSpec struct {
	FullTitle, File string
	Err             struct{ Stack string }
}

// checkJSStreamSuite runs the specs that the npm package of rabbitmq-stream-js-client includes.
func checkJSStreamSuite(t *testing.T) {
	const library = "node-stream/node_modules/rabbitmq-stream-js-client"
	requireInstalled(t, "nodejs", "node", library)
	a := servertest.NewAuthority(t, "ca")
	s := &streamSuite{dir: copyModule(t, library), shards: 6, passes: 217,
		config: streamConfig(a) + "default_user = rabbit\ndefault_pass = rabbit\n",
		excluded: map[string]string{
			"declare consumer closing a consumer on an existing stream - raises connectionClosedListener": "the suite skips it",
		}}
	modules, err := filepath.Abs(filepath.Dir(library))
	cert, key := a.Issue("rabbit", x509.Certificate{})
	certs := filepath.Join(s.dir, "tls-gen", "basic", "result")
	if err := cmp.Or(err, os.Symlink(modules, filepath.Join(s.dir, "node_modules")), os.MkdirAll(certs, 0o700),
		os.Symlink(a.File, filepath.Join(certs, "ca_certificate.pem")),
		os.Symlink(cert, filepath.Join(certs, "client_localhost_certificate.pem")),
		os.Symlink(key, filepath.Join(certs, "client_localhost_key.pem"))); err != nil {
		t.Fatal(err)
	}
	rewriteAll(t, filepath.Join(s.dir, "test", "*", "*.ts"),
		// Every wait for a condition gets 30 seconds, and every spec the same timeout.
		`(catch \(error\) \{\s+if \(elapsedFrom\(start\) > )timeout`, "${1}30000", `\.timeout\(\d+\)`, "",
		// These specs rely on the management API to count a message later than its confirm arrives.
		`expect\(publishResponses\)\.eql\(.*\)`, "await eventually(() => $0)",
		// These callbacks use the result of declareConsumer, and a delivery can arrive in the same read.
		`await consumer\.storeOffset\(message`, "await new Promise(setImmediate); $0")
	// Some files use Chai plugins that another file installs.
	replaceInFile(t, filepath.Join(s.dir, "test", "index.ts"), `^`,
		`for (const name of ["chai-as-promised", "chai-spies"]) require("chai").use(require(name));`)
	s.units, _ = filepath.Glob(filepath.Join(s.dir, "test", "*", "*.test.ts"))
	s.run = func(b *harness.Broker, files []string) (all []specResult, err error) {
		var report struct{ Passes, Failures, Pending []mochaSpec }
		err = s.report(b, &report, append([]string{"node", "node_modules/mocha/bin/mocha.js", "--exit",
			"--timeout=180000", "--reporter=json", "--reporter-option=output=REPORT"}, files...)...)
		for _, spec := range report.Passes {
			all = append(all, specResult{spec.File, spec.FullTitle, ""})
		}
		for _, spec := range report.Failures {
			all = append(all, specResult{spec.File, spec.FullTitle, "failed: " + spec.Err.Stack})
		}
		for _, spec := range report.Pending {
			all = append(all, specResult{spec.File, spec.FullTitle, "skipped"})
		}
		return all, err
	}
	s.check(t)
}
